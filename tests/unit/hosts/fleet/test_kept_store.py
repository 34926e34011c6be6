"""An uninstalled cluster keeps its Secrets beside its data."""

from orchestra.features.compose.hosts import DATA_OWNER
from orchestra.hosts.fleet.cluster_client import SshClusterClient
from orchestra.hosts.fleet.kept.store import read_remains


async def test_a_cluster_whose_masters_do_not_answer_may_have_data():
    remains = await read_remains(SshClusterClient([], timeout_seconds=1), DATA_OWNER, print)
    assert remains.may_have_data

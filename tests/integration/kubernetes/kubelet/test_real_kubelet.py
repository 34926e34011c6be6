"""The kubelet's port answers a matrix of callers and requests with the statuses of a real kubelet."""

import pytest

from orchestra.hosts.local.addresses import free_ports
from tests.integration.clusters import cluster_of
from tests.integration.kubernetes.kubectl import Kubectl
from tests.integration.kubernetes.kubelet import refusals
from tests.integration.kubernetes.real_kubernetes import KUBELET_PORT, real_kubernetes, require_kubernetes
from tests.needs import needs_root

pytestmark = [pytest.mark.exhaustive, needs_root]


async def test_both_refuse_the_same_callers(tmp_path):
    require_kubernetes()
    authority = refusals.Authority()
    (tmp_path / "clients.crt").write_bytes(authority.certificate)
    # As kubeadm configures a kubelet.
    settings = {
        "authentication": {
            "anonymous": {"enabled": False},
            "webhook": {"enabled": True},
            "x509": {"clientCAFile": str(tmp_path / "clients.crt")},
        },
        "authorization": {"mode": "Webhook"},
    }
    evasions = [f"GET {path}" for path in refusals.EVASIONS]
    # No pod runs, so no registry has to listen.
    async with real_kubernetes(tmp_path / "real", f"127.0.0.1:{free_ports(1)[0]}", settings) as admin:
        callers = await refusals.make_callers(admin, authority.issue)
        real = await refusals.answers(f"127.0.0.1:{KUBELET_PORT}", callers)
        assert 200 not in await refusals.statuses(f"127.0.0.1:{KUBELET_PORT}", callers["metrics"], evasions)
    assert refusals.surprises(real) == []

    async with cluster_of(1) as (cluster, client):

        async def issue(name: str, public_key: bytes) -> bytes:
            return (await client.create_user(name, public_key=public_key)).certificate.certificate

        admin = await Kubectl.of_new_user(client, cluster.server, tmp_path / "ours")
        ours = await refusals.answers(
            f"{cluster.address('n1')}:10250", await refusals.make_callers(admin, issue)
        )
    assert {key: (status, real[key]) for key, status in ours.items() if status != real[key]} == {}

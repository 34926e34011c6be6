"""The example of two tiers, as the demo walks through it."""

import pytest

from orchestra.cli.readiness import wait_for_nodes
from orchestra.client import Client
from orchestra.hosts.local.cluster import LocalCluster
from scripts.demo import signs_the_guestbook
from scripts.tour import Tour


@pytest.mark.parametrize("network", ["auto", "host"])
async def test_every_node_shows_what_a_guest_has_written(network, tmp_path):
    cluster = LocalCluster(
        2, port=0, master_flags=["--node-eviction-grace=1h"], agent_flags=[f"--network={network}"]
    )
    async with cluster, Client(cluster.server) as client:
        await wait_for_nodes(client, cluster, print)
        assert "read through 2 nodes" in await signs_the_guestbook(Tour(cluster, client, tmp_path))

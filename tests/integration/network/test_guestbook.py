"""The example of two tiers, as the demo walks through it."""

import pytest

from scripts.harness.tour import Tour
from scripts.testing.demo import signs_the_guestbook
from tests.integration.clusters import cluster_of


@pytest.mark.parametrize("network", ["auto", pytest.param("host", marks=pytest.mark.exhaustive)])
@pytest.mark.exhaustive
async def test_every_node_shows_what_a_guest_has_written(network, tmp_path):
    async with cluster_of(2, agent_flags=[f"--network={network}"]) as (cluster, client):
        assert "read through 2 nodes" in await signs_the_guestbook(Tour(cluster, client, tmp_path))

"""The sites that masters choose for real agents behind real NAT."""

from pathlib import Path

import pytest

from orchestra.objects.network.sites import MESH_PORT, SITE_LABEL
from scripts.site_network.layout import CloudVm, Lan, PublicMachine
from tests.integration.features.mesh.clusters import members, status, wait_for_kinds
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import SitesCluster, master_on
from tests.needs import needs_sites

pytestmark = needs_sites


@pytest.mark.exhaustive
def test_a_session_that_a_follower_relays_keeps_its_source(tmp_path: Path):
    sites = [PublicMachine("a"), CloudVm("b"), PublicMachine("c"), Lan("home", ["pi1", "pi2"])]
    with SitesCluster(tmp_path, sites) as cluster:
        cluster.up(["a", "b", "c"], ["b", "a"])
        cluster.network.cut_between("home", "a")
        cluster.up([], ["pi1", "pi2"])
        assert "relaying an agent" in "".join(cluster.log_of(master_on(each)) for each in "bc")
        nodes = cluster.read("nodes")["items"]
        site = {each["metadata"]["name"]: each["metadata"]["labels"][SITE_LABEL] for each in nodes}
        assert site["pi1"] == site["pi2"]
        assert len(set(site.values())) == 3
        wait_for_kinds(cluster, {("pi1", "b"): "nat", ("pi1", "a"): "relayed"})
        assert members(cluster)["pi1"]["endpoints"] == [
            f"{cluster.network.public_address('home')}:{MESH_PORT}"
        ]
        until(lambda: status(cluster)["findings"], lambda found: found == [])

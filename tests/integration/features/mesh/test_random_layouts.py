"""In random layouts of real routers, each pair of pods connects, or `doctor` says why it cannot.

`ORCHESTRA_TEST_SEEDS=10..60` tries other layouts.
"""

import re
import socket
from contextlib import ExitStack
from itertools import permutations
from pathlib import Path

import pytest

from orchestra.objects.network.sites import MESH_PORT
from scripts.site_network.layout import CloudVm, Lan
from scripts.site_network.random_layouts import RandomLayout, random_layout
from tests.integration.features.mesh.clusters import doctor, paths
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import SitesCluster
from tests.needs import needs_sites
from tests.seeds import seeds
from tests.variants import exhaustive_except

pytestmark = needs_sites

PORT = 4100


def start(cluster: SitesCluster, layout: RandomLayout) -> None:
    network = cluster.network
    for site in layout.blocked:
        network.block_udp(site)
    for machine, port in layout.forwarded.items():
        network.forward_port(machine, "udp", MESH_PORT, public_port=port)
    if isinstance(layout.site_of(layout.master), Lan):
        network.forward_port(layout.master, "tcp", 7070)
    flags = ["--encryption=all"] if layout.encrypts_all else []
    if layout.is_dual_stack:
        flags.append("--pod-cidr=10.244.0.0/16,fd00:10:244::/56")
    cluster.start_master(layout.master, *flags, public=True)
    for machine in layout.machines:
        if machine in layout.forwarded or isinstance(layout.site_of(machine), CloudVm):
            port = layout.forwarded.get(machine, MESH_PORT)
            cluster.start_agent(machine, f"--public-address={network.public_address(machine)}:{port}")
        else:
            cluster.start_agent(machine)
    cluster.wait_for_nodes(*layout.machines)


def listen(stack: ExitStack) -> None:
    stack.enter_context(
        socket.create_server(("", PORT), family=socket.AF_INET6, backlog=4096, dualstack_ipv6=True)
    )


def connects(address: str) -> bool:
    try:
        socket.create_connection((address, PORT), 0.3).close()
    except OSError:
        return False
    return True


def faults(cluster: SitesCluster, layout: RandomLayout, pod_ips: dict[str, list[str]]) -> list[str]:
    """Describes each difference between what works, what is promised and what is reported."""
    found = []
    reported = paths(cluster)
    node_ips = {
        each["metadata"]["name"]: each["status"]["addresses"][0]["address"]
        for each in cluster.read("nodes")["items"]
    }
    broken_sites = set()
    for client, server in permutations(layout.machines, 2):
        with cluster.in_pod(client):
            works = all(map(connects, pod_ips[server]))
            reaches_node = works and connects(node_ips[server])
        with cluster.network.entered(client):
            reaches_node = reaches_node and all(map(connects, (node_ips[server], *pod_ips[server])))
        path = reported.get((client, server))
        if path is None or (path["carriesPods"] and works != (path["kind"] != "none")):
            found.append(f"from {client} to {server}: pods connect: {works}, but the status is {path}")
        if works and not reaches_node:
            found.append(f"from {client} to {server}: only the pods connect, and not the nodes")
        if not works:
            broken_sites.add(frozenset((layout.site_of(client).name, layout.site_of(server).name)))
            if layout.must_connect(client, server):
                found.append(f"from {client} to {server}: no connection: {path}")
    if found:
        return found
    said = doctor(cluster)
    explained = {
        frozenset(layout.site_of(name).name for name in pair)
        for pair in re.findall(r"[Nn]o path between (\w+) and (\w+)", said)
    }
    if explained != broken_sites or (broken_sites and "UDP" not in said):
        found.append(f"no pods connect between {broken_sites}, but doctor says: {said}")
    return found


@pytest.mark.parametrize("seed", exhaustive_except(seeds(8), seeds(6, 8)))
def test_each_pair_of_pods_connects_or_doctor_says_why(seed: int, tmp_path: Path):
    layout = random_layout(seed)
    print(layout)
    with SitesCluster(tmp_path, layout.sites) as cluster, ExitStack() as servers:
        start(cluster, layout)
        cluster.run_pods(*layout.machines)
        pod_ips = {}
        for machine in layout.machines:
            pod_ips[machine] = [each["ip"] for each in cluster.read("pod", machine)["status"]["podIPs"]]
            with cluster.in_pod(machine):
                listen(servers)
            with cluster.network.entered(machine):
                listen(servers)
        until(lambda: faults(cluster, layout, pod_ips), lambda found: not found, what="the paths")

"""A cluster of a VM and two machines at home, whose home connection goes down, is slow, or gets a new address."""

import itertools
import subprocess
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

import pytest

from orchestra.objects.network.sites import SITE_LABEL
from orchestra.objects.pods.fencing import SITE_LEASE
from scripts.site_network.layout import Lan, PublicMachine
from tests.integration.features.mesh import cut_clients
from tests.integration.features.mesh.cut_clients import (
    Clients,
    exchange,
    get,
    ingress,
    resolve,
    service,
    workload,
)
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import SitesCluster, is_ready, master_on
from tests.needs import needs_sites

pytestmark = needs_sites

SITE_OF = {"vm": "cloud", "pi1": "home", "pi2": "home"}
# The node from whose pod the clients of each site send their requests.
CLIENT_AT = {"cloud": "vm", "home": "pi1"}
# Longer than the node lease, after which a StatefulSet's pod would be stopped and its volume would fail over.
SHORT_CUT_SECONDS = 45
LONG_CUT_SECONDS = 600
LONG_CUT_MARKS = [pytest.mark.exhaustive, pytest.mark.timeout(1200)]
LOSSY_SECONDS = 180


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[SitesCluster]:
    with SitesCluster(tmp_path, [PublicMachine("vm"), Lan("home", ["pi1", "pi2"])]) as made:
        yield made


def start(cluster: SitesCluster, masters: Sequence[str]) -> None:
    """Starts the cluster with the default timeouts, and waits until it is prepared for a cut."""
    for machine in masters:
        cluster.start_master(machine, patient=False)
        if len(masters) > 1:
            cluster.start_agent(machine, f"--labels={SITE_LABEL}={SITE_OF[machine]}")
    if len(masters) == 1:
        for machine, site in SITE_OF.items():
            cluster.start_agent(machine, f"--labels={SITE_LABEL}={site}")
    cluster.wait_for_nodes(*SITE_OF)
    if len(masters) > 1:
        until(lambda: cluster.log_of(master_on(masters[-1])).count("promoted to a voting member"))


def wait_for_site_leases(cluster: SitesCluster) -> None:
    def site_leases() -> dict[str, str]:
        nodes = cluster.read("nodes")["items"]
        return {each["metadata"]["name"]: each["metadata"]["annotations"][SITE_LEASE] for each in nodes}

    until(site_leases, lambda found: found == {"vm": "900000", "pi1": "900000,pi2", "pi2": "900000,pi1"})


def pod_states(cluster: SitesCluster, at: str = "") -> dict[str, tuple[str, str, int, bool]]:
    """The uid, node, restart count and readiness of each pod."""
    return {
        pod["metadata"]["name"]: (
            pod["metadata"]["uid"],
            pod["spec"].get("nodeName", ""),
            sum(each["restartCount"] for each in pod["status"].get("containerStatuses", [])),
            is_ready(pod),
        )
        for pod in cluster.read("pods", "-A", at=at)["items"]
    }


def deploy(cluster: SitesCluster) -> dict[str, str]:
    """Runs a web server and a database at each site. Returns the cluster IP of each Service."""
    cluster.run_pods(*CLIENT_AT.values())
    cluster.apply(
        cut_clients.STORAGE_CLASS,
        *(workload("Deployment", f"web-{site}", "web", site) for site in CLIENT_AT),
        *(workload("StatefulSet", f"db-{site}", f"db-{site}", site) for site in CLIENT_AT),
        *(service(f"db-{site}", f"db-{site}") for site in CLIENT_AT),
        service("web", "web"),
        service("close", "web", trafficDistribution="PreferClose"),
        service("headless", "web", clusterIP="None"),
        ingress("web"),
    )
    ips = {each["metadata"]["name"]: each["spec"]["clusterIP"] for each in cluster.read("svc", "-A")["items"]}
    for site, node in CLIENT_AT.items():
        with cluster.in_pod(node):
            for host, answer in (
                (ips[f"db-{site}"], f"db-{site}"),
                (ips["close"], f"web-{site}"),
                (cluster.network.address(node), f"web-{site}"),
            ):
                until(
                    partial(get, host, seconds=2),
                    lambda found, answer=answer: found.startswith(answer),
                    retry_on=(OSError,),
                )
    until(partial(pod_states, cluster), lambda found: all(state[3] for state in found.values()))
    return ips


def start_local_clients(cluster: SitesCluster, clients: Clients, ips: dict[str, str]) -> None:
    """Starts the clients whose requests never need to leave their site."""
    for site, node in CLIENT_AT.items():
        rows = itertools.count()

        def add_row(host: str = ips[f"db-{site}"], rows: Iterator[int] = rows) -> str:
            row = str(next(rows))
            get(host, f"/add/{row}")
            return row

        clients.start(f"{site} rows", node, add_row)
        clients.start(f"{site} tcp", node, partial(get, ips["close"]))
        clients.start(f"{site} udp", node, lambda: exchange(ips["close"]).decode())
        clients.start(f"{site} ingress", node, partial(get, cluster.network.address(node)))
        clients.start(f"{site} dns", node, partial(resolve, ips["kube-dns"], "headless"))


def restart_agent(cluster: SitesCluster, node: str) -> None:
    """Restarts an agent during a cut, and waits until it renews its lease again."""
    renewals = cluster.log_of(node).count("the node does it")
    cluster.stop(node)
    cluster.start_agent(node, f"--labels={SITE_LABEL}={SITE_OF[node]}")
    until(lambda: cluster.log_of(node).count("the node does it"), lambda count: count > renewals)


def check_default_service(cluster: SitesCluster, ips: dict[str, str], node: str) -> None:
    """Checks that a Service without `trafficDistribution`, and DNS, avoid the site that is cut off."""
    with cluster.in_pod(node):
        for _ in range(25):
            assert get(ips["web"], seconds=5).startswith("web-")
            assert exchange(ips["web"], seconds=5).startswith(b"web-")
        for address in resolve(ips["kube-dns"], "headless").split():
            assert exchange(address, 8080, seconds=5).startswith(b"web-")


@pytest.mark.parametrize(
    ("masters", "seconds", "restarts_agents"),
    [
        pytest.param(["vm"], SHORT_CUT_SECONDS, False, id="one master"),
        pytest.param(list(SITE_OF), 60, True, id="three masters", marks=pytest.mark.exhaustive),
        pytest.param(["vm"], LONG_CUT_SECONDS, True, id="ten minutes, one master", marks=LONG_CUT_MARKS),
        pytest.param(
            list(SITE_OF), LONG_CUT_SECONDS, True, id="ten minutes, three masters", marks=LONG_CUT_MARKS
        ),
    ],
)
def test_a_cut_loses_nothing_and_restarts_nothing(
    cluster: SitesCluster, masters: list[str], seconds: int, restarts_agents: bool
):
    start(cluster, masters)
    quorum_at = masters[-1]
    cut_site = "cloud" if quorum_at != "vm" else "home"
    ips = deploy(cluster)
    wait_for_site_leases(cluster)
    before = pod_states(cluster)
    numbers = itertools.count()

    def write_object() -> str:
        name = f"write-{next(numbers)}"
        try:
            cluster.cli("create", "configmap", name, at=quorum_at)
        except subprocess.CalledProcessError as error:
            raise OSError(str(error)) from None
        return name

    clients = Clients(cluster)
    with clients.running():
        start_local_clients(cluster, clients, ips)
        for site, node in CLIENT_AT.items():
            # A fifth of these requests cross the link, and may fail as the cut begins and ends.
            clients.start(f"{site} spread tcp", node, partial(get, ips["web"]))
            clients.start(f"{site} spread udp", node, lambda: exchange(ips["web"], seconds=1).decode())
        clients.start("objects", "", write_object, pause_seconds=2.0)
        cluster.network.cut_site("home")
        cut_at = time.monotonic()

        def has_temporary_replica(found: dict[str, tuple[str, str, int, bool]]) -> bool:
            return any(
                name.startswith(f"web-{cut_site}") and found[name][3] for name in found - before.keys()
            )

        until(partial(pod_states, cluster, quorum_at), has_temporary_replica)
        until(
            partial(explain, cluster, quorum_at, f"pod/db-{cut_site}-0"),
            lambda text: f"site {cut_site} is cut off" in text.lower(),
        )
        noticed_at = time.monotonic()
        for node in CLIENT_AT.values():
            check_default_service(cluster, ips, node)
        # This restarts the agent of the StatefulSet's pod, and the clients' if that is another.
        if restarts_agents:
            for node in {before[f"db-{cut_site}-0"][1], CLIENT_AT[cut_site]}:
                restart_agent(cluster, node)
        time.sleep(max(cut_at + seconds - time.monotonic(), 0))
        check_default_service(cluster, ips, CLIENT_AT[cut_site])
        healed_at = time.monotonic()
        cluster.network.heal_site("home")
        until(partial(pod_states, cluster), lambda found: found == before)

    print({name: sum(answers.values()) for name, answers in clients.answers.items()})
    print("failures:", [(name, f"{at - cut_at:.1f} s", why) for name, at, why in clients.failures])
    lost_at_removal = Counter[str]()
    for name, at, why in clients.failures:
        # The temporary replica's removal ends its UDP flows, as with kube-proxy, even one that awaits its answer.
        if name.endswith("udp") and at > healed_at:
            lost_at_removal[name] += 1
            continue
        # A write that is not acknowledged may fail, as during an election.
        assert name == "objects" or ("spread" in name and not noticed_at < at < healed_at), (name, why)
    assert all(count == 1 or "spread" in name for name, count in lost_at_removal.items()), lost_at_removal
    assert all(clients.answers.values())
    stored = {each["metadata"]["name"] for each in cluster.read("configmaps")["items"]}
    assert clients.answers["objects"].keys() <= stored
    for site, node in CLIENT_AT.items():
        with cluster.in_pod(node):
            assert get(ips[f"db-{site}"], "/rows").split() == list(clients.answers[f"{site} rows"])


def explain(cluster: SitesCluster, at: str, subject: str) -> str:
    try:
        return cluster.cli("why", subject, at=at)
    except subprocess.CalledProcessError as error:
        # The exit code says that the subject is not healthy.
        return str(error.output)


def node_events(cluster: SitesCluster) -> list[str]:
    """The Events that show that a node was lost."""
    events = cluster.read("events", "-A")["items"]
    return [each["message"] for each in events if each["reason"] in ("NodeNotReady", "TaintManagerEviction")]


@pytest.mark.exhaustive
@pytest.mark.parametrize("masters", [["vm"], list(SITE_OF)], ids=["one master", "three masters"])
def test_a_slow_lossy_link_and_new_addresses_evict_nothing(cluster: SitesCluster, masters: list[str]) -> None:
    start(cluster, masters)
    deploy(cluster)
    before = pod_states(cluster)
    events = node_events(cluster)

    def count_logged(text: str) -> int:
        return sum(cluster.log_of(master_on(machine)).count(text) for machine in masters)

    for _ in range(2):
        sessions = count_logged("agent connected")
        began = time.monotonic()
        cluster.network.change_public_address("home")
        if len(masters) == 1:
            until(partial(count_logged, "agent connected"), lambda count, least=sessions + 2: count >= least)
            print(f"both agents have reconnected after {time.monotonic() - began:.1f} s")
        time.sleep(15)
    elections = count_logged("elected leader")
    sessions = count_logged("agent connected")
    cluster.network.slow_down("home", delay_ms=75, loss=0.1, seed=1)
    time.sleep(LOSSY_SECONDS)
    cluster.network.slow_down("home")
    elections = count_logged("elected leader") - elections
    print(f"{count_logged('agent connected') - sessions} new sessions, {elections} elections")
    # A leader on the VM loses its role once, to a master at home.
    assert elections <= 1
    assert pod_states(cluster) == before
    assert node_events(cluster) == events


@pytest.mark.exhaustive
def test_a_dead_machine_with_a_live_neighbor_is_replaced_without_the_wait(cluster: SitesCluster) -> None:
    start(cluster, ["vm"])
    deploy(cluster)
    wait_for_site_leases(cluster)
    # An agent that has just started does not know whether its predecessor has answered as a witness.
    time.sleep(90)
    node = pod_states(cluster)["db-home-0"][1]
    cluster.apply(cluster.pod("stateless", node))
    until(partial(pod_states, cluster), lambda found: found["stateless"][3])
    # A machine without power sends no TCP reset.
    cluster.run(
        node,
        "nft",
        "add table inet off; add chain inet off out { type filter hook output priority 0; policy drop; }",
    )
    cluster.cut_power(node)
    began = time.monotonic()
    until(partial(pod_states, cluster), lambda found: "stateless" not in found)
    print(f"evicted after {time.monotonic() - began:.1f} s")
    until(partial(pod_states, cluster), lambda found: found["db-home-0"][1] != node and found["db-home-0"][3])
    print(f"the StatefulSet's pod is ready on another node after {time.monotonic() - began:.1f} s")

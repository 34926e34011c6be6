"""Real agents and processes under some of the outages of tests/simulation/cluster/outages.py, with default flags."""

import contextlib
import sys
import time
from pathlib import Path

import pytest

from orchestra.objects.pods.fencing import LONG_LEASE_TERMS
from scripts.site_network.layout import Lan
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import SitesCluster, is_ready
from tests.needs import needs_sites

pytestmark = needs_sites

KINDS = {"web": "Deployment", "writer": "Deployment", "set": "StatefulSet", "job": "Job", "bare": "Pod"}
WITNESSED = "a witness reaches no master either"


def workload(cluster, name):
    command = [
        str(Path(sys.executable).resolve()),
        "-ISc",
        "import time; time.sleep(1e6)",
        str(cluster.directory),
        name,
    ]
    spec = {"terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "command": command}]}
    if name == "writer":
        spec["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    labels = {"app": name}
    made = {"kind": KINDS[name], "metadata": {"name": name, "labels": labels}}
    template = {"metadata": {"labels": labels}, "spec": spec}
    if name == "bare":
        return {"apiVersion": "v1", **made, "spec": spec}
    if name == "job":
        spec["restartPolicy"] = "Never"
        return {"apiVersion": "batch/v1", **made, "spec": {"backoffLimit": 0, "template": template}}
    return {
        "apiVersion": "apps/v1",
        **made,
        "spec": {"selector": {"matchLabels": labels}, "template": template},
    }


def processes(cluster):
    """The application and the pid of each container, whatever the masters know."""
    found = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            name = path.read_text(errors="replace").partition(f"\0{cluster.directory}\0")[2].rstrip("\0")
            if name in KINDS:
                found.append((name, path.parent.name))
    return sorted(found)


def ready(cluster):
    pods = cluster.read("pods")["items"]
    return sorted(
        (pod["metadata"]["labels"]["app"], pod["spec"]["nodeName"]) for pod in pods if is_ready(pod)
    )


def wait_until_all_run_at_home(cluster):
    until(lambda: ready(cluster), lambda found: found == [(name, "pi1") for name in sorted(KINDS)])
    until(lambda: processes(cluster), lambda found: len(found) == len(KINDS))


def wait_for_terms(cluster):
    until(
        lambda: cluster.read("node", "pi1")["metadata"]["annotations"].get(LONG_LEASE_TERMS),
        lambda found: found == "300000,pi2,pi3",
    )


@pytest.fixture
def cluster(tmp_path):
    with SitesCluster(tmp_path, [Lan("home", ["srv", "pi1", "pi2", "pi3"])]) as made:
        made.start_master("srv", patient=False)
        made.up([], ["pi1"])
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
        claim = {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": "data"},
            "spec": spec,
        }
        made.apply(claim, *(workload(made, name) for name in KINDS))
        wait_until_all_run_at_home(made)
        made.up([], ["pi2", "pi3"])
        wait_for_terms(made)
        yield made


def check_that_a_cut_and_the_absence_of_the_master_restart_nothing(cluster, seconds):
    before = processes(cluster)
    cluster.network.link("pi1", up=False)
    until(lambda: ready(cluster), lambda found: found in ([("web", "pi2")], [("web", "pi3")]))
    assert len(cluster.read("pods")["items"]) == len(KINDS) + 1
    cluster.network.link("pi1", up=True)
    wait_until_all_run_at_home(cluster)

    cluster.cut_power("srv")
    for node in ("pi1", "pi2", "pi3"):
        cluster.stop(node)
        cluster.start_agent(node)
    until(lambda: cluster.log_of("pi1"), lambda log: WITNESSED in log)
    time.sleep(seconds)
    cluster.start_master("srv", patient=False)
    until(lambda: cluster.log_of("pi1").rpartition(WITNESSED)[2], lambda log: "registered" in log)
    wait_until_all_run_at_home(cluster)
    assert processes(cluster) == before


def check_that_an_agent_that_stops_its_pods_returns_their_lease(cluster):
    before = processes(cluster)
    cluster.stop("pi1")
    registrations = cluster.log_of("pi1").count("registered")
    cluster.start_agent("pi1", "--stop-pods")
    until(lambda: cluster.log_of("pi1").count("registered"), lambda count: count > registrations)
    wait_until_all_run_at_home(cluster)
    assert processes(cluster) == before
    # The finalizer keeps the last status, which shows that the pod left its Services before the goodbye.
    patch = ("patch", "pod", "set-0", "--type=merge", "-p")
    cluster.cli(*patch, '{"metadata": {"finalizers": ["example.com/keep"]}}')
    cluster.stop("pi1")
    until(
        lambda: [each.get("reason") for each in cluster.read("pod", "set-0")["status"]["conditions"]],
        lambda reasons: "AgentStopping" in reasons,
    )
    cluster.cli(*patch, '{"metadata": {"finalizers": null}}')
    # An agent that stops its pods returns the lease, so nothing waits for its expiry.
    until(lambda: dict(ready(cluster)), lambda found: found["set"] != "pi1")


@pytest.mark.parametrize(
    "seconds", [0, pytest.param(600, marks=[pytest.mark.exhaustive, pytest.mark.timeout(1200)])]
)
def test_pods_outlast_outages_and_move_when_their_agent_stops_them(cluster, seconds):
    """The scenarios share a cluster, because its start costs more than they do."""
    check_that_a_cut_and_the_absence_of_the_master_restart_nothing(cluster, seconds)
    wait_for_terms(cluster)
    check_that_an_agent_that_stops_its_pods_returns_their_lease(cluster)


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
def test_a_stateful_set_moves_after_its_node_has_stopped_the_pod(cluster):
    before = set(processes(cluster))
    cluster.network.link("pi1", up=False)
    time.sleep(280)
    assert before <= set(processes(cluster))
    until(lambda: [each for each in processes(cluster) if each[0] == "set"], lambda found: not found)
    until(lambda: dict(ready(cluster)), lambda found: found["set"] != "pi1")
    assert "writer" not in dict(ready(cluster))

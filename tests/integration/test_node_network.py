"""Nodes whose address changes, and node ports while agents and masters are down."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.clusters import PATIENT
from tests.integration.netns_cluster import Asking, NetnsCluster, until
from tests.needs import needs_pod_network

pytestmark = needs_pod_network
WEB = """
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: web
    command: [sh, -c, 'exec python3 -m http.server --bind $HOST $PORT']
    ports: [{name: http, containerPort: 80}]
    readinessProbe: {httpGet: {path: /, port: http}, periodSeconds: 1, timeoutSeconds: 60}
---
apiVersion: v1
kind: Pod
metadata: {name: all, labels: {app: all}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: web
    command: [sh, -c, 'exec python3 -m http.server --bind 0.0.0.0 $PORT']
    ports: [{name: http, containerPort: 80}]
    readinessProbe: {httpGet: {path: /, port: http}, periodSeconds: 1, timeoutSeconds: 60}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: http, nodePort: 30913}]}
---
apiVersion: v1
kind: Service
metadata: {name: all}
spec: {type: NodePort, selector: {app: all}, ports: [{port: 80, targetPort: http, nodePort: 30914}]}
"""


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[NetnsCluster]:
    (tmp_path / "web.yaml").write_text(WEB)
    with NetnsCluster(tmp_path, ("m", "a")) as found:
        monkeypatch.setenv("ORCHESTRA_SERVER", f"{found.network.address('m')}:7070")
        yield found


def start_agent(cluster: NetnsCluster, *flags: str) -> None:
    server, data_dir = os.environ["ORCHESTRA_SERVER"], cluster.directory / "pi"
    cluster.start("a", "agent", "--name=pi", f"--master={server}", f"--data-dir={data_dir}", *flags)


def start_master(cluster: NetnsCluster) -> str:
    """Returns the flag with which an agent joins."""
    server = os.environ["ORCHESTRA_SERVER"]
    cluster.start("m", "master", "--listen", server, "--data-dir", str(cluster.directory / "master"), PATIENT)
    until(lambda: cluster.log_of("m"), lambda found: "serving" in found)
    return "--join=" + cluster.orchestra("m", "token", "create").strip()


def start(cluster: NetnsCluster, *flags: str) -> None:
    start_agent(cluster, start_master(cluster), *flags)
    until(lambda: cluster.get("m", "node", "pi"))
    cluster.orchestra("m", "apply", "-f", str(cluster.directory / "web.yaml"))


def restarts(cluster: NetnsCluster, pod: str) -> int:
    return int(cluster.get("m", "pod", pod)["status"]["containerStatuses"][0].get("restartCount", 0))


HOST = "--network=host"


@pytest.mark.parametrize("network", ["--network=auto", pytest.param(HOST, marks=pytest.mark.exhaustive)])
def test_a_node_follows_its_machines_address(cluster: NetnsCluster, network: str) -> None:
    start(cluster, "--stop-pods", network)
    old, new = cluster.network.address("a"), cluster.network.address("a") + "1"
    until(
        lambda: cluster.ask("m", f"http://{old}:30913/", f"http://{old}:30914/"),
        lambda found: found == ["200", "200"],
    )
    cluster.run("a", "ip", "address", "del", f"{old}/24", "dev", "eth0")
    cluster.run("a", "ip", "address", "add", f"{new}/24", "dev", "eth0")
    until(
        lambda: cluster.ask("m", f"http://{new}:30913/", f"http://{new}:30914/"),
        lambda found: found == ["200", "200"],
    )
    # Node ports may answer before the agent has reported the new address.
    until(
        lambda: cluster.get("m", "node", "pi")["status"]["addresses"],
        lambda found: [one["address"] for one in found if one["type"] == "InternalIP"] == [new],
    )
    until(
        lambda: cluster.get("m", "pod", "web")["status"]["podIP"],
        lambda found: found.startswith(new if network == HOST else "10.244."),
    )
    until(lambda: restarts(cluster, "web"), lambda found: found >= (network == HOST))
    # A container that listens on all addresses, or on its own, need not be restarted.
    assert (restarts(cluster, "web"), restarts(cluster, "all")) == (int(network == HOST), 0)


def test_a_node_that_starts_without_an_address_waits_for_it(cluster: NetnsCluster) -> None:
    address = cluster.network.address("a")
    cluster.run("a", "ip", "address", "flush", "dev", "eth0")
    start_agent(cluster, start_master(cluster), "--stop-pods")
    until(lambda: cluster.log_of("a"), lambda found: "does not have the node's address yet" in found)
    cluster.run("a", "ip", "address", "add", f"{address}/24", "dev", "eth0")
    until(lambda: cluster.get("m", "node", "pi"))
    # The node may register before the agent has noticed the address.
    until(
        lambda: cluster.get("m", "node", "pi")["status"]["addresses"][0]["address"],
        lambda found: found == address,
    )


# In CI, network/test_hosts.py and the chaos scenario agents-absent-1 kill agents of the pod network.
@pytest.mark.parametrize("network", [pytest.param("--network=auto", marks=pytest.mark.exhaustive), HOST])
def test_node_ports_work_over_an_agent_restart_without_a_master(cluster: NetnsCluster, network: str) -> None:
    """Clients that connect between two agents are served by the kernel, or by the first one's netd."""
    start(cluster, network)
    url = f"http://{cluster.network.address('a')}:30913/"
    until(lambda: cluster.ask("m", url), lambda found: found == ["200"])
    cluster.stop("m")
    for number in (signal.SIGTERM, signal.SIGKILL):
        asking = Asking(cluster, "m", url)
        cluster.stop("a", number)
        starts = cluster.log_of("a").count("agent started")
        start_agent(cluster, network)
        until(lambda starts=starts: cluster.log_of("a").count("agent started") > starts)
        until(lambda: cluster.ask("m", url), lambda found: found == ["200"])
        answered, failures = asking.end()
        assert answered
        assert not failures
    cluster.stop("a")
    start_agent(cluster, network, "--stop-pods")


# network/test_hosts.py also restarts a node of the pod network without masters.
@pytest.mark.parametrize("network", [pytest.param("--network=auto", marks=pytest.mark.exhaustive), HOST])
def test_node_ports_work_after_a_reboot_without_masters(cluster: NetnsCluster, network: str) -> None:
    start(cluster, network)
    url = f"http://{cluster.network.address('a')}:30913/"
    until(lambda: cluster.ask("m", url), lambda found: found == ["200"])
    kept = cluster.directory / "pi/kept/routes"
    until(kept.exists)
    # The ready endpoint is stored when the agent ends at the latest.
    cluster.stop("a")
    cluster.stop("m")
    cluster.cut_power("a")
    start_agent(cluster, network, "--stop-pods")
    until(lambda: cluster.ask("m", url), lambda found: found == ["200"])


def test_an_ipv6_only_cluster(cluster: NetnsCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    for machine, address in (("m", "fd00::1"), ("a", "fd00::2")):
        cluster.run(machine, "ip", "address", "flush", "dev", "eth0", "scope", "global")
        cluster.run(machine, "ip", "address", "add", f"{address}/64", "dev", "eth0", "nodad")
    monkeypatch.setenv("ORCHESTRA_SERVER", "[fd00::1]:7070")
    web = (cluster.directory / "web.yaml").read_text()
    # Python's server takes the family from the address.
    (cluster.directory / "web.yaml").write_text(web.replace("--bind 0.0.0.0", "--bind ::"))
    start(cluster, HOST, "--stop-pods")
    until(
        lambda: cluster.ask("m", "http://[fd00::2]:30913/", "http://[fd00::2]:30914/"),
        lambda found: found == ["200", "200"],
    )
    assert cluster.get("m", "pod", "web")["status"]["podIP"] == "fd00::2"
    (found,) = cluster.get("m", "endpointslices", "-l", "kubernetes.io/service-name=web")["items"]
    assert found["addressType"] == "IPv6"
    assert cluster.orchestra("m", "exec", "web", "--", "sh", "-c", "echo $HOST").strip() == "fd00::2"
    assert "[fd00::2]:" in cluster.orchestra("m", "describe", "service", "web")
    assert "GET / HTTP" in cluster.orchestra("m", "logs", "web")


def test_pods_wait_until_the_machine_has_the_nodes_address(cluster: NetnsCluster) -> None:
    address = cluster.network.address("a") + "9"
    start(cluster, HOST, "--stop-pods", f"--address={address}")

    def lacks(status: str) -> bool:
        found = {one["type"]: one for one in cluster.get("m", "node", "pi")["status"]["conditions"]}
        return bool(found["NetworkUnavailable"]["status"] == status)

    until(lambda: lacks("True"))
    assert "Running" not in cluster.orchestra("m", "get", "pods")
    cluster.run("a", "ip", "address", "add", f"{address}/24", "dev", "eth0")
    until(lambda: cluster.ask("m", f"http://{address}:30913/"), lambda found: found == ["200"])
    assert lacks("False")

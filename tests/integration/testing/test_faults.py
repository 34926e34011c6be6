"""Each fault of a test cluster has its effect, and its undo ends it."""

import contextlib
import os
import signal
import socket
import time
import urllib.request
from pathlib import Path

import pytest

from orchestra.objects.kinds import NODE, POD
from orchestra.objects.pods.readiness import is_ready
from orchestra.testing import Cluster, ClusterError, CommandError, FaultError
from orchestra_agent.daemon.shutdown import RESTART_SECONDS
from tests.needs import needs_pod_network
from tests.waiting import until_blocking

pytestmark = needs_pod_network

WEB = """
    apiVersion: apps/v1
    kind: DaemonSet
    metadata: {name: web}
    spec:
      selector: {matchLabels: {app: web}}
      template:
        metadata: {labels: {app: web}}
        spec:
          containers:
          - name: web
            command: [python3, -m, http.server, "8000"]
            readinessProbe: {tcpSocket: {port: 8000}, periodSeconds: 1, timeoutSeconds: 30}
    ---
    apiVersion: v1
    kind: Service
    metadata: {name: web}
    spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8000}]}
"""
# How long a test waits for an answer that must not come.
SILENCE_SECONDS = 0.5


@pytest.fixture(scope="module")
def running():
    with Cluster(nodes=2, masters=3, internet=False) as cluster:
        cluster.apply(WEB)
        yield cluster


@pytest.fixture
def cluster(running):
    yield running
    running.heal()
    running.wait_ready()


def pod_on(cluster, node):
    (pod,) = cluster.client.list(POD, labels="app=web", fields=f"spec.nodeName={node}").items
    return pod


def ready_reason(cluster, node):
    conditions = cluster.client.get(NODE, "", node).status.conditions
    return next(each.reason for each in conditions if each.type == "Ready")


def connect(cluster, source, address, seconds=30):
    with cluster.machine(source).network():
        return socket.create_connection((address, 8000), seconds)


def answers(cluster, source, address, seconds=SILENCE_SECONDS) -> bool:
    try:
        with connect(cluster, source, address, seconds) as connection:
            connection.sendall(b"GET /none HTTP/1.0\r\n\r\n")
            return connection.recv(8) == b"HTTP/1.0"
    except OSError:
        return False


@contextlib.contextmanager
def datagrams(cluster, source, target):
    """Yields two sockets that are connected to each other."""
    with (
        cluster.machine(source).open_socket(socket.SOCK_DGRAM) as sender,
        cluster.machine(target).open_socket(socket.SOCK_DGRAM) as receiver,
    ):
        sender.bind((cluster.machine(source).address, 0))
        receiver.bind((cluster.machine(target).address, 0))
        sender.connect(receiver.getsockname())
        receiver.connect(sender.getsockname())
        yield sender, receiver


def received(receiver) -> int:
    receiver.settimeout(SILENCE_SECONDS)
    count = 0
    with contextlib.suppress(TimeoutError):
        while True:
            receiver.recv(1)
            count += 1
    return count


def state_of(pid) -> str:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0]


def states(machine) -> set[str]:
    return set(map(state_of, machine.pids()))


def test_a_killed_agent_leaves_its_pods_running(cluster):
    before = pod_on(cluster, "n1")
    with cluster.kill("n1"):
        assert cluster.machine("n1").pid == 0
        until_blocking(lambda: answers(cluster, "n2", before.status.podIP))
        with pytest.raises(FaultError, match="would have no effect: its process does not run"):
            cluster.kill("n1")
    assert cluster.machine("n1").pid
    assert pod_on(cluster, "n1").status.containerStatuses == before.status.containerStatuses


def test_a_terminated_agent_ends_in_order_and_only_another_end_is_a_crash(cluster):
    machine = cluster.machine("n1")
    with cluster.terminate("n1"):
        assert (machine.daemon.process.returncode, machine.crash) == (0, "")
    with cluster.freeze("n1"):
        with pytest.raises(FaultError, match="a frozen process does not handle SIGTERM"):
            cluster.terminate("n1")
        os.kill(machine.pid, signal.SIGKILL)
        assert until_blocking(lambda: machine.crash).startswith("n1 ended by itself with code -9")
    assert machine.crash == ""


def test_a_program_runs_on_a_machine(cluster):
    assert cluster.run_on("m2", "uname -n") == "m2\n"
    with pytest.raises(CommandError, match="exited with 3: oops"):
        cluster.run_on("n1", ["sh", "-c", "echo oops >&2; exit 3"])
    with pytest.raises(ClusterError, match="no-such does not start on n1: No such file"):
        cluster.run_on("n1", "no-such")
    with pytest.raises(ClusterError, match=r"`sleep 1000` has not ended after 0\.1 s"):
        cluster.run_on("n1", "sleep 1000", timeout=0.1)


def test_a_power_cut_is_silent_and_its_undo_is_a_new_boot(cluster):
    boot = cluster.client.get(NODE, "", "n1").status.nodeInfo.bootID
    pids = cluster.machine("n1").pids()
    url = cluster.url("web")
    with connect(cluster, "n2", pod_on(cluster, "n1").status.podIP) as connection, cluster.power_off("n1"):
        assert not [pid for pid in pids if Path(f"/proc/{pid}").exists()]
        connection.settimeout(SILENCE_SECONDS)
        with pytest.raises(TimeoutError):
            connection.recv(1)
        cluster.wait_ready()
        assert cluster.node_of("app=web") == "n2"
        with urllib.request.urlopen(url) as response:
            assert response.status == 200
        with pytest.raises(FaultError, match="n1 is powered off"):
            cluster.freeze("n1")
    assert cluster.client.get(NODE, "", "n1").status.nodeInfo.bootID not in ("", boot)


def test_a_power_cut_kills_pods_that_orchestra_chaos_has_frozen(cluster):
    pids = cluster.machine("n2").pids()
    cluster.run("chaos freeze n2 --for=10m --detach --yes")
    # Its spawner runs, but must not vouch for frozen pods.
    until_blocking(lambda: ready_reason(cluster, "n2") != "AgentReady")
    assert ready_reason(cluster, "n2") == "NodeStatusUnknown"
    with cluster.power_off("n2"):
        assert not [pid for pid in pids if Path(f"/proc/{pid}").exists()]


def test_two_freezes_end_with_the_second_undo(cluster):
    machine = cluster.machine("n2")
    address = pod_on(cluster, "n2").status.podIP
    first = cluster.freeze("n2")
    second = cluster.freeze("n2")
    first.undo()
    first.undo()
    assert states(machine) <= set("TZD")
    assert not answers(cluster, "n1", address)
    second.undo()
    until_blocking(lambda: answers(cluster, "n1", address))


def test_a_frozen_agent_keeps_its_pods_ready_until_its_machine_is_cut_off(cluster):
    # Just after a boot, a pod's status may be from before the power cut.
    until_blocking(lambda: answers(cluster, "n1", pod_on(cluster, "n2").status.podIP))
    cluster.wait_ready()
    with cluster.freeze("n2", agent_only=True):
        until_blocking(
            lambda: ready_reason(cluster, "n2") == "AgentRestarting" and is_ready(pod_on(cluster, "n2"))
        )
        cluster.freeze("n2").undo()
        until_blocking(lambda: answers(cluster, "n1", pod_on(cluster, "n2").status.podIP))
        assert state_of(cluster.machine("n2").pid) == "T"
        began = time.monotonic()
        with cluster.partition("n2"):
            until_blocking(lambda: not is_ready(pod_on(cluster, "n2")))
        assert time.monotonic() - began < RESTART_SECONDS / 2


def test_a_partition_cuts_pods_and_open_connections_of_its_peers_only(cluster):
    address = pod_on(cluster, "n2").status.podIP
    with connect(cluster, "n1", address) as connection:
        with cluster.partition("n2", "n1"):
            connection.sendall(b"GET /none HTTP/1.0\r\n\r\n")
            connection.settimeout(SILENCE_SECONDS)
            with pytest.raises(TimeoutError):
                connection.recv(1)
            assert answers(cluster, "n2", address, seconds=30)
            assert cluster.client.actors(node="n2").actors
        connection.settimeout(60)
        assert connection.recv(8) == b"HTTP/1.0"


def test_partitions_may_have_one_direction_or_reject(cluster):
    with datagrams(cluster, "n1", "n2") as (one, two), cluster.partition("n1", "n2", direction="in"):
        one.send(b"x")
        two.send(b"x")
        assert (received(one), received(two)) == (0, 1)
    with cluster.partition("n1", "n2", reject=True), pytest.raises(ConnectionRefusedError):
        connect(cluster, "n1", pod_on(cluster, "n2").status.podIP)


def test_a_delay_outlasts_a_reboot(cluster):
    with cluster.delay("n1", "n2", seconds=0.3):
        cluster.power_off("n1").undo(wait=False)
        with datagrams(cluster, "n1", "n2") as (sender, receiver):
            began = time.monotonic()
            sender.send(b"x")
            receiver.settimeout(30)
            receiver.recv(1)
            assert time.monotonic() - began >= 0.3


def test_loss_drops_some_packets(cluster):
    with datagrams(cluster, "n1", "n2") as (sender, receiver), cluster.loss("n1", "n2", percent=50):
        for _ in range(100):
            sender.send(b"x")
        assert 0 < received(receiver) < 100


def test_the_client_outlives_the_leader(cluster):
    leader = cluster.leader()
    with cluster.probe("web", timeout=60) as probe, cluster.kill_leader() as fault:
        assert fault.machine == leader
        assert cluster.leader() != leader
        assert len(cluster.client.list(NODE).items) == 2
    assert probe.traffic.requests > 0
    assert probe.traffic.failed == 0


def test_the_client_leaves_a_leader_in_the_minority(cluster):
    leader = cluster.leader()
    with cluster.partition(leader, [name for name in cluster.masters if name != leader]):
        assert cluster.leader() != leader
        assert len(cluster.client.list(NODE).items) == 2


def test_mistakes_get_clear_errors(cluster):
    with pytest.raises(ValueError, match="no machine 'n9', only m1, m2, m3, n1, n2"):
        cluster.power_off("n9")
    with pytest.raises(ValueError, match="no master 'n1'"):
        cluster.discard_master("n1")
    with pytest.raises(ValueError, match="packet loss must be above 0%"):
        cluster.loss("n1", percent=0)
    with pytest.raises(ClusterError, match="has no Service wbe, only: kubernetes, web"):
        cluster.url("wbe")
    with pytest.raises(ClusterError, match='but kube-system has: pass namespace="kube-system"'):
        cluster.url("kube-dns")
    with pytest.raises(ClusterError, match="no TCP port 81, only 80"):
        cluster.url("web", 81)
    with pytest.raises(ClusterError, match=r"`orchestra get pod none` exited with 1: .*not found"):
        cluster.run("get pod none")

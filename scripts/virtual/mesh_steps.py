"""The steps of `./scripts/vm mesh`: a node with the kernel's WireGuard in a mesh with nodes that use wireguard-go.

The virtual machine is the node `pi`, behind a home router. The other nodes are network namespaces of this
machine: `cloud` has a public address and the master, and `desk` is behind another router. Each step starts
from what the one before has left, and returns what it saw.
"""

import json
import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple

from scripts.benchmarks.mesh import start_idle_pods
from scripts.harness.tour import expect
from scripts.site_network.layout import Lan, PublicMachine
from scripts.site_network.network import router_of
from scripts.virtual import node_image
from scripts.virtual.node_machine import NodeMachine
from tests.integration.features.mesh.clusters import paths
from tests.integration.sites_cluster import POD_PORT, SitesCluster, is_ready

_SITES = (
    PublicMachine("cloud"),
    Lan("home", [], "192.168.1.0/24"),
    Lan("office", ["desk"], "192.168.2.0/24"),
)
_OTHER_NODES = ("cloud", "desk")
_SETTLE_SECONDS = 40
_CONNECT_SECONDS = 5
# Prints the PSS in KiB of each Python process in the machine's own network: the agent and its spawner.
_AGENT_MEMORY = """for process in $(pgrep --ns 1 --nslist net); do
    case $(readlink /proc/$process/exe) in *python*) awk '/^Pss:/ {print $2}' /proc/$process/smaps_rollup;; esac
done"""


class Sites(NamedTuple):
    """The cluster, and the virtual machine in it. Each node gets a `SitesCluster.pod` of its own name."""

    cluster: SitesCluster
    machine: NodeMachine


@contextmanager
def sites(folder: Path) -> Iterator[Sites]:
    """Makes the network and the machine. Meanwhile this thread is on the home router."""
    code = node_image.make_code_disk(folder)
    with (
        SitesCluster(folder, _SITES) as cluster,
        cluster.network.entered(router_of("home")),
        closing(NodeMachine(folder / "pi", "192.168.1.11", code)) as machine,
    ):
        yield Sites(cluster, machine)


def _until(sites: Sites, problem: str, holds: Callable[[], object]) -> None:
    def holds_without_error() -> object:
        # A command fails while its object or its node is missing.
        try:
            return holds()
        except (subprocess.CalledProcessError, LookupError):
            return False

    sites.machine.until(problem, holds_without_error)


def _pod_address(sites: Sites, pod: str) -> str:
    return str(sites.cluster.read("pod", pod)["status"]["podIP"])


def _create_pod_in_machine(sites: Sites) -> None:
    pod = sites.cluster.pod("pi", "pi")
    pod["spec"]["containers"][0]["command"][0] = "python3"
    sites.cluster.apply(pod)


def _greeting_in_machine(sites: Sites, address: str, port: int = POD_PORT) -> list[str]:
    """Does what `SitesCluster.greeting` does, from the virtual machine's pod."""
    connect = f"timeout {_CONNECT_SECONDS} bash -c 'head -1 </dev/tcp/{address}/{port}'"
    script = f"nsenter --net --target $(pgrep --oldest -f '^python3 -ISc') {connect}"
    return sites.machine.run(script, check=False).split()


def _until_connected(sites: Sites) -> None:
    """Waits until the machine's pod and each other pod reach each other, and see each other's own addresses."""

    def is_connected(other: str) -> bool:
        here = _pod_address(sites, "pi")
        there = _pod_address(sites, other)
        inbound = sites.cluster.greeting(other, here, seconds=_CONNECT_SECONDS)
        return inbound == ["pi", there] and _greeting_in_machine(sites, there) == [other, here]

    for node in _OTHER_NODES:
        _until(sites, f"the pods of pi and {node} are not connected", lambda node=node: is_connected(node))


def _wg(sites: Sites, node: str, field: str) -> list[str]:
    """Returns the values of a field of `wg show` on a node."""
    script = f"wg show $(ip -brief link | grep -o '^orchw[^ ]*') {field}"
    output = sites.machine.run(script) if node == "pi" else sites.cluster.run(node, "sh", "-c", script)
    return output.split()


def _idle_megabytes(sites: Sites) -> str:
    time.sleep(_SETTLE_SECONDS)
    sizes = [int(word) / 1024 for word in sites.machine.run(_AGENT_MEMORY).split()]
    return f"{sum(sizes):.1f} MB in {len(sizes)} processes"


@contextmanager
def _keeping_connection(sites: Sites) -> Iterator[None]:
    """Checks that a TCP connection to the machine's pod from the other side of the NAT outlasts the block."""
    address = _pod_address(sites, "pi")
    with sites.cluster.in_pod("cloud"):
        connection = socket.create_connection((address, POD_PORT), timeout=300)
    with connection, connection.makefile("rb") as reader:
        reader.readline()
        yield
        # This many bytes need packets of the full MTU in both directions.
        data = os.urandom(50_000)
        connection.sendall(data)
        expect(reader.read(len(data)) == data, "the connection to the pod has ended")


def joins(sites: Sites) -> str:
    """A machine behind NAT joins"""
    sites.cluster.start_master("cloud")
    settings = {"join": sites.cluster.cli("token", "create").strip()}
    sites.machine.start_agent(settings)
    _until(sites, "the node is not ready", lambda: any(map(is_ready, sites.cluster.read("nodes")["items"])))
    return ", ".join(sites.machine.run("echo Linux $(uname -r); python3 -V").splitlines())


def matches_wg(sites: Sites) -> str:
    """Our netlink code and wg"""
    sites.machine.run("unshare --net python3 -", Path(__file__).with_name("wireguard_check.py").read_text())
    return "agree on 302 peers with 3,000 allowed IPs"


def idles_alone(sites: Sites) -> str:
    """Idle agent with 20 pods, as the only node"""
    start_idle_pods(sites.cluster, "pi")
    devices = sites.machine.run("wg show interfaces")
    return f"{_idle_megabytes(sites)}, {'with' if devices else 'without'} a mesh"


def connects(sites: Sites) -> str:
    """Nodes at two more sites join"""
    cluster = sites.cluster
    cluster.up([], _OTHER_NODES)
    cluster.run_pods(*_OTHER_NODES)
    _create_pod_in_machine(sites)
    _until_connected(sites)
    devices = json.loads(sites.machine.run("ip -json link show type wireguard"))
    expect(any(devices), "the machine does not use the kernel's WireGuard")
    others = json.loads(cluster.run("cloud", "ip", "-json", "link", "show", "type", "tun"))
    theirs = "wireguard-go" if any(others) else "this machine's kernel, which has WireGuard too"
    return f"pods connect in both directions, between the guest's kernel and {theirs}"


def idles(sites: Sites) -> str:
    """Idle agent with the kernel's WireGuard"""
    memory = _idle_megabytes(sites)
    sites.cluster.cli("delete", "pods", "--selector=app=idle")
    return memory


def punches(sites: Sites) -> str:
    """Path through two routers"""
    _until(
        sites, "pi has no direct path to desk", lambda: paths(sites.cluster)["pi", "desk"]["kind"] == "nat"
    )
    _until_connected(sites)
    return "is direct"


def serves(sites: Sites) -> str:
    """Services"""
    addresses = {}
    for node in ("pi", "cloud"):
        sites.cluster.cli("label", "pod", node, f"node={node}")
        spec = {"selector": {"node": node}, "ports": [{"port": 80, "targetPort": POD_PORT}]}
        sites.cluster.apply({"apiVersion": "v1", "kind": "Service", "metadata": {"name": node}, "spec": spec})
        addresses[node] = sites.cluster.read("service", node)["spec"]["clusterIP"]
    _until(
        sites, "pi's Service does not answer", lambda: sites.cluster.greeting("cloud", addresses["pi"], 80)
    )
    _until(
        sites, "cloud's Service does not answer", lambda: _greeting_in_machine(sites, addresses["cloud"], 80)
    )
    return "answer in both directions"


def rotates(sites: Sites) -> str:
    """Key rotation"""
    old_keys = {key for node in ("pi", *_OTHER_NODES) for key in _wg(sites, node, "public-key")}
    with _keeping_connection(sites):
        sites.cluster.cli("mesh", "rotate-keys")
        for node in ("pi", *_OTHER_NODES):
            _until(
                sites,
                f"{node} still has or accepts an old key",
                lambda node=node: old_keys.isdisjoint(
                    _wg(sites, node, "public-key") + _wg(sites, node, "peers")
                ),
            )
    _until_connected(sites)
    return "no node accepts an old key, and a connection has lasted"


def roams(sites: Sites) -> str:
    """New public address of the home"""
    with _keeping_connection(sites):
        sites.cluster.network.change_public_address("home")
    _until_connected(sites)
    return "a connection has lasted"


def restarts(sites: Sites) -> str:
    """Restart of the agent"""
    with _keeping_connection(sites):
        sites.machine.run("systemctl restart orchestra-agent")
        # This works only when the new agent has taken the pod over.
        _until(sites, "the pod is not adopted", lambda: sites.cluster.exec("pi", "hostname"))
    _until_connected(sites)
    return "a connection has lasted"


def reboots(sites: Sites) -> str:
    """Reboot"""
    key = _wg(sites, "pi", "public-key")
    # A node's shutdown removes its pods, and no controller would replace this one.
    sites.cluster.cli("delete", "pod", "pi")
    sites.machine.shut_down()
    sites.machine.power_on()
    _until(sites, "the node is not ready", lambda: is_ready(sites.cluster.read("node", "pi")))
    _create_pod_in_machine(sites)
    _until_connected(sites)
    expect(_wg(sites, "pi", "public-key") == key, "the node has another key")
    return "pods connect again, with the same key"


def revokes_other(sites: Sites) -> str:
    """Revocation of a node with wireguard-go"""
    address = _pod_address(sites, "pi")
    (key,) = _wg(sites, "desk", "public-key")
    # Without its agent, the revoked machine keeps its tunnels, as a stolen one would.
    sites.cluster.stop("desk")
    _until(sites, "desk is cut off too early", lambda: sites.cluster.greeting("desk", address))
    sites.cluster.cli("revoke", "node/desk")
    for node in ("pi", "cloud"):
        _until(sites, f"{node} accepts the key", lambda node=node: key not in _wg(sites, node, "peers"))
    expect(not sites.cluster.greeting("desk", address, seconds=_CONNECT_SECONDS), "its pod still connects")
    _until(sites, "cloud is cut off too", lambda: sites.cluster.greeting("cloud", address))
    return "the kernel has dropped its key, and its pod gets no answer"


def revokes_machine(sites: Sites) -> str:
    """Revocation of the node with the kernel's WireGuard"""
    address = _pod_address(sites, "cloud")
    (key,) = _wg(sites, "pi", "public-key")
    sites.machine.run("systemctl kill --signal=STOP --kill-whom=main orchestra-agent")
    expect(_greeting_in_machine(sites, address), "pi is cut off too early")
    sites.cluster.cli("revoke", "node/pi")
    script = "for device in $(ip -brief link | grep -o '^orchw[^ ]*'); do wg show $device peers; done"
    _until(sites, "cloud accepts the key", lambda: key not in sites.cluster.run("cloud", "sh", "-c", script))
    expect(not _greeting_in_machine(sites, address), "its pod still connects")
    return "its pod gets no answer"


STEPS = (
    joins, matches_wg, idles_alone, connects, idles, punches, serves, rotates, roams, restarts, reboots,
    revokes_other, revokes_machine,
)  # fmt: skip

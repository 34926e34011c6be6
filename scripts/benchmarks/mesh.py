"""The mesh between sites: its throughput, the recovery of its paths, and an idle agent's memory.

The clusters run on the test network of `scripts/site_network`, with default settings. The agents use the
kernel's WireGuard if this machine has it, and otherwise wireguard-go.
"""

import asyncio
import json
import os
import random
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from statistics import median

from scripts.benchmarks import idle, tools
from scripts.benchmarks.figures import Figure, latency
from scripts.benchmarks.processes import cpu_seconds, resident_mb
from scripts.site_network.layout import Lan, PublicMachine, Site
from tests.integration.mesh.clusters import wait_for_kinds
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import POD_PORT, SitesCluster

_TRANSFER_ROUNDS = 7
_TRANSFER_SECONDS = 3
_ADDRESS_CHANGES = 6
# TCP itself would try again only after a second.
_TRY_SECONDS = 0.1
_IDLE_PODS = 20
# The two machines of the baseline, which are no nodes, with their addresses inside the tunnel.
_BY_HAND = {"hand_vm": "10.200.0.1", "hand_pi": "10.200.0.2"}
_ONE_BEHIND_NAT = (PublicMachine("vm"), Lan("home", ["pi"]))


async def mesh_throughput_ratio() -> list[Figure]:
    """One TCP stream between pods at two sites, relative to one between two machines with only WireGuard."""
    tools.install("throughput")
    return await _in_thread(_throughput)


async def mesh_recovery_ms() -> list[Figure]:
    """From a change of a home's public address until a pod at another site can connect to a pod there."""
    return await _in_thread(_recovery)


async def mesh_agent_idle_mb() -> list[Figure]:
    """Memory of an agent in a mesh of three nodes, measured as `agent_idle_mb` is, and that of wireguard-go."""
    return await _in_thread(_idle_memory)


async def _in_thread(measure: Callable[[], list[Figure]]) -> list[Figure]:
    if os.geteuid() != 0:
        raise PermissionError("its machines are network namespaces: run it as root")
    tools.install("mesh")
    return await asyncio.to_thread(measure)


@contextmanager
def _cluster(sites: Sequence[Site], nodes: Sequence[str]) -> Iterator[SitesCluster]:
    with tempfile.TemporaryDirectory() as directory, SitesCluster(Path(directory), sites) as cluster:
        cluster.up(["vm"], nodes)
        yield cluster


def _mesh_device(cluster: SitesCluster, node: str) -> tuple[str, int]:
    """Returns the kind ("wireguard" or "tun") and the MTU of a node's WireGuard device."""
    links = json.loads(cluster.run(node, "ip", "-json", "-details", "link"))
    (link,) = (each for each in links if each["ifname"].startswith("orchw"))
    return link["linkinfo"]["info_kind"], link["mtu"]


def _throughput() -> list[Figure]:
    sites = (*_ONE_BEHIND_NAT, PublicMachine("hand_vm"), Lan("hand_home", ["hand_pi"]))
    with _cluster(sites, ["vm", "pi"]) as cluster:
        pods = cluster.run_pods("vm", "pi")
        until(lambda: cluster.greeting("pi", pods["vm"]))
        kind, mtu = _mesh_device(cluster, "pi")
        _link_by_hand(cluster, kind, mtu)
        figures = []
        for direction, flags in (("upload", []), ("download", ["--reverse"])):
            mesh = []
            by_hand = []
            for _ in range(_TRANSFER_ROUNDS):
                mesh.append(_transfer(cluster.in_pod("vm"), cluster.in_pod("pi"), pods["vm"], flags))
                server, client = map(cluster.network.entered, _BY_HAND)
                by_hand.append(_transfer(server, client, _BY_HAND["hand_vm"], flags))
            ratios = [ours / theirs for ours, theirs in zip(mesh, by_hand, strict=True)]
            figure = Figure(
                "mesh_throughput_ratio",
                median(ratios),
                "ratio",
                anchor="by_hand_mbit_per_s",
                anchor_value=median(by_hand),
                notes={
                    "direction": direction,
                    "mbit_per_s": round(median(mesh)),
                    "rounds": f"{min(ratios):.2f}..{max(ratios):.2f}",
                    "wireguard": "kernel" if kind == "wireguard" else "wireguard-go",
                    "mtu": mtu,
                },
            )
            figures.append(figure)
    return figures


def _link_by_hand(cluster: SitesCluster, kind: str, mtu: int) -> None:
    """Connects the baseline's machines as WireGuard's quick start guide does."""
    keys = {machine: cluster.run(machine, "wg", "genkey") for machine in _BY_HAND}
    for number, (machine, peer) in enumerate((("hand_vm", "hand_pi"), ("hand_pi", "hand_vm"))):
        # wireguard-go names its control socket after the device, in a folder that all namespaces share.
        device = f"wg{os.getpid()}-{number}"
        key_file = cluster.directory / f"{machine}.key"
        key_file.touch(0o600)
        key_file.write_text(keys[machine])
        peer_key = subprocess.check_output(["wg", "pubkey"], input=keys[peer], text=True).strip()
        settings = ["listen-port", "51820", "private-key", str(key_file)]
        settings += ["peer", peer_key, "allowed-ips", _BY_HAND[peer]]
        if machine == "hand_pi":
            settings += ["endpoint", f"{cluster.network.address(peer)}:51820", "persistent-keepalive", "25"]
        create = (
            ["ip", "link", "add", device, "type", kind] if kind == "wireguard" else ["wireguard-go", device]
        )
        # Linux shares the processor among sessions, and an agent's wireguard-go has a session of its own too.
        subprocess.run(
            cluster.within(machine, *create), check=True, capture_output=True, start_new_session=True
        )
        cluster.run(machine, "wg", "set", device, *settings)
        cluster.run(machine, "ip", "address", "add", f"{_BY_HAND[machine]}/24", "dev", device)
        cluster.run(machine, "ip", "link", "set", device, "mtu", str(mtu), "up")


def _transfer(
    at_server: AbstractContextManager[None],
    at_client: AbstractContextManager[None],
    address: str,
    flags: Sequence[str],
) -> float:
    """Runs iperf3 in the network namespaces that the two contexts enter. Returns the throughput in Mbit/s."""
    with at_server:
        server = subprocess.Popen(["iperf3", "--server", "--forceflush"], stdout=subprocess.PIPE)
    with server:
        try:
            assert server.stdout is not None
            # The server prints its first line once it listens.
            server.stdout.readline()
            command = ["iperf3", "--json", "--client", address, f"--time={_TRANSFER_SECONDS}", *flags]
            with at_client:
                report = json.loads(subprocess.check_output(command, timeout=60))
        finally:
            server.kill()
    return float(report["end"]["sum_received"]["bits_per_second"]) / 1e6


def _recovery() -> list[Figure]:
    """The connections come from the side whose address stays, which has to learn the new one."""
    callers = {"vm": "one side", "desk": "both sides"}
    with _cluster((*_ONE_BEHIND_NAT, Lan("office", ["desk"], "192.168.2.0/24")), ["pi", *callers]) as cluster:
        target = cluster.run_pods("pi", *callers)["pi"]
        figures = []
        for caller, behind_nat in callers.items():
            plain = []
            recoveries = []
            for _ in range(_ADDRESS_CHANGES):
                # The home's addresses repeat, and the office's NAT must not still be open for the next one.
                cluster.network.restart_router("office")
                wait_for_kinds(cluster, {(caller, "pi"): "nat"})
                # The change falls anywhere between two probes.
                time.sleep(5 + 5 * random.random())
                plain.append(_ms_until_answer(cluster, caller, target, time.monotonic()))
                began = time.monotonic()
                cluster.network.change_public_address("home")
                recoveries.append(_ms_until_answer(cluster, caller, target, began))
            figure = latency(
                "mesh_recovery_ms", recoveries, anchor="without a change", anchor_value=median(plain)
            )
            figure.notes["behind_nat"] = behind_nat
            figures.append(figure)
    return figures


def _ms_until_answer(cluster: SitesCluster, pod: str, address: str, began: float) -> float:
    until(lambda: cluster.greeting(pod, address, seconds=_TRY_SECONDS))
    return (time.monotonic() - began) * 1000


def start_idle_pods(cluster: SitesCluster, node: str) -> list[str]:
    """Gives a node the load of `agent_idle_mb`: sleeping pods that have each made a DNS query. Returns their names."""
    names = [f"idle-{number}" for number in range(_IDLE_PODS)]
    container = {"name": "main", "command": ["sleep", "infinity"]}
    spec = {"nodeName": node, "terminationGracePeriodSeconds": 0, "containers": [container]}
    service = {"selector": {"app": "idle"}, "ports": [{"port": 80}]}
    cluster.apply(
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "idle"}, "spec": service},
        *(
            {
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {"name": name, "labels": {"app": "idle"}},
                "spec": spec,
            }
            for name in names
        ),
    )
    cluster.cli("wait", "pods", "--selector=app=idle", "--for=condition=Ready", "--timeout=20m")
    for name in names:
        cluster.exec(name, "getent", "ahostsv4", "idle")
    return names


def _idle_memory() -> list[Figure]:
    with _cluster(
        (*_ONE_BEHIND_NAT, Lan("office", ["desk"], "192.168.2.0/24")), ["vm", "pi", "desk"]
    ) as cluster:
        remote = cluster.run_pods("vm")["vm"]
        pod = start_idle_pods(cluster, "pi")[0]
        until(
            lambda: cluster.exec(pod, "timeout", "5", "bash", "-c", f"head -1 </dev/tcp/{remote}/{POD_PORT}")
        )
        # The spawner keeps a preforked process for a while after the last start of a container.
        time.sleep(2 * idle.SETTLE_SECONDS)
        programs = {pid: Path(f"/proc/{pid}/exe").resolve().name for pid in cluster.network.processes("pi")}
        # The pods have network namespaces of their own.
        own = [pid for pid, name in programs.items() if "python" in name]
        wireguard = [pid for pid, name in programs.items() if "wireguard" in name]
        measured = [*own, *wireguard]
        cpu = sum(map(cpu_seconds, measured))
        time.sleep(20)
        used = (sum(map(cpu_seconds, measured)) - cpu) / 20 * 100
        notes = {"processes": len(own), "wireguard_go_mb": round(sum(map(resident_mb, wireguard)), 1)}
        return [
            Figure("mesh_agent_idle_mb", sum(map(resident_mb, own)), "MB", notes=notes),
            Figure("mesh_agent_idle_cpu_pct", used, "%"),
        ]

"""The mesh between sites: its throughput, the recovery of its paths, and an idle agent's memory.

The clusters run on the test network of `scripts/site_network`, with default settings. The agents use the
kernel's WireGuard if this machine has it, and otherwise wireguard-go.
"""

import asyncio
import os
import random
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median

from scripts.benchmarks import idle, mesh_throughput, tools
from scripts.benchmarks.figures import Figure, latency
from scripts.benchmarks.mesh_throughput import ONE_BEHIND_NAT, running_cluster
from scripts.benchmarks.processes import anonymous_mb, cpu_seconds, proportional_mb
from scripts.site_network.layout import Lan
from tests.integration.features.mesh.clusters import wait_for_kinds
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import POD_PORT, SitesCluster

_ADDRESS_CHANGES = 6
# TCP itself would try again only after a second.
_TRY_SECONDS = 0.1
_IDLE_PODS = 20


async def mesh_throughput_ratio() -> list[Figure]:
    """One TCP stream between pods at two sites, relative to one between two machines with only WireGuard."""
    tools.install("throughput")
    return await _in_thread(mesh_throughput.measure)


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


def _recovery() -> list[Figure]:
    """The connections come from the side whose address stays, which has to learn the new one."""
    callers = {"vm": "one side", "desk": "both sides"}
    with running_cluster(
        (*ONE_BEHIND_NAT, Lan("office", ["desk"], "192.168.2.0/24")), ["pi", *callers]
    ) as cluster:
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
    with running_cluster(
        (*ONE_BEHIND_NAT, Lan("office", ["desk"], "192.168.2.0/24")), ["vm", "pi", "desk"]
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
        notes = {
            "anonymous_mb": round(sum(map(anonymous_mb, own)), 1),
            "processes": len(own),
            "wireguard_go_mb": round(sum(map(proportional_mb, wireguard)), 1),
        }
        return [
            Figure("mesh_agent_idle_mb", sum(map(proportional_mb, own)), "MB", notes=notes),
            Figure("mesh_agent_idle_cpu_pct", used, "%"),
        ]

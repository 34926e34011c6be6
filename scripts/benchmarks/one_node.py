"""`./scripts/bench one_node`: what a cluster of one machine costs, beside real Kubernetes with containerd.

It times 100 pods, a rolling update and a Job, and then measures memory, processor time and disk writes with
100 idle pods. The two systems run one after the other, with the same client, manifests and image.

ORCHESTRA_BENCH_KUBERNETES=0 leaves Kubernetes out. ORCHESTRA_BENCH_ROUNDS sets how often each time is taken.

The figures count all processes but the pods' own programs, so for Kubernetes also containerd's shims and the
sandboxes. Kubernetes has no kube-proxy or CoreDNS, whose work the agent includes. Most of what Orchestra
writes for a pod is its directories, and the file system's metadata makes that vary by up to a half.
"""

import asyncio
import contextlib
import json
import os
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from pathlib import Path
from statistics import median
from typing import Any

from orchestra.hosts.local.process import descendants
from scripts.benchmarks.figures import Figure
from scripts.benchmarks.pods import cluster_of, need_pod_network
from scripts.benchmarks.processes import cpu_seconds, disk_bytes, exact_cpu_seconds, proportional_mb
from scripts.benchmarks.real_node import (
    COMMAND,
    IMAGE,
    POD_SPEC,
    WAIT_SECONDS,
    Pods,
    images,
    install_kubernetes,
    pods_of,
)
from scripts.benchmarks.tools import install
from scripts.installer.programs import search_path
from tests.integration.kubernetes.kubectl import Kubectl
from tests.integration.kubernetes.real_kubernetes import real_kubernetes

ROUNDS = int(os.environ.get("ORCHESTRA_BENCH_ROUNDS", "3"))
WITH_KUBERNETES = os.environ.get("ORCHESTRA_BENCH_KUBERNETES") != "0"
MANY_PODS = 100
ROLLED_PODS = 10
JOB_PODS = 50
_DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
_JOBS = "/apis/batch/v1/namespaces/default/jobs"
# Each measurement begins on a node that has finished the work of the one before.
_PAUSE_SECONDS = 3.0
# What a system writes within this time after the pods have started counts as part of their start.
_SETTLE_SECONDS = 90.0
_IDLE_SECONDS = 60.0
_GO_DEFAULT_GC_PERCENT = 100
# The unit of each figure, by its name without the prefix `one_node_`. Less is better in all of them.
_UNITS = {
    "memory_mb": "MB",
    "100_pods_ms": "ms",
    "rolling_update_ms": "ms",
    "job_ms": "ms",
    "idle_cpu_ms_per_s": "ms/s",
    "written_kb_per_pod": "kB",
    "idle_written_kb_min": "kB/min",
}


class _SystemProcesses:
    """The processes of a system that is started after this object is created."""

    def __init__(self) -> None:
        self._earlier = set(descendants(os.getpid()))

    def total(self, measure: Callable[[int], float], *, with_pods: bool = False) -> float:
        """Returns the sum of `measure(pid)` over these processes, by default without the pods' programs."""
        total = 0.0
        for pid in set(descendants(os.getpid())) - self._earlier:
            # If a process has just ended, its processor time and its writes are added to its parent's.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                if with_pods or Path(f"/proc/{pid}/cmdline").read_text().split("\0")[:-1] != COMMAND:
                    total += measure(pid)
        return total

    def written_bytes(self) -> float:
        """Returns the bytes written to disks so far."""
        # The pods' program writes nothing, but its process has created mount points before it executed that.
        return self.total(disk_bytes, with_pods=True)


def _cpu_seconds_with_children(pid: int) -> float:
    try:
        own = exact_cpu_seconds(pid)
    except OSError as error:
        raise ProcessLookupError(pid) from error
    return own + cpu_seconds(pid, children=True) - cpu_seconds(pid)


async def _deploy(pods: Pods, name: str, replicas: int) -> float:
    """Creates a Deployment. Returns the seconds until all its pods are seen Running."""
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": POD_SPEC}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    return await pods.create(_DEPLOYMENTS, {"metadata": {"name": name}, "spec": spec}, replicas)


async def _until_status(
    pods: Pods, path: str, written: Mapping[str, Any], is_done: Callable[[Mapping[str, Any]], bool]
) -> None:
    """Watches the only object at `path`, from its version `written`, until its status satisfies `is_done`."""
    query = {"watch": "true", "resourceVersion": written["metadata"]["resourceVersion"]}
    async with asyncio.timeout(WAIT_SECONDS), pods.session.get(path, params=query) as answer:
        async for line in answer.content:
            event = json.loads(line)
            if event["type"] == "ERROR":
                raise RuntimeError(f"the watch of {path} has failed: {event['object']['message']}")
            if is_done(event["object"]["status"]):
                return
    raise RuntimeError(f"the watch of {path} has ended early")


async def _roll(pods: Pods, name: str, version: int) -> float:
    """Changes a Deployment's template. Returns the seconds until `kubectl rollout status` would return."""
    patch = {"spec": {"template": {"metadata": {"annotations": {"version": str(version)}}}}}
    headers = {"Content-Type": "application/merge-patch+json"}
    began = time.perf_counter()
    async with pods.session.patch(f"{_DEPLOYMENTS}/{name}", json=patch, headers=headers) as answer:
        written = await answer.json()
    wanted = dict.fromkeys(("replicas", "updatedReplicas", "availableReplicas"), written["spec"]["replicas"])
    wanted["observedGeneration"] = written["metadata"]["generation"]
    await _until_status(pods, _DEPLOYMENTS, written, lambda status: wanted.items() <= status.items())
    return time.perf_counter() - began


async def _run_job(pods: Pods) -> float:
    """Creates a Job whose pods run `true`, all at once. Returns the seconds until it is complete."""
    pod = {"restartPolicy": "Never", "containers": [{"name": "c", "image": IMAGE, "command": ["true"]}]}
    spec = {"completions": JOB_PODS, "parallelism": JOB_PODS, "template": {"spec": pod}}
    began = time.perf_counter()
    async with pods.session.post(_JOBS, json={"metadata": {"name": "job"}, "spec": spec}) as answer:
        written = await answer.json()
    await _until_status(pods, _JOBS, written, lambda status: "completionTime" in status)
    return time.perf_counter() - began


async def _clear(pods: Pods) -> None:
    """Deletes all workloads, and waits until their pods are gone and the node is quiet."""
    for path in (_DEPLOYMENTS, _JOBS):
        async with pods.session.delete(path, params={"propagationPolicy": "Background"}) as answer:
            await answer.read()
    await pods.until_exactly(0)
    await asyncio.sleep(_PAUSE_SECONDS)


async def _measure(user: Kubectl, system: _SystemProcesses) -> dict[str, float]:
    """Returns one system's figures, by the names in `_UNITS`."""
    seconds: dict[str, list[float]] = defaultdict(list)
    async with pods_of(user) as pods:
        # These pods pull the image.
        await _deploy(pods, "rolled", ROLLED_PODS)
        for version in range(ROUNDS):
            await pods.until_exactly(ROLLED_PODS)
            await asyncio.sleep(_PAUSE_SECONDS)
            seconds["rolling_update_ms"].append(await _roll(pods, "rolled", version))
        for _ in range(ROUNDS):
            await _clear(pods)
            seconds["job_ms"].append(await _run_job(pods))
        for _ in range(ROUNDS):
            await _clear(pods)
            # Linux counts a write when a clean page becomes dirty, so pages that are dirty would hide writes.
            await asyncio.to_thread(os.sync)
            written_before = system.written_bytes()
            seconds["100_pods_ms"].append(await _deploy(pods, "many", MANY_PODS))
    figures = {name: median(values) * 1000 for name, values in seconds.items()}

    await asyncio.sleep(_SETTLE_SECONDS)
    written = system.written_bytes()
    figures["written_kb_per_pod"] = (written - written_before) / 1024 / MANY_PODS
    used = system.total(_cpu_seconds_with_children)
    await asyncio.sleep(_IDLE_SECONDS)
    figures["idle_cpu_ms_per_s"] = (system.total(_cpu_seconds_with_children) - used) * 1000 / _IDLE_SECONDS
    figures["idle_written_kb_min"] = (system.written_bytes() - written) / 1024 * 60 / _IDLE_SECONDS
    figures["memory_mb"] = system.total(proportional_mb)
    return figures


def _figure(name: str, own: float, real: float | None) -> Figure:
    figure = Figure(f"one_node_{name}", own, _UNITS[name], anchor="kubernetes", anchor_value=real)
    if own and real:
        figure.notes["times_less"] = round(real / own, 1)
    return figure


async def one_node() -> list[Figure]:
    """Measures Orchestra, and then Kubernetes."""
    if WITH_KUBERNETES:
        install_kubernetes()
    else:
        for programs in ("images", "network"):
            install(programs)
        os.environ["PATH"] = search_path()
    real: dict[str, float] = {}
    with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as folder, images(Path(folder)) as served:
        system = _SystemProcesses()
        async with cluster_of(1, agent_flags=[f"--registries={served.mirrors}"]) as (cluster, client):
            await need_pod_network(client)
            own = await _measure(
                await Kubectl.of_new_user(client, cluster.server, Path(folder, "ours")), system
            )
        if WITH_KUBERNETES:
            home = Path(folder, "real")
            async with real_kubernetes(home, served.address, gc_percent=_GO_DEFAULT_GC_PERCENT) as user:
                real = await _measure(user, system)
    return [_figure(name, own[name], real.get(name)) for name in _UNITS]

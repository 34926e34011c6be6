"""Computes each pod's CPU rate and memory from two snapshots of its resource usage."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from orchestra.base.units import NS_PER_MS
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra_agent.runtime.contract import ResourceUsage


@dataclass(frozen=True, slots=True)
class UsageSnapshot:
    """The CPU time so far, and the present memory and number of processes, of all pods and containers."""

    # The time on the monotonic clock; 0 for the empty snapshot before the first measurement.
    at_ns: int = 0
    # The key is `UID` for a pod, and `UID/CONTAINER/RUN` for a container.
    usage: Mapping[str, ResourceUsage] = field(default_factory=dict)


def rates(before: UsageSnapshot, after: UsageSnapshot) -> list[metrics.PodUsage]:
    """Returns each pod's usage between two snapshots.

    For a pod or container that is not in `before`, all of its CPU time counts as spent in between.
    """
    elapsed_ms = max(1, (after.at_ns - before.at_ns) // NS_PER_MS)
    pods: dict[str, metrics.PodUsage] = {}

    def fill(into: metrics.Usage, key: str, current: ResourceUsage) -> None:
        previous = before.usage.get(key)
        # `cpu_millis_total` is CPU time in milliseconds, and `cpu_millis` is a rate in thousandths of a core.
        spent = current.cpu_millis_total - (previous.cpu_millis_total if previous is not None else 0)
        into.cpu_millis = max(0, spent) * 1000 // elapsed_ms
        into.memory_bytes = current.memory_bytes
        into.processes = current.processes

    for key, current in sorted(after.usage.items()):
        uid, _, container_and_run = key.partition("/")
        pod = pods.setdefault(uid, metrics.PodUsage(uid=uid, window_ms=elapsed_ms))
        if container_and_run:
            fill(pod.containers.add(name=container_and_run.partition("/")[0]).usage, key, current)
        else:
            fill(pod.usage, key, current)
    for uid, pod in pods.items():
        if uid not in after.usage:
            # On a node without cgroups, only containers are measured, so their sum stands for the pod.
            for container in pod.containers:
                pod.usage.cpu_millis += container.usage.cpu_millis
                pod.usage.memory_bytes += container.usage.memory_bytes
                pod.usage.processes += container.usage.processes
    return list(pods.values())

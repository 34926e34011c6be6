"""Reads each pod's peak memory usage from its cgroup."""

from collections.abc import Iterable, Mapping

from orchestra.pb.metrics_v1_pb2 import PodUsage
from orchestra_agent.runtime.spawner.control_groups.cgroupfs import read_number


def add_peaks(pods: Iterable[PodUsage], folders: Mapping[str, str]) -> None:
    """Sets each pod's `memory_peak_bytes`, which is 0 if the kernel does not provide it.

    `folders` is the result of `Runtime.cgroup_folders`.
    """
    top = folders.get("") or folders.get("memory")
    if not top:
        return
    # cgroup v2 has the file since Linux 5.19.
    file = "memory.peak" if "" in folders else "memory.max_usage_in_bytes"
    for pod in pods:
        pod.usage.memory_peak_bytes = read_number(f"{top}/{pod.uid}/{file}")

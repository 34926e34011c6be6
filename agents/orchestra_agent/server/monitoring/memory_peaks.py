"""Reads each pod's peak memory usage from its cgroup, for the usage reports of `metering.py`."""

from collections.abc import Iterable, Mapping

from orchestra.pb.metrics_v1_pb2 import PodUsage
from orchestra_agent.runtime.spawner.control_groups.cgroupfs import read_number


def add_peaks(pods: Iterable[PodUsage], folders: Mapping[str, str]) -> None:
    """Sets each pod's `memory_peak_bytes`, which is 0 if the kernel does not provide it.

    Each pod's cgroup is named after its uid, and all have the same parent cgroup. `folders` locates that
    parent: it is `{"": path}` with cgroup v2, and `{"memory": path, "cpu": path, ...}` with cgroup v1.
    """
    top = folders.get("") or folders.get("memory")
    if not top:
        return
    # cgroup v2 has the file since Linux 5.19.
    file = "memory.peak" if "" in folders else "memory.max_usage_in_bytes"
    for pod in pods:
        pod.usage.memory_peak_bytes = read_number(f"{top}/{pod.uid}/{file}")

"""Reads the most memory that pods have ever held, which the kernel keeps for each control group."""

from collections.abc import Iterable, Mapping

from orchestra.pb.metrics_v1_pb2 import PodUsage
from orchestra_agent.runtime.spawner.control_groups.cgroupfs import read_number


def add_peaks(pods: Iterable[PodUsage], folders: Mapping[str, str]) -> None:
    """Sets each pod's peak, if the kernel has it. `folders` has the node's control groups by controller."""
    top = folders.get("") or folders.get("memory")
    # Version 2 has the file since Linux 5.19.
    file = "memory.peak" if "" in folders else "memory.max_usage_in_bytes"
    for pod in pods if top else ():
        pod.usage.memory_peak_bytes = read_number(f"{top}/{pod.uid}/{file}")

"""Measures the resources that containers and pods use: by their cgroups, or by adding up their processes."""

from collections.abc import Iterable

from orchestra_agent.runtime.spawner.containers.process import SpawnedProcess
from orchestra_agent.runtime.spawner.control_groups.cgroups import Cgroups
from orchestra_agent.runtime.spawner.linux import process_tags

# [total CPU time in milliseconds, memory in bytes, number of processes].
Usage = list[int]


def usage_of(processes: Iterable[SpawnedProcess], cgroups: Cgroups, *, pods_only: bool) -> dict[str, Usage]:
    """Returns the usage by container id.

    With cgroups, the result also has each pod's usage by its uid, which includes its volumes on tmpfs.
    `pods_only` then leaves out the containers.
    """
    running = [process for process in processes if not process.parent_container and not process.ended]
    if cgroups.measures_usage:
        # A pod's uid also names its cgroup.
        groups = {process.pod: process.pod for process in running}
        if not pods_only:
            groups |= {process.id: process.group for process in running}
        return {name: list(cgroups.usage(group)) for name, group in groups.items()}
    containers = {process_tags.hash_of(process.tag): process.id for process in running}
    usage: dict[str, Usage] = {name: [0, 0, 0] for name in containers.values()}
    # Pause processes are not counted.
    pause_pids = {process.pause_pid for process in running}
    for pid, tag_hash in process_tags.tagged_processes():
        if tag_hash in containers and pid not in pause_pids:
            total = usage[containers[tag_hash]]
            for index, value in enumerate(process_tags.usage(pid)):
                total[index] += value
    return usage

"""The pods that a drain refuses to evict without a flag, in kubectl's words."""

from collections.abc import Sequence
from typing import Final, Protocol

from orchestra.objects.kinds import name_of
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.workloads.replacements import is_daemon, owner_of
from orchestra.pb import core

DAEMONS: Final = "DaemonSet-managed Pods (use --ignore-daemonsets to ignore)"
UNMANAGED: Final = "Pods declare no controller (use --force to override)"
LOCAL_DATA: Final = "Pods with local storage (use --delete-emptydir-data to override)"


class DrainFlags(Protocol):
    @property
    def force(self) -> bool: ...
    @property
    def ignore_daemonsets(self) -> bool: ...
    @property
    def delete_emptydir_data(self) -> bool: ...


def drain_blocker(pod: core.Pod, options: DrainFlags) -> str:
    """Returns why a pod prevents a drain with these options, or "" if it does not."""
    if pod.status.phase in FINISHED:
        return ""
    if is_daemon(pod):
        return "" if options.ignore_daemonsets else DAEMONS
    if not options.force and owner_of(pod) is None:
        return UNMANAGED
    local = any(volume.volumeSource.HasField("emptyDir") for volume in pod.spec.volumes)
    return LOCAL_DATA if local and not options.delete_emptydir_data else ""


def drain_blocker_lines(pods: Sequence[core.Pod], options: DrainFlags) -> list[str]:
    """Returns a line for each reason that prevents the drain, with the pods that it applies to."""
    pods_by_reason: dict[str, list[str]] = {}
    for pod in pods:
        if reason := drain_blocker(pod, options):
            pods_by_reason.setdefault(reason, []).append(name_of(pod))
    return [f"cannot delete {reason}: {', '.join(names)}" for reason, names in pods_by_reason.items()]

"""Merges the pod status that an agent reports into the stored one. Pure."""

from typing import Final

from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.readiness import AGENT_CONDITIONS
from orchestra.pb import core, meta

# Fields that the API and the scheduler write; kept when the agent leaves them out.
_KEPT_FIELDS: Final = ("qosClass", "nominatedNodeName")
# Conditions that only the agent sets: removed when its report lacks them.
_PASSING_CONDITIONS: Final = ("PodResizePending", "PodResizeInProgress")


def merge_status(pod: ApiObject, reported: core.PodStatus, node: str, now: meta.Time) -> bool:
    """Updates the pod's status in place. Whether anything changed.

    Reports of pods on other nodes are ignored, and so is another phase for a pod that has Succeeded or
    Failed.
    """
    if pod.spec.nodeName != node:
        return False
    old = pod.status
    if old.phase in FINISHED and reported.phase != old.phase:
        return False
    new = core.PodStatus()
    new.CopyFrom(reported)
    for field in _KEPT_FIELDS:
        if not new.HasField(field) and old.HasField(field):
            setattr(new, field, getattr(old, field))
    _keep_times(old, new)
    del new.conditions[:]
    created = pod.metadata.creationTimestamp
    # A report repeats the conditions of others as the agent last saw them, which may be long ago.
    own = [condition for condition in reported.conditions if condition.type in AGENT_CONDITIONS]
    new.conditions.extend(_conditions(list(old.conditions), own, created, now))
    if new == old:
        return False
    old.CopyFrom(new)
    return True


def _keep_times(old: core.PodStatus, new: core.PodStatus) -> None:
    """Keeps the start and end times already stored: they stay when the node's clock is set."""
    if old.HasField("startTime"):
        new.startTime.CopyFrom(old.startTime)
    started: dict[str, meta.Time] = {}
    finished: dict[str, meta.Time] = {}
    for status in _containers(old):
        if status.state.running.HasField("startedAt"):
            started[status.containerID] = status.state.running.startedAt
        for ended in (status.state.terminated, status.lastState.terminated):
            if ended.HasField("finishedAt"):
                started[ended.containerID], finished[ended.containerID] = ended.startedAt, ended.finishedAt
    for status in _containers(new):
        if status.state.HasField("running") and status.containerID in started:
            status.state.running.startedAt.CopyFrom(started[status.containerID])
        for state in (status.state, status.lastState):
            if not state.HasField("terminated"):
                continue
            ended = state.terminated
            if ended.containerID in started:
                ended.startedAt.CopyFrom(started[ended.containerID])
            if ended.containerID in finished:
                ended.finishedAt.CopyFrom(finished[ended.containerID])


def _containers(status: core.PodStatus) -> list[core.ContainerStatus]:
    return [*status.initContainerStatuses, *status.containerStatuses, *status.ephemeralContainerStatuses]


def _conditions(
    old: list[core.PodCondition], reported: list[core.PodCondition], created: meta.Time, now: meta.Time
) -> list[core.PodCondition]:
    """The old conditions, replaced by the reported ones of the same type.

    lastTransitionTime changes only with the status. A reported time before the previous transition or before
    the pod's creation comes from a wrong clock, and becomes now.
    """
    reported_by_type = {condition.type: condition for condition in reported}
    old_by_type = {condition.type: condition for condition in old}
    merged = [
        reported_by_type.get(type_, condition)
        for type_, condition in old_by_type.items()
        if type_ in reported_by_type or type_ not in _PASSING_CONDITIONS
    ]
    merged += [condition for type_, condition in reported_by_type.items() if type_ not in old_by_type]
    # A kubelet puts this one last, and `kubectl describe` shows the order.
    merged.sort(key=lambda condition: condition.type == "PodScheduled")
    result = []
    for condition in merged:
        before = old_by_type.get(condition.type)
        made = core.PodCondition()
        made.CopyFrom(condition)
        if before is not None and before.status == condition.status and before.HasField("lastTransitionTime"):
            made.lastTransitionTime.CopyFrom(before.lastTransitionTime)
        elif not made.HasField("lastTransitionTime") or made.lastTransitionTime.seconds < max(
            created.seconds, before.lastTransitionTime.seconds if before is not None else 0
        ):
            made.lastTransitionTime.CopyFrom(now)
        result.append(made)
    return result

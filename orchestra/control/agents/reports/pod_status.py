"""Merges the pod status that an agent reports into the stored one. Pure."""

from typing import Final

from orchestra.objects.copying import copy_field, copy_of
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.readiness import AGENT_CONDITIONS
from orchestra.pb import core, meta

# Fields that the API and the scheduler write; kept when the agent leaves them out.
_KEPT_FIELDS: Final = ("qosClass", "nominatedNodeName")
# Conditions that only the agent sets: removed when its report lacks them.
_PASSING_CONDITIONS: Final = ("PodResizePending", "PodResizeInProgress")


def merged_status(
    pod: core.Pod, reported: core.PodStatus, node: str, now: meta.Time
) -> core.PodStatus | None:
    """Returns the pod's status after a report, or None if the report changes nothing.

    Reports of pods on other nodes are ignored, and so is another phase for a pod that has Succeeded or
    Failed.
    """
    if pod.spec.nodeName != node:
        return None
    old = pod.status
    if old.phase in FINISHED and reported.phase != old.phase:
        return None
    new = core.PodStatus()
    new.CopyFrom(reported)
    for field in _KEPT_FIELDS:
        if not new.HasField(field) and old.HasField(field):
            setattr(new, field, getattr(old, field))
    # They name the ResourceClaims that the node may read, so no report changes them.
    if new.resourceClaimStatuses or old.resourceClaimStatuses:
        del new.resourceClaimStatuses[:]
        new.resourceClaimStatuses.extend(old.resourceClaimStatuses)
    copy_field("extendedResourceClaimStatus", new, old)
    _keep_times(old, new)
    _merge_conditions(new, old.conditions[:], pod.metadata.creationTimestamp.seconds, now)
    return None if new == old else new


def _keep_times(old: core.PodStatus, new: core.PodStatus) -> None:
    """Keeps the start and end times already stored: they stay when the node's clock is set."""
    if old.HasField("startTime"):
        new.startTime.CopyFrom(old.startTime)
    if not (before := _containers(old)):
        return
    started: dict[str, meta.Time] = {}
    finished: dict[str, meta.Time] = {}
    for status in before:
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
    return (
        status.initContainerStatuses[:] + status.containerStatuses[:] + status.ephemeralContainerStatuses[:]
    )


def _scheduled(known: core.PodCondition | None, generation: int) -> core.PodCondition:
    """The condition PodScheduled of a pod whose node has seen this generation.

    As with a kubelet, a pod gets it also if its manifest has named the node.
    """
    if known is not None and known.status == "True" and known.observedGeneration == generation:
        return known
    condition = core.PodCondition(type="PodScheduled", status="True")
    if generation:
        condition.observedGeneration = generation
    return condition


def _merge_conditions(
    new: core.PodStatus, old: list[core.PodCondition], created: int, now: meta.Time
) -> None:
    """Replaces the reported conditions in `new` by the old ones, updated by the reported ones of their type.

    lastTransitionTime changes only with the status. A reported time before the previous transition or before
    the second of the pod's creation comes from a wrong clock, and becomes now.
    """
    listed = new.conditions[:]
    # A report repeats the conditions of others as the agent last saw them, which may be long ago.
    own = {type_: each for each in listed if (type_ := each.type) in AGENT_CONDITIONS}
    known = {each.type: each for each in old}
    merged = {
        type_: each for type_, each in known.items() if type_ in own or type_ not in _PASSING_CONDITIONS
    }
    merged |= own
    # A kubelet puts this one last, and `kubectl describe` shows the order.
    merged["PodScheduled"] = _scheduled(merged.pop("PodScheduled", None), new.observedGeneration)
    for type_, condition in merged.items():
        before = known.get(type_)
        if before is not None and before.status == condition.status and before.HasField("lastTransitionTime"):
            if condition is not before:
                condition.lastTransitionTime.CopyFrom(before.lastTransitionTime)
            continue
        earliest = created if before is None else max(created, before.lastTransitionTime.seconds)
        if not condition.HasField("lastTransitionTime") or condition.lastTransitionTime.seconds < earliest:
            if condition is before:
                condition = merged[type_] = copy_of(before)
            condition.lastTransitionTime.CopyFrom(now)
    if (result := list(merged.values())) != listed:
        del new.conditions[:]
        new.conditions.extend(result)

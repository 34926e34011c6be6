"""Merges the pod status that an agent reports into the stored status. No I/O."""

from typing import Final

from orchestra.objects.copying import copy_field, copy_of
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.readiness import is_agent_condition
from orchestra.objects.temporary_replicas import REPLACEABLE, mark_returned
from orchestra.pb import core, meta

# The API server and the scheduler set these fields. If a report lacks one, its stored value is kept.
_KEPT_FIELDS: Final = ("qosClass", "nominatedNodeName")
# Temporary conditions that only the agent sets. They are removed when its report lacks them.
_TEMPORARY_CONDITIONS: Final = ("PodResizePending", "PodResizeInProgress")


def merged_status(
    pod: core.Pod, reported: core.PodStatus, node: str, now: meta.Time
) -> core.PodStatus | None:
    """Returns the pod's status after a report, or None if the report changes nothing.

    A report is ignored if the pod is on another node, or if it would change the phase of a pod that has
    Succeeded or Failed.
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
    # A node is authorized to read the ResourceClaims that its pods' statuses name. So the two fields that
    # name claims keep their stored values, even empty ones. Otherwise a node could name any claim to read it.
    if new.resourceClaimStatuses or old.resourceClaimStatuses:
        del new.resourceClaimStatuses[:]
        new.resourceClaimStatuses.extend(old.resourceClaimStatuses)
    copy_field("extendedResourceClaimStatus", target=new, source=old)
    _keep_times(old, new)
    _merge_conditions(new, old.conditions[:], pod.metadata.creationTimestamp.seconds, now)
    return None if new == old else new


def _keep_times(old: core.PodStatus, new: core.PodStatus) -> None:
    """Copies the stored start and end times into `new`.

    The agent may report other times for the same containers after the node's clock has been adjusted.
    """
    if old.HasField("startTime"):
        new.startTime.CopyFrom(old.startTime)
    if not (before := _containers(old)):
        return
    # Both by container id.
    started: dict[str, meta.Time] = {}
    finished: dict[str, meta.Time] = {}
    for status in before:
        if status.state.running.HasField("startedAt"):
            started[status.containerID] = status.state.running.startedAt
        for ended in (status.state.terminated, status.lastState.terminated):
            if ended.HasField("finishedAt"):
                started[ended.containerID] = ended.startedAt
                finished[ended.containerID] = ended.finishedAt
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


def _scheduled_condition(stored: core.PodCondition | None, generation: int) -> core.PodCondition:
    """Returns a true PodScheduled condition. `generation` is the report's status.observedGeneration.

    As with a kubelet, a pod gets the condition even if its manifest names the node, bypassing the scheduler.
    """
    if stored is not None and stored.status == "True" and stored.observedGeneration == generation:
        return stored
    condition = core.PodCondition(type="PodScheduled", status="True")
    if generation:
        condition.observedGeneration = generation
    return condition


def _merge_conditions(
    new: core.PodStatus, old: list[core.PodCondition], created_seconds: int, now: meta.Time
) -> None:
    """Sets the conditions of `new` to the stored conditions (`old`), updated with those that the agent owns.

    lastTransitionTime changes only together with the condition's status. A reported time that lies before the
    previous transition, or before the pod's creation, comes from a wrong clock, and is replaced by `now`.
    """
    reported = new.conditions[:]
    # Besides the conditions that the agent owns, a report repeats those that other components own, such as
    # those of readiness gates, in a state that may be outdated.
    agent_owned = {each.type: each for each in reported if is_agent_condition(each.type)}
    stored = {each.type: each for each in old}
    merged = {
        type_: each
        for type_, each in stored.items()
        if type_ in agent_owned or type_ not in _TEMPORARY_CONDITIONS
    }
    merged |= agent_owned
    if REPLACEABLE in merged:
        merged[REPLACEABLE] = copy_of(merged[REPLACEABLE])
        mark_returned(merged[REPLACEABLE], now)
    # A kubelet puts PodScheduled last, and `kubectl describe` shows the order.
    merged["PodScheduled"] = _scheduled_condition(merged.pop("PodScheduled", None), new.observedGeneration)
    for type_, condition in merged.items():
        before = stored.get(type_)
        if before is not None and before.status == condition.status and before.HasField("lastTransitionTime"):
            if condition is not before:
                condition.lastTransitionTime.CopyFrom(before.lastTransitionTime)
            continue
        earliest = (
            created_seconds if before is None else max(created_seconds, before.lastTransitionTime.seconds)
        )
        if not condition.HasField("lastTransitionTime") or condition.lastTransitionTime.seconds < earliest:
            # `before` belongs to the stored pod, which must not be modified.
            if condition is before:
                condition = merged[type_] = copy_of(before)
            condition.lastTransitionTime.CopyFrom(now)
    if (result := list(merged.values())) != reported:
        del new.conditions[:]
        new.conditions.extend(result)

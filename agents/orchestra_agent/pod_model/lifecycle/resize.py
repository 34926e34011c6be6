"""In-place resize of a pod: whether the node has the resources, and in which order limits change.

A container has the resources of its manifest, those that the node has allocated, and those that are applied
to its control group. They differ only while a resize is pending or in progress.
Source: Kubernetes' KEP 1287 and pkg/kubelet/allocation.
"""

import json
from collections.abc import Mapping
from dataclasses import field

from orchestra.base.records import dataclass
from orchestra.objects.pods.resources import amounts_of, pod_amounts
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle.plans import container_of
from orchestra_agent.pod_model.lifecycle.states import Amounts, ContainerState, Phase, PodState
from orchestra_agent.runtime.contract import ResourceLimits

PENDING = "PodResizePending"
IN_PROGRESS = "PodResizeInProgress"
_RESIZABLE = ("cpu", "memory")


@dataclass(frozen=True, slots=True)
class NodeResources:
    """What all pods together may request, and what other pods do. Missing resources are unlimited."""

    allocatable: Mapping[str, int] = field(default_factory=dict)
    used: Mapping[str, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Refusal:
    """A refused resize. reason: Deferred (retried later) or Infeasible (never possible on this node)."""

    reason: str
    message: str


def amounts(resources: core.ResourceRequirements) -> Amounts:
    """Requests and limits as plain data, for checkpoints."""
    return tuple(
        (which, name, quantity.string)
        for which, found in (("limits", resources.limits), ("requests", resources.requests))
        for name, quantity in sorted(found.items())
    )


def resources_of(given: Amounts) -> core.ResourceRequirements:
    """The inverse of `amounts`."""
    found = core.ResourceRequirements()
    for which, name, text in given:
        getattr(found, which)[name].string = text
    return found


def _containers(pod: core.Pod) -> list[core.Container]:
    return [*pod.spec.initContainers, *pod.spec.containers]


def allocate_initial(state: PodState, pod: core.Pod) -> None:
    """Allocates the manifest's resources to containers that have none yet."""
    for container in _containers(pod):
        c = state.container(container.name)
        if c is not None and c.allocated is None:
            c.allocated = c.applied = amounts(container.resources)


def allocate(state: PodState, pod: core.Pod) -> list[ContainerState]:
    """Allocates the manifest's resources. Returns the containers whose allocation has changed."""
    changed = []
    for container in _containers(pod):
        c = state.container(container.name)
        wanted = amounts(container.resources)
        if c is not None and c.allocated != wanted:
            changed.append(c)
            c.allocated = wanted
    return changed


def differs(state: PodState, pod: core.Pod) -> bool:
    """Whether the manifest has other resources than those allocated."""
    return any(
        c.allocated != amounts(container.resources)
        for container in _containers(pod)
        if (c := state.container(container.name)) is not None
    )


def is_in_progress(state: PodState) -> bool:
    """Whether resources are allocated that some control group does not have yet."""
    return state.pod_limits is not None or any(c.applied != c.allocated for c in state.containers)


def with_amounts(pod: core.Pod, state: PodState, *, applied: bool = False) -> core.Pod:
    """The pod with its allocated resources, or with `applied` those in force, in place of the manifest's."""
    if not applied and not differs(state, pod):
        return pod
    found = core.Pod()
    found.CopyFrom(pod)
    for container in _containers(found):
        c = state.container(container.name)
        if c is None:
            continue
        given = c.applied if applied else c.allocated
        if given is not None and given != amounts(container.resources):
            container.resources.CopyFrom(resources_of(given))
    return found


def refusal(wanted: core.Pod, allocated: core.Pod, node: NodeResources) -> Refusal | None:
    """Why a resize is not possible now, or None. Requests for less are never refused."""
    before = pod_amounts(allocated.spec)
    after = pod_amounts(wanted.spec)
    for name in _RESIZABLE:
        requested = after.get(name, 0)
        capacity = node.allocatable.get(name)
        if capacity is None or requested <= before.get(name, 0):
            continue
        if requested > capacity:
            details = f"{name}, requested: {requested}, capacity: {capacity}"
            return Refusal("Infeasible", f"Node didn't have enough capacity: {details}")
        used = node.used.get(name, 0)
        if requested + used > capacity:
            details = f"{name}, requested: {requested}, used: {used}, capacity: {capacity}"
            return Refusal("Deferred", f"Node didn't have enough resource: {details}")
    return None


def admission_failure(pod: core.Pod, node: NodeResources) -> tuple[str, str] | None:
    """Why the node has no resources for a new pod (reason, message), or None.

    The scheduler checks this too, but a manifest can name its node itself.

    Source: Kubernetes' pkg/kubelet/lifecycle (InsufficientResourceError).
    """
    for name, requested in sorted({"pods": 1, **pod_amounts(pod.spec)}.items()):
        used = node.used.get(name, 0)
        capacity = node.allocatable.get(name)
        if capacity is not None and requested and requested + used > capacity:
            details = f"{name}, requested: {requested}, used: {used}, capacity: {capacity}"
            return f"OutOf{name}", f"Pod was rejected: Node didn't have enough resource: {details}"
    return None


def restarts_for(container: core.Container, before: Amounts, after: Amounts) -> bool:
    """Whether the container's resizePolicy asks for a restart after this change."""
    policies = {policy.resourceName: policy.restartPolicy for policy in container.resizePolicy}
    return any(policies.get(name) == "RestartContainer" for _, name, _ in set(before) ^ set(after))


def looser(one: ResourceLimits, other: ResourceLimits) -> ResourceLimits:
    """The limits that a pod needs while its containers change from those of `one` to those of `other`."""

    def larger(left: int, right: int) -> int:
        return max(left, right) if left and right else 0

    return ResourceLimits(
        max(one.cpu_request, other.cpu_request),
        larger(one.cpu_limit, other.cpu_limit),
        larger(one.memory, other.memory),
        larger(one.pids, other.pids),
    )


def running_changes(state: PodState, pod: core.Pod) -> tuple[list[ContainerState], list[ContainerState]]:
    """Returns two lists of running containers to resize: in place, and by a restart.

    The first list begins with containers whose memory limit falls.
    They make room for the others, and only they can
    be refused.
    """
    in_place = []
    restarting = []
    for c in state.containers:
        if c.phase is not Phase.RUNNING or c.applied == c.allocated:
            continue
        if restarts_for(container_of(pod, c.plan.name), c.applied or (), c.allocated or ()):
            restarting.append(c)
        else:
            in_place.append(c)
    in_place.sort(key=lambda c: _memory_limit(c.allocated) >= _memory_limit(c.applied))
    return in_place, restarting


def _memory_limit(given: Amounts | None) -> float:
    return amounts_of(resources_of(given or ()).limits).get("memory") or float("inf")


def memory_in_use_message(subject: str, limit: int, used: int) -> str:
    """The kubelet's words for a memory limit that is too low. subject: `pod` or `container "NAME"`.

    used: the working set in bytes. It is not shown if the kernel has refused the limit because of page cache.
    """
    message = f"attempting to set {subject} memory limit ({limit}) below current usage"
    return f"cannot decrease memory limits: {message}" + (f" ({used})" if used >= limit else "")


def completion_message(pod: core.Pod) -> str:
    """The message of the event ResizeCompleted, which lists the resources of all containers as JSON."""
    summary = {
        name: [{"name": each.name, "resources": _as_json(each.resources)} for each in containers]
        for name, containers in (
            ("initContainers", pod.spec.initContainers),
            ("containers", pod.spec.containers),
        )
        if containers
    }
    return f"Pod resize completed: {json.dumps(summary, separators=(',', ':'))}"


def _as_json(resources: core.ResourceRequirements) -> dict[str, dict[str, str]]:
    found: dict[str, dict[str, str]] = {}
    for which, name, quantity in amounts(resources):
        found.setdefault(which, {})[name] = quantity
    return found

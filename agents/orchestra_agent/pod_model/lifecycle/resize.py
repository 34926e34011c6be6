"""Decisions for the in-place resize of a pod: whether the node has room, and in which order limits change.

The check for room is also used when the node admits a pod.

A container has three sets of resources, which differ only while a resize is pending or in progress:

- desired: the resources in its manifest;
- allocated: the resources that the node has granted to it;
- applied: the resources that are in force in its cgroup.

Source: Kubernetes' KEP 1287 (in-place update of pod resources) and pkg/kubelet/allocation.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field

from orchestra.objects.pods.resources import amounts_of, pod_amounts
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle.plans import container_of
from orchestra_agent.pod_model.lifecycle.states import Amounts, ContainerState, Phase, PodState
from orchestra_agent.runtime.contract import ResourceLimits

# The types of the pod conditions that report a resize.
PENDING = "PodResizePending"
IN_PROGRESS = "PodResizeInProgress"
_RESIZABLE = ("cpu", "memory")


@dataclass(frozen=True, slots=True)
class NodeResources:
    """The resources of a node by name, with CPU in millicores and memory in bytes."""

    # The total that all pods together may request. A resource that is missing here is unlimited.
    allocatable: Mapping[str, int] = field(default_factory=dict)
    # The requests of all pods except the pod that is being checked.
    used: Mapping[str, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ResizeRefusal:
    """Why the node refuses a resize."""

    # Deferred if the resize is retried later, or Infeasible if it is never possible on this node.
    reason: str
    message: str


def to_amounts(resources: core.ResourceRequirements) -> Amounts:
    """Converts requests and limits to sorted entries such as ("limits", "memory", "64Mi").

    That is the form of the allocated and applied resources. It can be compared and saved to the node's disk.
    """
    return tuple(
        (section, name, quantity.string)
        for section, quantities in (("limits", resources.limits), ("requests", resources.requests))
        for name, quantity in sorted(quantities.items())
    )


def from_amounts(entries: Amounts) -> core.ResourceRequirements:
    """The inverse of `to_amounts`."""
    resources = core.ResourceRequirements()
    for section, name, text in entries:
        getattr(resources, section)[name].string = text
    return resources


def _containers(pod: core.Pod) -> list[core.Container]:
    return [*pod.spec.initContainers, *pod.spec.containers]


def allocate_initial(state: PodState, pod: core.Pod) -> None:
    """Allocates the desired resources to each container that has no allocation yet."""
    for container in _containers(pod):
        container_state = state.container(container.name)
        if container_state is not None and container_state.allocated is None:
            container_state.allocated = container_state.applied = to_amounts(container.resources)


def allocate(state: PodState, pod: core.Pod) -> list[ContainerState]:
    """Allocates the desired resources. Returns the containers whose allocation has changed."""
    changed = []
    for container in _containers(pod):
        container_state = state.container(container.name)
        desired = to_amounts(container.resources)
        if container_state is not None and container_state.allocated != desired:
            changed.append(container_state)
            container_state.allocated = desired
    return changed


def is_resize_requested(state: PodState, pod: core.Pod) -> bool:
    """Whether the desired resources of any container differ from its allocated resources."""
    return any(
        container_state.allocated != to_amounts(container.resources)
        for container in _containers(pod)
        if (container_state := state.container(container.name)) is not None
    )


def is_in_progress(state: PodState) -> bool:
    """Whether allocated resources have yet to be applied to the cgroup of a container or of the pod."""
    is_pod_cgroup_resizing = state.pod_limits is not None
    return is_pod_cgroup_resizing or any(
        container_state.applied != container_state.allocated for container_state in state.containers
    )


def with_amounts(pod: core.Pod, state: PodState, *, applied: bool = False) -> core.Pod:
    """Returns the pod with its allocated resources in place of the desired ones.

    With `applied` it has the applied resources instead. The argument `pod` is never modified.
    """
    if not applied and not is_resize_requested(state, pod):
        return pod
    copy = core.Pod()
    copy.CopyFrom(pod)
    for container in _containers(copy):
        container_state = state.container(container.name)
        if container_state is None:
            continue
        entries = container_state.applied if applied else container_state.allocated
        if entries is not None and entries != to_amounts(container.resources):
            container.resources.CopyFrom(from_amounts(entries))
    return copy


def check_resize(desired: core.Pod, allocated: core.Pod, node: NodeResources) -> ResizeRefusal | None:
    """Returns why a resize is not possible now, or None. Lowering a request is never refused."""
    before = pod_amounts(allocated.spec)
    after = pod_amounts(desired.spec)
    for name in _RESIZABLE:
        requested = after.get(name, 0)
        capacity = node.allocatable.get(name)
        if capacity is None or requested <= before.get(name, 0):
            continue
        if requested > capacity:
            details = f"{name}, requested: {requested}, capacity: {capacity}"
            return ResizeRefusal("Infeasible", f"Node didn't have enough capacity: {details}")
        used = node.used.get(name, 0)
        if requested + used > capacity:
            details = f"{name}, requested: {requested}, used: {used}, capacity: {capacity}"
            return ResizeRefusal("Deferred", f"Node didn't have enough resource: {details}")
    return None


def admission_failure(pod: core.Pod, node: NodeResources) -> tuple[str, str] | None:
    """Returns the reason and the message with which a node that lacks room rejects a new pod, or None.

    The scheduler checks this too, but a manifest with `nodeName` bypasses the scheduler.

    Source: Kubernetes' pkg/kubelet/lifecycle (InsufficientResourceError).
    """
    for name, requested in sorted({"pods": 1, **pod_amounts(pod.spec)}.items()):
        used = node.used.get(name, 0)
        capacity = node.allocatable.get(name)
        if capacity is not None and requested and requested + used > capacity:
            details = f"{name}, requested: {requested}, used: {used}, capacity: {capacity}"
            return f"OutOf{name}", f"Pod was rejected: Node didn't have enough resource: {details}"
    return None


def needs_restart(container: core.Container, before: Amounts, after: Amounts) -> bool:
    """Whether the container's resizePolicy asks for a restart after this change."""
    policies = {policy.resourceName: policy.restartPolicy for policy in container.resizePolicy}
    return any(policies.get(name) == "RestartContainer" for _, name, _ in set(before) ^ set(after))


def looser_limits(before: ResourceLimits, after: ResourceLimits) -> ResourceLimits:
    """Returns the higher of each old and new limit, for the pod's cgroup while its containers are resized."""

    def looser(left: int, right: int) -> int:
        # 0 means unlimited.
        return max(left, right) if left and right else 0

    return ResourceLimits(
        cpu_request=max(before.cpu_request, after.cpu_request),
        cpu_limit=looser(before.cpu_limit, after.cpu_limit),
        memory=looser(before.memory, after.memory),
        pids=looser(before.pids, after.pids),
        swap=after.swap,
    )


def containers_to_resize(state: PodState, pod: core.Pod) -> tuple[list[ContainerState], list[ContainerState]]:
    """Returns the running containers that can be resized in place, and those that need a restart for it.

    The first list begins with the containers whose memory limit decreases, which makes room for the others.
    A decrease is also the only change that the kernel can refuse: the usage may be above the new limit.
    """
    in_place = []
    restarting = []
    for container_state in state.containers:
        if container_state.phase is not Phase.RUNNING or container_state.applied == container_state.allocated:
            continue
        if needs_restart(
            container_of(pod, container_state.plan.name),
            container_state.applied or (),
            container_state.allocated or (),
        ):
            restarting.append(container_state)
        else:
            in_place.append(container_state)
    in_place.sort(
        key=lambda container_state: (
            _memory_limit(container_state.allocated) >= _memory_limit(container_state.applied)
        )
    )
    return in_place, restarting


def _memory_limit(entries: Amounts | None) -> float:
    """Returns the memory limit in bytes, or infinity if there is none."""
    limits_as_integers = amounts_of(from_amounts(entries or ()).limits)
    return limits_as_integers.get("memory") or float("inf")


def memory_in_use_message(subject: str, limit: int, used: int) -> str:
    """Returns the kubelet's message for a memory limit that is below the current usage.

    `subject` is `pod` or `container "NAME"`. `used` is the working set in bytes, which omits inactive page
    cache. The kernel counts that cache, and so may refuse a limit above `used`. In that case the message
    omits `used`, which would seem to contradict it.
    """
    message = f"attempting to set {subject} memory limit ({limit}) below current usage"
    return f"cannot decrease memory limits: {message}" + (f" ({used})" if used >= limit else "")


def completion_message(pod: core.Pod) -> str:
    """Returns the message of the Event ResizeCompleted, which lists all containers' resources as JSON."""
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
    result: dict[str, dict[str, str]] = {}
    for section, name, quantity in to_amounts(resources):
        result.setdefault(section, {})[name] = quantity
    return result

"""Decides which pods of a namespace may pass the start order gate.

A pod is *released* when its gate is removed, and its queued containers are started. Its *peers* are the pods
of its namespace with the same SERVICE_LABEL. The function `plan` is pure.
"""

from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Final, NamedTuple

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.ownership import controller_of
from orchestra.control.controllers.plans.pods import is_deleting, is_finished
from orchestra.control.controllers.start_order.dependencies import Obstacle, WorkloadObserved, obstacle_of
from orchestra.objects.pods.lifecycle.requests import is_stop_requested
from orchestra.objects.pods.start_order import (
    COMPLETED,
    CONFIG_HASH_LABEL,
    DEPENDS_ON,
    EXCLUSIVE,
    HEALTHY,
    SERVICE_LABEL,
    STARTED,
    Dependency,
    has_start_order_gate,
    parse_dependencies,
)
from orchestra.objects.times import ns_of
from orchestra.pb import core

# A pod waits at most this long for an optional dependency to start or to become healthy. A readiness probe
# that keeps failing, or a pod that gets no node, never turns into a failure by itself.
OPTIONAL_WAIT_NS: Final = 300 * NS_PER_SECOND
_GOALS: Final = {STARTED: "start", HEALTHY: "become healthy", COMPLETED: "complete"}


@dataclass(frozen=True, slots=True)
class NamespaceObserved:
    """The inputs of a plan."""

    # The pods that have the gate, or containers that are queued for a start.
    gated: Sequence[core.Pod]
    # Returns a workload of the namespace by its kind and name, or None if it does not exist.
    workload: Callable[[str, str], WorkloadObserved | None]
    # Returns the pods whose SERVICE_LABEL has a value.
    peers: Callable[[str], Sequence[core.Pod]]
    # The uids of gated pods whose release was attempted. Such a write may yet be committed.
    maybe_released: Container[str] = ()


class Wait(NamedTuple):
    """A pod that stays at the gate."""

    pod: core.Pod
    # The reason, for the user.
    message: str
    # Whether the user probably has to act.
    is_failure: bool = False


class StartPlan(NamedTuple):
    """The pods to release, and those that keep waiting."""

    release: list[core.Pod]
    wait: list[Wait]


class _Role(NamedTuple):
    """The properties of a peer that decide whether an exclusive pod may run beside it."""

    config_hash: str
    # The uid of its controller, or "".
    owner: str
    is_terminating: bool


def is_exclusive(pod: core.Pod) -> bool:
    """Whether a pod must not run at the same time as the pods that it replaces."""
    return pod.metadata.annotations.get(EXCLUSIVE) == "true"


def plan(observed: NamespaceObserved, wall_ns: int) -> StartPlan:
    """Plans the releases in one namespace."""

    @cache
    def obstacle(kind: str, name: str, condition: str) -> Obstacle | None:
        return obstacle_of(observed.workload(kind, name), condition)

    @cache
    def running_peers(service: str) -> dict[_Role, str]:
        """Returns the name of one peer for each role, among the peers that may be running or may start."""
        return {
            _role_of(peer): peer.metadata.name
            for peer in sorted(observed.peers(service), key=lambda peer: peer.metadata.name, reverse=True)
            if not is_finished(peer)
            if not has_start_order_gate(peer) or peer.metadata.uid in observed.maybe_released
        }

    result = StartPlan([], [])
    # If pods of an old and of a new configuration both wait, the new one starts.
    newest_first = sorted(observed.gated, key=lambda pod: -ns_of(pod.metadata.creationTimestamp))
    for pod in newest_first:
        if is_deleting(pod) or is_finished(pod):
            continue
        service = pod.metadata.labels.get(SERVICE_LABEL, "")
        # A pod whose containers stay stopped waits for its dependencies when they are queued for a start.
        wait = None if is_stop_requested(pod) else _wait_for_dependencies(pod, obstacle, wall_ns)
        if wait is None and service and is_exclusive(pod) and has_start_order_gate(pod):
            wait = _wait_for_peers(pod, running_peers(service))
        if wait is not None:
            result.wait.append(wait)
            continue
        result.release.append(pod)
        if service:
            running_peers(service).setdefault(_role_of(pod), pod.metadata.name)
    return result


def _wait_for_dependencies(
    pod: core.Pod, obstacle: Callable[[str, str, str], Obstacle | None], wall_ns: int
) -> Wait | None:
    try:
        dependencies = parse_dependencies(pod.metadata.annotations.get(DEPENDS_ON, "[]"))
    except ValueError as error:
        # Earlier releases stored the annotation without validating it.
        return Wait(pod, f"The annotation {DEPENDS_ON} is invalid: {error}", is_failure=True)
    has_waited_long = wall_ns - ns_of(pod.metadata.creationTimestamp) >= OPTIONAL_WAIT_NS
    waits = []
    for dependency in dependencies:
        found = obstacle(dependency.kind, dependency.name, dependency.condition)
        if found is not None and not _is_given_up(dependency, found, has_waited_long=has_waited_long):
            goal = f"{dependency.kind} {dependency.name} to {_GOALS[dependency.condition]}"
            waits.append(Wait(pod, f"Waiting for {goal}: {found.why}", found.is_failure))
    return max(waits, key=lambda each: each.is_failure, default=None)


def _is_given_up(dependency: Dependency, obstacle: Obstacle, *, has_waited_long: bool) -> bool:
    if dependency.required:
        return False
    return obstacle.is_failure or (has_waited_long and dependency.condition != COMPLETED)


def _role_of(pod: core.Pod) -> _Role:
    owner = controller_of(pod.metadata)
    config_hash = pod.metadata.labels.get(CONFIG_HASH_LABEL, "")
    return _Role(config_hash, "" if owner is None else owner.uid, is_deleting(pod))


def _wait_for_peers(pod: core.Pod, running: dict[_Role, str]) -> Wait | None:
    own = _role_of(pod)
    for role, name in running.items():
        if role.is_terminating:
            why = "it is terminating. On an unreachable node, that lasts until the pod has certainly stopped"
        elif role.config_hash != own.config_hash:
            why = "it has another configuration"
        elif role.owner and own.owner and role.owner != own.owner:
            # A workload that is deleted and created again may have its new pod before the garbage collector
            # has deleted the old one.
            why = "it belongs to another workload"
        else:
            continue
        return Wait(pod, f"Waiting for pod {name} to stop, because the two must not run together: {why}")
    return None

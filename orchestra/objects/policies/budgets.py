"""Computes the status of a PodDisruptionBudget, and decides whether one of its pods may be evicted.

Source: Kubernetes, "Specifying a Disruption Budget for your Application".
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from orchestra.objects import intstr
from orchestra.objects.kinds import DEPLOYMENT, ApiObject, Kind, kind_for
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.selectors import Selector, selector_from
from orchestra.objects.times import ns_of, time_from_ns
from orchestra.pb import core, meta, policy

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ScalableObject

# Returns the object with this kind and name in the budget's namespace, or None.
Lookup = Callable[[Kind[Any], str], "ScalableObject | None"]

# status.disruptedPods lists the pods whose eviction has been granted but that are not deleted yet. Such a pod
# is left out of currentHealthy. Its entry expires after this time, in case the deletion never happens.
DISRUPTED_POD_TIMEOUT_NS: Final = 120_000_000_000
_ALLOWED: Final = "DisruptionAllowed"
_SYNC_FAILED: Final = "SyncFailed"
_DISRUPTION_TARGET: Final = "DisruptionTarget"


class _Uncountable(Exception):
    """Raised if the expected number of a budget's pods cannot be determined."""


def selector_of(budget: policy.PodDisruptionBudget) -> Selector:
    """Returns the budget's selector. A missing one selects no pod, and an empty one every pod."""
    return selector_from(budget.spec.selector if budget.spec.HasField("selector") else None)


def selected_pods(budget: policy.PodDisruptionBudget, pods: Iterable[core.Pod]) -> list[core.Pod]:
    """Returns the pods that the budget selects. `pods` must be of the budget's namespace."""
    selector = selector_of(budget)
    return [pod for pod in pods if selector.matches(pod.metadata.labels)]


def is_protected(pod: core.Pod) -> bool:
    """Whether budgets protect the pod. They ignore a pod that is pending, finished or being deleted."""
    return pod.status.phase not in ("Pending", *FINISHED) and not pod.metadata.HasField("deletionTimestamp")


def is_healthy(pod: core.Pod) -> bool:
    """Whether the pod counts as available."""
    return is_protected(pod) and is_ready(pod)


def depends_on_replicas(budget: policy.PodDisruptionBudget) -> bool:
    """Whether the budget is relative to the sum of the desired replicas of the pods' controllers."""
    # A minAvailable that is a string is a percentage.
    return budget.spec.HasField("maxUnavailable") or intstr.is_string(budget.spec.minAvailable)


def scalable_controller(obj: ApiObject) -> tuple[Kind, str] | None:
    """Returns the kind and name of the object's controller, if it is a built-in kind with a /scale."""
    for owner in obj.metadata.ownerReferences:
        if owner.controller:
            kind = kind_for(owner.apiVersion, owner.kind)
            if kind and kind.scalable:
                return kind, owner.name
    return None


def _expected_replicas(pods: Iterable[core.Pod], lookup: Lookup, custom_replicas: Mapping[str, int]) -> int:
    """Sums the desired replicas of the pods' controllers. A Deployment counts in place of its ReplicaSets."""
    # The desired replicas by the controller's uid.
    replicas: dict[str, int] = {}
    # The uids of the pods' direct controllers that have been looked up already.
    seen_controllers = set[str]()
    for pod in pods:
        references = pod.metadata.ownerReferences[:]
        if len(references) == 1 and references[0].controller and references[0].uid in seen_controllers:
            continue
        controller = scalable_controller(pod)
        owner = None if controller is None else lookup(*controller)
        if owner is not None:
            parent = scalable_controller(owner)
            if parent is not None and parent[0] is DEPLOYMENT:
                owner = lookup(*parent) or owner
            replicas[owner.metadata.uid] = owner.spec.replicas
            seen_controllers.update(each.uid for each in references if each.controller)
        elif uids := [
            each.uid
            for each in pod.metadata.ownerReferences
            if each.controller and each.uid in custom_replicas
        ]:
            replicas[uids[0]] = custom_replicas[uids[0]]
        elif is_protected(pod):
            raise _Uncountable(
                f"pod {pod.metadata.name} has no controller with replicas: set minAvailable to a number"
            )
    return sum(replicas.values())


def _expected_and_desired(
    budget: policy.PodDisruptionBudget,
    pods: Sequence[core.Pod],
    lookup: Lookup,
    custom_replicas: Mapping[str, int],
) -> tuple[int, int]:
    """Returns the values of status.expectedPods and status.desiredHealthy. Raises: _Uncountable."""
    spec = budget.spec
    expected = _expected_replicas(pods, lookup, custom_replicas) if depends_on_replicas(budget) else len(pods)
    if spec.HasField("maxUnavailable"):
        return expected, max(0, expected - intstr.resolve(spec.maxUnavailable, expected, round_up=True))
    if not spec.HasField("minAvailable"):
        raise _Uncountable("it has neither minAvailable nor maxUnavailable")
    return expected, intstr.resolve(spec.minAvailable, expected, round_up=True)


def status_of(
    budget: policy.PodDisruptionBudget,
    pods: Sequence[core.Pod],
    lookup: Lookup,
    now_ns: int,
    custom_replicas: Mapping[str, int],
) -> policy.PodDisruptionBudgetStatus:
    """Computes the budget's status from the pods that it selects.

    `custom_replicas` has the desired replicas, by uid, of the pods' controllers that are custom resources.
    """
    status = policy.PodDisruptionBudgetStatus(observedGeneration=budget.metadata.generation, currentHealthy=0)
    for pod in filter(is_protected, pods):
        since = budget.status.disruptedPods.get(pod.metadata.name)
        if since is not None and now_ns < ns_of(since) + DISRUPTED_POD_TIMEOUT_NS:
            status.disruptedPods[pod.metadata.name].CopyFrom(since)
        elif is_healthy(pod):
            status.currentHealthy += 1
    try:
        status.expectedPods, status.desiredHealthy = _expected_and_desired(
            budget, pods, lookup, custom_replicas
        )
    except _Uncountable as error:
        status.disruptionsAllowed = 0
        reason = _SYNC_FAILED
        message = str(error)
    else:
        status.disruptionsAllowed = max(0, status.currentHealthy - status.desiredHealthy)
        reason = "SufficientPods" if status.disruptionsAllowed else "InsufficientPods"
        message = ""
    status.conditions.extend(each for each in budget.status.conditions if each.type != _ALLOWED)
    status.conditions.append(_condition(budget, str(status.disruptionsAllowed > 0), reason, message, now_ns))
    return status


def _condition(
    budget: policy.PodDisruptionBudget, status: str, reason: str, message: str, now_ns: int
) -> meta.Condition:
    """Builds the condition DisruptionAllowed. Its lastTransitionTime changes only with its status."""
    previous_times = (
        c.lastTransitionTime for c in budget.status.conditions if (c.type, c.status) == (_ALLOWED, status)
    )
    return meta.Condition(
        type=_ALLOWED,
        status=status,
        observedGeneration=budget.metadata.generation,
        lastTransitionTime=next(previous_times, time_from_ns(now_ns)),
        reason=reason,
        message=message,
    )


def problem_of(status: policy.PodDisruptionBudgetStatus) -> str:
    """Returns why the budget's expected number of pods could not be determined, or "" if it could."""
    return next((each.message for each in status.conditions if each.reason == _SYNC_FAILED), "")


def why_eviction_refused(
    budget: policy.PodDisruptionBudget, status: policy.PodDisruptionBudgetStatus, pod: core.Pod
) -> str:
    """Returns why a budget with this status forbids evicting one of its pods, or "" if it allows that."""
    healthy = is_healthy(pod) and pod.metadata.name not in status.disruptedPods
    if not is_protected(pod) or (not healthy and budget.spec.unhealthyPodEvictionPolicy == "AlwaysAllow"):
        return ""
    if problem := problem_of(status):
        return f"budget {budget.metadata.name} cannot be counted: {problem}"
    healthy_after_eviction = status.currentHealthy - 1 if healthy else status.currentHealthy
    if healthy_after_eviction >= status.desiredHealthy:
        return ""
    noun = "pod" if status.desiredHealthy == 1 else "pods"
    needed = f"{status.desiredHealthy} healthy {noun}"
    return f"budget {budget.metadata.name} needs {needed} and has {status.currentHealthy}"


def disrupted_since_ns(pod: core.Pod) -> int:
    """Returns the wall time at which the cluster began to terminate the pod, or 0 if it has not."""
    found = (
        each for each in pod.status.conditions if (each.type, each.status) == (_DISRUPTION_TARGET, "True")
    )
    return next((ns_of(each.lastTransitionTime) for each in found), 0)


def mark_disrupted(pod: core.Pod, reason: str, message: str, now_ns: int) -> None:
    """Sets the pod's condition DisruptionTarget, which shows that the cluster is terminating the pod."""
    found = next((each for each in pod.status.conditions if each.type == _DISRUPTION_TARGET), None)
    condition = found or pod.status.conditions.add(type=_DISRUPTION_TARGET)
    if condition.status != "True":
        condition.status = "True"
        condition.reason = reason
        condition.message = message
        condition.observedGeneration = pod.metadata.generation
        condition.lastTransitionTime.CopyFrom(time_from_ns(now_ns))

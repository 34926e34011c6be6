"""Counts the pods of a PodDisruptionBudget, and decides whether one of them may be evicted.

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

# Finds an object of the budget's namespace by kind and name.
Lookup = Callable[[Kind[Any], str], "ScalableObject | None"]

# How long a pod counts as unhealthy after a client has entered it in status.disruptedPods.
DISRUPTED_NS: Final = 120_000_000_000
_ALLOWED: Final = "DisruptionAllowed"
_SYNC_FAILED: Final = "SyncFailed"
_DISRUPTION_TARGET: Final = "DisruptionTarget"


class _Uncountable(Exception):
    """Raised when a budget cannot tell how many pods there should be."""


def selector_of(budget: policy.PodDisruptionBudget) -> Selector:
    """Returns the budget's selector. A missing one selects no pod, and an empty one every pod."""
    return selector_from(budget.spec.selector if budget.spec.HasField("selector") else None)


def selected(budget: policy.PodDisruptionBudget, pods: Iterable[core.Pod]) -> list[core.Pod]:
    """Returns the pods that the budget selects. `pods` must be of the budget's namespace."""
    selector = selector_of(budget)
    return [pod for pod in pods if selector.matches(pod.metadata.labels)]


def is_protected(pod: core.Pod) -> bool:
    """Whether budgets protect the pod. They ignore one that has not started, has ended or is deleted."""
    return pod.status.phase not in ("Pending", *FINISHED) and not pod.metadata.HasField("deletionTimestamp")


def is_healthy(pod: core.Pod) -> bool:
    """Whether the pod counts as available."""
    return is_protected(pod) and is_ready(pod)


def needs_replicas(budget: policy.PodDisruptionBudget) -> bool:
    """Whether the budget is relative to the replicas that the pods' controllers want."""
    return budget.spec.HasField("maxUnavailable") or intstr.is_string(budget.spec.minAvailable)


def scalable_controller(obj: ApiObject) -> tuple[Kind, str] | None:
    """Kind and name of the object's controller, if that has replicas."""
    for owner in obj.metadata.ownerReferences:
        if owner.controller and (kind := kind_for(owner.apiVersion, owner.kind)) and kind.scalable:
            return kind, owner.name
    return None


def _replicas(pods: Iterable[core.Pod], lookup: Lookup, custom: Mapping[str, int]) -> int:
    """Sums the replicas that the pods' controllers want. A Deployment stands for all its ReplicaSets."""
    replicas: dict[str, int] = {}
    seen = set[str]()
    for pod in pods:
        references = pod.metadata.ownerReferences[:]
        if len(references) == 1 and references[0].controller and references[0].uid in seen:
            continue
        named = scalable_controller(pod)
        if named is not None and (owner := lookup(*named)) is not None:
            above = scalable_controller(owner)
            if above is not None and above[0] is DEPLOYMENT:
                owner = lookup(*above) or owner
            replicas[owner.metadata.uid] = owner.spec.replicas
            seen.update(each.uid for each in references if each.controller)
        elif uids := [
            each.uid for each in pod.metadata.ownerReferences if each.controller and each.uid in custom
        ]:
            replicas[uids[0]] = custom[uids[0]]
        elif is_protected(pod):
            raise _Uncountable(
                f"pod {pod.metadata.name} has no controller with replicas: set minAvailable to a number"
            )
    return sum(replicas.values())


def _expected_and_desired(
    budget: policy.PodDisruptionBudget, pods: Sequence[core.Pod], lookup: Lookup, custom: Mapping[str, int]
) -> tuple[int, int]:
    spec = budget.spec
    expected = _replicas(pods, lookup, custom) if needs_replicas(budget) else len(pods)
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
    custom: Mapping[str, int],
) -> policy.PodDisruptionBudgetStatus:
    """Computes the budget's status from the pods that it selects.

    custom: the replicas of the custom objects that control pods, by uid.
    """
    status = policy.PodDisruptionBudgetStatus(observedGeneration=budget.metadata.generation, currentHealthy=0)
    for pod in filter(is_protected, pods):
        since = budget.status.disruptedPods.get(pod.metadata.name)
        if since is not None and now_ns < ns_of(since) + DISRUPTED_NS:
            status.disruptedPods[pod.metadata.name].CopyFrom(since)
        else:
            status.currentHealthy += is_healthy(pod)
    try:
        status.expectedPods, status.desiredHealthy = _expected_and_desired(budget, pods, lookup, custom)
    except _Uncountable as error:
        status.disruptionsAllowed = 0
        reason, message = _SYNC_FAILED, str(error)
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
    same = (
        c.lastTransitionTime for c in budget.status.conditions if (c.type, c.status) == (_ALLOWED, status)
    )
    return meta.Condition(
        type=_ALLOWED,
        status=status,
        observedGeneration=budget.metadata.generation,
        lastTransitionTime=next(same, time_from_ns(now_ns)),
        reason=reason,
        message=message,
    )


def problem_of(status: policy.PodDisruptionBudgetStatus) -> str:
    """Why the budget cannot be counted, "" if it can."""
    return next((each.message for each in status.conditions if each.reason == _SYNC_FAILED), "")


def refusal(
    budget: policy.PodDisruptionBudget, status: policy.PodDisruptionBudgetStatus, pod: core.Pod
) -> str:
    """Why a budget with this status keeps one of its pods, "" if the pod may be evicted."""
    healthy = is_healthy(pod) and pod.metadata.name not in status.disruptedPods
    if not is_protected(pod) or (not healthy and budget.spec.unhealthyPodEvictionPolicy == "AlwaysAllow"):
        return ""
    if problem := problem_of(status):
        return f"budget {budget.metadata.name} cannot be counted: {problem}"
    if status.currentHealthy - healthy >= status.desiredHealthy:
        return ""
    needed = f"{status.desiredHealthy} healthy pod{'s' * (status.desiredHealthy != 1)}"
    return f"budget {budget.metadata.name} needs {needed} and has {status.currentHealthy}"


def mark_disrupted(pod: core.Pod, reason: str, message: str, now_ns: int) -> None:
    """Sets the condition DisruptionTarget, which tells the pod's owner that its end is not its own fault."""
    found = next((each for each in pod.status.conditions if each.type == _DISRUPTION_TARGET), None)
    condition = found or pod.status.conditions.add(type=_DISRUPTION_TARGET)
    if condition.status != "True":
        condition.status = "True"
        condition.reason = reason
        condition.message = message
        condition.observedGeneration = pod.metadata.generation
        condition.lastTransitionTime.CopyFrom(time_from_ns(now_ns))

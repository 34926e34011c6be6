"""Admission of new pods by PriorityClass: sets their priority and preemption policy.

Source: Kubernetes' plugin/pkg/admission/priority.
"""

from collections.abc import Iterable

from orchestra.base.errors import Forbidden, forbidden
from orchestra.objects.kinds import POD
from orchestra.objects.pods.critical import CRITICAL_PRIORITY
from orchestra.pb import core, scheduling

# The highest value of a user's PriorityClass.
USER_PRIORITY_MAX = 1_000_000_000
_PREEMPTION_DEFAULT = "PreemptLowerPriority"


def _system_class(name: str, value: int, description: str) -> scheduling.PriorityClass:
    system_class = scheduling.PriorityClass(
        value=value, description=description, preemptionPolicy=_PREEMPTION_DEFAULT
    )
    system_class.metadata.name = name
    return system_class


# The built-in classes, by name. Pods may use them even before the control plane has stored them as objects.
SYSTEM_CLASSES = {
    system_class.metadata.name: system_class
    for system_class in (
        _system_class("system-cluster-critical", CRITICAL_PRIORITY, "For pods that the cluster needs."),
        _system_class("system-node-critical", CRITICAL_PRIORITY + 1000, "For pods that their node needs."),
    )
}


def default_of(classes: Iterable[scheduling.PriorityClass]) -> scheduling.PriorityClass | None:
    """Returns the class for pods that name none: the lowest of those with globalDefault, or None."""
    defaults = [each for each in classes if each.globalDefault]
    return min(defaults, key=lambda each: (each.value, each.metadata.name), default=None)


def admit(
    pod: core.Pod, priority_class: scheduling.PriorityClass | None, *, keeps_policy: bool = False
) -> None:
    """Sets a new pod's priority and preemption policy, in place.

    `priority_class` is the class that the pod names, or else the default class; None if there is none.
    With `keeps_policy`, the pod's own preemption policy stays, whatever it is.

    Raises: Forbidden if the named class does not exist, or the pod's own values contradict its class.
    """
    spec = pod.spec
    if priority_class is None and spec.priorityClassName:
        raise _forbidden(pod, f"no PriorityClass with name {spec.priorityClassName} was found")
    value = priority_class.value if priority_class is not None else 0
    if spec.HasField("priority") and spec.priority != value:
        raise _forbidden(
            pod,
            f"the integer value of priority ({spec.priority}) must not be provided in pod spec; priority "
            f"admission controller computed {value} from the given PriorityClass name",
        )
    spec.priority = value
    policy = (priority_class.preemptionPolicy if priority_class is not None else "") or _PREEMPTION_DEFAULT
    if priority_class is not None:
        spec.priorityClassName = priority_class.metadata.name
    if keeps_policy:
        return
    if spec.preemptionPolicy not in ("", policy):
        raise _forbidden(
            pod,
            f"the string value of PreemptionPolicy ({spec.preemptionPolicy}) must not be provided in pod "
            f"spec; priority admission controller computed {policy} from the given PriorityClass name",
        )
    spec.preemptionPolicy = policy


def keep_on_update(spec: core.PodSpec, old: core.PodSpec) -> None:
    """Copies the priority and the preemption policy from the old spec, if an update leaves them out."""
    if old.HasField("priority") and not spec.HasField("priority"):
        spec.priority = old.priority
    if old.preemptionPolicy and not spec.preemptionPolicy:
        spec.preemptionPolicy = old.preemptionPolicy


def _forbidden(pod: core.Pod, why: str) -> Forbidden:
    name = pod.metadata.name or pod.metadata.generateName
    return forbidden(POD.resource, name, why)

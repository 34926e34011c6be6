"""The scopes by which a ResourceQuota counts only some pods or claims."""

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM, POD, ApiObject, Kind, kind_of
from orchestra.objects.pods.label_keys import affinity_terms
from orchestra.objects.pods.qos import qos_class
from orchestra.pb import core, storage


class Scope(NamedTuple):
    """One scope of a ResourceQuota: the kind that it applies to, and how an object is tested."""

    kind: Kind
    # Tells whether an object is in the scope. With `has_names`, it returns the names of the object's classes.
    value: Callable[[Any], bool | set[str]]
    has_names: bool = False


def _crosses_namespaces(pod: core.Pod) -> bool:
    return any(term.namespaces or term.HasField("namespaceSelector") for term in affinity_terms(pod.spec))


def _attributes_classes(claim: storage.PersistentVolumeClaim) -> set[str]:
    """While a claim changes its class, it counts for the current, the wanted and an intermediate one."""
    names = {
        claim.spec.volumeAttributesClassName,
        claim.status.currentVolumeAttributesClassName,
        claim.status.modifyVolumeStatus.targetVolumeAttributesClassName,
    }
    return names - {""} or {""}


SCOPES: Final[Mapping[str, Scope]] = {
    "BestEffort": Scope(POD, lambda pod: qos_class(pod.spec) == "BestEffort"),
    "NotBestEffort": Scope(POD, lambda pod: qos_class(pod.spec) != "BestEffort"),
    "Terminating": Scope(POD, lambda pod: pod.spec.HasField("activeDeadlineSeconds")),
    "NotTerminating": Scope(POD, lambda pod: not pod.spec.HasField("activeDeadlineSeconds")),
    "CrossNamespacePodAffinity": Scope(POD, _crosses_namespaces),
    "PriorityClass": Scope(POD, lambda pod: {pod.spec.priorityClassName}, has_names=True),
    "VolumeAttributesClass": Scope(PERSISTENT_VOLUME_CLAIM, _attributes_classes, has_names=True),
}


def requirements_of(quota: core.ResourceQuota) -> list[core.ScopedResourceSelectorRequirement]:
    """Returns spec.scopes and spec.scopeSelector as one list of requirements."""
    plain = (
        core.ScopedResourceSelectorRequirement(scopeName=s, operator="Exists") for s in quota.spec.scopes
    )
    return [*plain, *quota.spec.scopeSelector.matchExpressions]


def in_scope(quota: core.ResourceQuota, obj: ApiObject) -> bool:
    """Whether the object is in every scope of the quota."""
    return all(_meets(requirement, obj) for requirement in requirements_of(quota))


def _meets(requirement: core.ScopedResourceSelectorRequirement, obj: ApiObject) -> bool:
    scope = SCOPES[requirement.scopeName]
    if kind_of(obj) is not scope.kind:
        return False
    value = scope.value(obj)
    is_wanted = requirement.operator in ("In", "Exists")
    if isinstance(value, bool):
        return value == is_wanted
    # The empty name stands for an object without a class.
    if requirement.values:
        return any((name in requirement.values) == is_wanted for name in value)
    return any(value) == is_wanted

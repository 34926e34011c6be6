"""Decides, without I/O, which names a CustomResourceDefinition gets and whether it is established.

Names are compared as *name keys*: `GROUP/resource/NAME` for a plural, a singular or a short name, and
`GROUP/kind/NAME` for a kind or a list kind. Only one definition or built-in resource may hold each name key.

Source: the controllers in k8s.io/apiextensions-apiserver/pkg/controller.
"""

from collections.abc import Callable, Iterator
from functools import cache
from typing import Final

from orchestra.objects.copying import copy_of
from orchestra.objects.definition_status import (
    ESTABLISHED,
    NAMES_ACCEPTED,
    Condition,
    is_condition_true,
    set_condition,
)
from orchestra.objects.kinds.resources import built_in
from orchestra.pb.apiextensions import CustomResourceDefinition

_APPROVAL_ANNOTATION: Final = "api-approved.kubernetes.io"
_APPROVAL_CONDITION: Final = "KubernetesAPIApprovalPolicyConformant"
_ESTABLISHED_MESSAGE: Final = "the initial names have been accepted"
# The built-in kinds that are served but never stored, by API group. `built_in()` returns only the stored
# ones. `_built_in_name_keys` derives each plural as the lower-case kind plus "s". The metrics API has no
# kinds "Node" and "Pod". They are listed only to reserve its real plurals, `nodes` and `pods`.
_UNSTORED: Final = {
    "authentication.k8s.io": ("SelfSubjectReview", "TokenReview"),
    "authorization.k8s.io": (
        "LocalSubjectAccessReview",
        "SelfSubjectAccessReview",
        "SelfSubjectRulesReview",
        "SubjectAccessReview",
    ),
    "metrics.k8s.io": ("Node", "NodeMetrics", "Pod", "PodMetrics"),
}


def _name_keys(group: str, resources: tuple[str, ...], kinds: tuple[str, ...]) -> list[str]:
    """Returns the name keys of these names. A resource name never conflicts with a kind name."""
    return [
        *(f"{group}/resource/{name}" for name in resources if name),
        *(f"{group}/kind/{name}" for name in kinds if name),
    ]


def accepted_name_keys(definition: CustomResourceDefinition) -> list[str]:
    """Returns the name keys of a definition's accepted names."""
    names = definition.status.acceptedNames
    resources = names.plural, names.singular, *names.shortNames
    return _name_keys(definition.spec.group, resources, (names.kind, names.listKind))


@cache
def _built_in_name_keys() -> frozenset[str]:
    found = set()
    for resource in built_in():
        resource_names = (resource.plural, resource.singular, *resource.short_names)
        found.update(_name_keys(resource.group, resource_names, (resource.kind, resource.list_kind)))
    for group, kinds in _UNSTORED.items():
        found.update(_name_keys(group, tuple(f"{kind.lower()}s" for kind in kinds), kinds))
    return frozenset(found)


def with_desired_status(
    definition: CustomResourceDefinition, is_name_taken: Callable[[str], bool], now_ns: int
) -> CustomResourceDefinition:
    """Returns a copy of the definition with the status that it should have.

    `is_name_taken` returns whether any definition holds a name key. `now_ns` is wall time.
    """
    new: CustomResourceDefinition = copy_of(definition)
    names_condition = _accept_names(
        new, lambda name_key: name_key in _built_in_name_keys() or is_name_taken(name_key)
    )
    for condition in (*_approval_conditions(new), names_condition):
        set_condition(new, condition, now_ns)
    # An established definition stays established. If its new names conflict, it keeps its earlier names.
    if not is_condition_true(new, ESTABLISHED):
        set_condition(new, _established_condition(new), now_ns)
    return new


def _accept_names(definition: CustomResourceDefinition, is_taken: Callable[[str], bool]) -> Condition:
    """Copies each free name from the spec to `status.acceptedNames`, in place.

    Returns the NamesAccepted condition, which reports only the last field that has a conflict.
    """
    wanted = definition.spec.names
    accepted = definition.status.acceptedNames
    group = definition.spec.group
    own = set(accepted_name_keys(definition))
    condition = Condition(NAMES_ACCEPTED, True, "NoConflicts", "no conflicts found")
    for field in ("plural", "singular", "shortNames", "kind", "listKind"):
        value = getattr(wanted, field)
        category = "kind" if field in ("kind", "listKind") else "resource"
        names = value if field == "shortNames" else (value,)
        taken = []
        for name in dict.fromkeys(names):
            name_key = f"{group}/{category}/{name}"
            if name_key not in own and is_taken(name_key):
                taken.append(f'"{name}" is already in use')
        if taken:
            message = taken[0] if len(taken) == 1 else f"[{', '.join(taken)}]"
            condition = Condition(NAMES_ACCEPTED, False, f"{field[0].upper()}{field[1:]}Conflict", message)
        elif field == "shortNames":
            accepted.shortNames[:] = value
        else:
            setattr(accepted, field, value)
    accepted.categories[:] = wanted.categories
    return condition


def _established_condition(definition: CustomResourceDefinition) -> Condition:
    if not is_condition_true(definition, NAMES_ACCEPTED):
        return Condition(ESTABLISHED, False, "NotAccepted", "not all names are accepted")
    if bundle := definition.spec.conversion.webhook.clientConfig.caBundle:
        from orchestra.base.go_x509.pem import bundle_problem

        if bundle_problem(bundle):
            return Condition(
                ESTABLISHED, False, "InvalidCABundle", "The conversion webhook CABundle is invalid"
            )
    return Condition(ESTABLISHED, True, "InitialNamesAccepted", _ESTABLISHED_MESSAGE)


def _approval_conditions(definition: CustomResourceDefinition) -> Iterator[Condition]:
    """Yields the API approval condition if the definition is in one of Kubernetes' own API groups.

    Validation guarantees that such a definition has the approval annotation.
    """
    if f".{definition.spec.group}".endswith((".k8s.io", ".kubernetes.io")):
        text = definition.metadata.annotations.get(_APPROVAL_ANNOTATION, "")
        if text.startswith("unapproved"):
            yield Condition(_APPROVAL_CONDITION, False, "UnapprovedAnnotation", f'not approved: "{text}"')
        else:
            yield Condition(_APPROVAL_CONDITION, True, "ApprovedAnnotation", f"approved in {text}")

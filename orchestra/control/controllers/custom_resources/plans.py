"""Decides which names a CustomResourceDefinition gets, and whether it is established.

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

_APPROVAL: Final = "api-approved.kubernetes.io"
_CONFORMANT: Final = "KubernetesAPIApprovalPolicyConformant"
_ACCEPTED: Final = "the initial names have been accepted"
# The built-in resources that are not stored, by group and kind.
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


def _claims(group: str, resources: tuple[str, ...], kinds: tuple[str, ...]) -> list[str]:
    """Names in one spelling for both sorts. Those of resources and those of kinds never conflict."""
    return [
        *(f"{group}/resource/{name}" for name in resources if name),
        *(f"{group}/kind/{name}" for name in kinds if name),
    ]


def claims_of(definition: CustomResourceDefinition) -> list[str]:
    """The names that a definition has been given."""
    names = definition.status.acceptedNames
    resources = names.plural, names.singular, *names.shortNames
    return _claims(definition.spec.group, resources, (names.kind, names.listKind))


@cache
def _built_in_claims() -> frozenset[str]:
    found = set()
    for one in built_in():
        found.update(
            _claims(one.group, (one.plural, one.singular, *one.short_names), (one.kind, one.list_kind))
        )
    for group, kinds in _UNSTORED.items():
        found.update(_claims(group, tuple(f"{kind.lower()}s" for kind in kinds), kinds))
    return frozenset(found)


def settled(
    definition: CustomResourceDefinition, is_claimed: Callable[[str], bool], now_ns: int
) -> CustomResourceDefinition:
    """A copy of the definition with the status that it should have.

    is_claimed: whether another definition has a name, as `claims_of` spells it.
    """
    new: CustomResourceDefinition = copy_of(definition)
    named = _accept_names(new, lambda claim: claim in _built_in_claims() or is_claimed(claim))
    for condition in (*_approval(new), named):
        set_condition(new, condition, now_ns)
    # A kind that is served stays so, under its earlier names if the new ones conflict.
    if not is_condition_true(new, ESTABLISHED):
        set_condition(new, _established(new), now_ns)
    return new


def _accept_names(definition: CustomResourceDefinition, is_taken: Callable[[str], bool]) -> Condition:
    """Accepts each of the wanted names that is free. The condition names the last conflict."""
    wanted = definition.spec.names
    accepted = definition.status.acceptedNames
    group = definition.spec.group
    own = set(claims_of(definition))
    condition = Condition(NAMES_ACCEPTED, True, "NoConflicts", "no conflicts found")
    for field in ("plural", "singular", "shortNames", "kind", "listKind"):
        value = getattr(wanted, field)
        sort = "kind" if field in ("kind", "listKind") else "resource"
        taken = [
            f'"{name}" is already in use'
            for name in dict.fromkeys(value if field == "shortNames" else (value,))
            if (claim := f"{group}/{sort}/{name}") not in own and is_taken(claim)
        ]
        if taken:
            message = taken[0] if len(taken) == 1 else f"[{', '.join(taken)}]"
            condition = Condition(NAMES_ACCEPTED, False, f"{field[0].upper()}{field[1:]}Conflict", message)
        elif field == "shortNames":
            accepted.shortNames[:] = value
        else:
            setattr(accepted, field, value)
    accepted.categories[:] = wanted.categories
    return condition


def _established(definition: CustomResourceDefinition) -> Condition:
    if not is_condition_true(definition, NAMES_ACCEPTED):
        return Condition(ESTABLISHED, False, "NotAccepted", "not all names are accepted")
    if bundle := definition.spec.conversion.webhook.clientConfig.caBundle:
        from orchestra.base.go_x509.pem import bundle_problem

        if bundle_problem(bundle):
            return Condition(
                ESTABLISHED, False, "InvalidCABundle", "The conversion webhook CABundle is invalid"
            )
    return Condition(ESTABLISHED, True, "InitialNamesAccepted", _ACCEPTED)


def _approval(definition: CustomResourceDefinition) -> Iterator[Condition]:
    """Validation has seen to it that a definition in one of Kubernetes' own groups has the annotation."""
    if f".{definition.spec.group}".endswith((".k8s.io", ".kubernetes.io")):
        text = definition.metadata.annotations.get(_APPROVAL, "")
        if text.startswith("unapproved"):
            yield Condition(_CONFORMANT, False, "UnapprovedAnnotation", f'not approved: "{text}"')
        else:
            yield Condition(_CONFORMANT, True, "ApprovedAnnotation", f"approved in {text}")

"""Pairs each ValidatingAdmissionPolicy with its bindings, and matches both against requests.

`reviewer.py` calls `bound_policies` once for each snapshot of the admission configurations. A "form" (a
`Resource`) is one API group and version in which a kind is served.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple, Protocol

from orchestra.objects.kinds import (
    VALIDATING_ADMISSION_POLICY,
    VALIDATING_ADMISSION_POLICY_BINDING,
    ApiObject,
    Kind,
)
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.selectors import Selector
from orchestra.store.objects.admission.attributes import Attributes
from orchestra.store.objects.admission.configurations import Configured
from orchestra.store.objects.admission.matching import Rule, Selectors, matching_form
from orchestra.store.objects.lists.lister import Page

if TYPE_CHECKING:
    from orchestra.objects.expressions.compiling import Compiled
    from orchestra.pb import admissionregistration


class Definitions(Protocol):
    """The part of `DefinedKinds`, the tracker of CustomResourceDefinitions, that policies use."""

    async def catch_up(self) -> None:
        """Returns once this master knows every kind that has been defined so far."""


class Parameters(Protocol):
    """The part of ObjectStore that policies use to read their parameter objects."""

    @property
    def defined(self) -> Definitions:
        """The tracker of custom kinds, whose objects may be parameters."""

    async def get(self, kind: Kind, namespace: str, name: str) -> ApiObject:
        """Reads one object. Raises: NotFound."""

    async def list(self, kind: Kind, namespace: str = "", *, labels: Selector | None = None) -> Page:
        """Reads the selected objects."""

    async def converted(self, objects: Sequence[ApiObject], form: Resource) -> Sequence[ApiObject]:
        """Converts objects to the version of a form."""


class _Match:
    """A policy's matchConstraints, or a binding's matchResources."""

    def __init__(self, match: "admissionregistration.MatchResources") -> None:
        self._rules, self._excluded = (
            [Rule(each.ruleWithOperations, each.resourceNames) for each in rules]
            for rules in (match.resourceRules, match.excludeResourceRules)
        )
        self._is_equivalent = match.matchPolicy != "Exact"
        self.selectors = Selectors(match)

    def form(self, attributes: Attributes) -> Resource | None:
        """Returns the form in which the rules match a request, or None. No rules at all match any request."""
        if self._excluded and matching_form(self._excluded, self._is_equivalent, attributes):
            return None
        return matching_form(self._rules, self._is_equivalent, attributes) if self._rules else attributes.form


class Binding(NamedTuple):
    """A stored binding, ready to match."""

    name: str
    spec: "admissionregistration.ValidatingAdmissionPolicyBindingSpec"
    match: _Match


class Policy:
    """A stored policy with its bindings, ready to match."""

    def __init__(
        self,
        stored: "admissionregistration.ValidatingAdmissionPolicy",
        bindings: "Sequence[admissionregistration.ValidatingAdmissionPolicyBinding]",
    ) -> None:
        self.name: str = stored.metadata.name
        self.spec = stored.spec
        self.match = _Match(stored.spec.matchConstraints)
        self.bindings = [
            Binding(each.metadata.name, each.spec, _Match(each.spec.matchResources)) for each in bindings
        ]
        self.ignores_errors = stored.spec.failurePolicy == "Ignore"
        # The compiled expressions. None until the policy first matches a request.
        self.programs: Compiled | None = None


def in_force(configured: Configured) -> list[Policy]:
    """Returns the policies that have at least one binding. The others have no effect."""
    bindings = defaultdict(list)
    for binding in configured.of(VALIDATING_ADMISSION_POLICY_BINDING):
        bindings[binding.spec.policyName].append(binding)
    policies = configured.of(VALIDATING_ADMISSION_POLICY)
    return [Policy(each, bindings[each.metadata.name]) for each in policies if each.metadata.name in bindings]

"""The policies that are in force, and the requests that they and their bindings match."""

from collections import defaultdict
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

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
    from orchestra.pb import admissionregistration


class Definitions(Protocol):
    """What policies need of `DefinedKinds`, which follows the CustomResourceDefinitions."""

    async def catch_up(self) -> None:
        """Returns once this master knows every kind that has been defined so far."""


class Parameters(Protocol):
    """What policies need of an ObjectStore."""

    @property
    def defined(self) -> Definitions:
        """The definitions of custom kinds, whose objects may be parameters."""

    async def get(self, kind: Kind, namespace: str, name: str) -> ApiObject:
        """Reads one object. Raises: NotFound."""

    async def list(self, kind: Kind, namespace: str = "", *, labels: Selector | None = None) -> Page:
        """Reads the selected objects."""

    async def converted(self, objects: Sequence[ApiObject], form: Resource) -> Sequence[ApiObject]:
        """Converts objects to the version of a form."""


class _Match:
    """A policy's matchConstraints, or a binding's matchResources."""

    def __init__(self, match: Any) -> None:
        self._rules, self._excluded = (
            [Rule(each.ruleWithOperations, each.resourceNames) for each in rules]
            for rules in (match.resourceRules, match.excludeResourceRules)
        )
        self._is_equivalent = match.matchPolicy != "Exact"
        self.selectors = Selectors(match)

    def form(self, attributes: Attributes) -> Resource | None:
        """Returns the form in which the rules match a request, or None. Without rules all match."""
        if self._excluded and matching_form(self._excluded, self._is_equivalent, attributes):
            return None
        return matching_form(self._rules, self._is_equivalent, attributes) if self._rules else attributes.form


class Binding(NamedTuple):
    """A stored binding, ready to match."""

    name: str
    spec: Any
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
            Binding(it.metadata.name, it.spec, _Match(it.spec.matchResources)) for it in bindings
        ]
        self.ignores_errors = stored.spec.failurePolicy == "Ignore"
        # Its compiled expressions, from the first request that it matches.
        self.programs: Any = None


def in_force(configured: Configured) -> list[Policy]:
    """Returns the policies that have bindings."""
    bindings = defaultdict(list)
    for binding in configured.of(VALIDATING_ADMISSION_POLICY_BINDING):
        bindings[binding.spec.policyName].append(binding)
    policies = configured.of(VALIDATING_ADMISSION_POLICY)
    return [Policy(each, bindings[each.metadata.name]) for each in policies if each.metadata.name in bindings]

"""Pairs each ValidatingAdmissionPolicy with its bindings, and matches both against requests."""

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
from orchestra.store.objects.admission.configurations import ConfigurationSnapshot
from orchestra.store.objects.admission.matching import MatchRule, MatchSelectors, matching_resource
from orchestra.store.objects.lists.lister import ObjectPage

if TYPE_CHECKING:
    from orchestra.objects.expressions.compiling import AdmissionPrograms
    from orchestra.pb import admissionregistration


class DefinitionTracker(Protocol):
    """Tracks the kinds that CustomResourceDefinitions define. `DefinedKinds` implements it."""

    async def catch_up(self) -> None:
        """Waits until this master has loaded every CustomResourceDefinition that is stored so far."""


class ParameterSource(Protocol):
    """Reads the objects that bindings name in `paramRef`. ObjectStore implements it."""

    @property
    def crd_cache(self) -> DefinitionTracker:
        """Lets admission wait for a paramKind that is a custom kind which this server has not loaded yet."""

    async def get(self, kind: Kind, namespace: str, name: str) -> ApiObject:
        """Reads one object. Raises: NotFound."""

    async def list(self, kind: Kind, namespace: str = "", *, labels: Selector | None = None) -> ObjectPage:
        """Reads the selected objects."""

    async def converted(self, objects: Sequence[ApiObject], resource: Resource) -> Sequence[ApiObject]:
        """Converts objects to the API version of `resource`."""


class _ResourceMatcher:
    """A policy's matchConstraints, or a binding's matchResources."""

    def __init__(self, match: "admissionregistration.MatchResources") -> None:
        self._rules, self._excluded = (
            [MatchRule(each.ruleWithOperations, each.resourceNames) for each in rules]
            for rules in (match.resourceRules, match.excludeResourceRules)
        )
        self._is_equivalent = match.matchPolicy != "Exact"
        self.selectors = MatchSelectors(match)

    def matching_resource(self, attributes: Attributes) -> Resource | None:
        """Returns the API version in which the rules match a request, or None if they do not match it.

        Without resourceRules, every request matches unless it is excluded. With the matchPolicy Equivalent,
        the result may be another resource of the kind than the client has used.
        """
        if self._excluded and matching_resource(self._excluded, self._is_equivalent, attributes):
            return None
        return (
            matching_resource(self._rules, self._is_equivalent, attributes)
            if self._rules
            else attributes.resource
        )


class PolicyBinding(NamedTuple):
    """A stored binding, ready to match."""

    name: str
    spec: "admissionregistration.ValidatingAdmissionPolicyBindingSpec"
    match: _ResourceMatcher


class BoundPolicy:
    """A stored policy with its bindings, ready to match."""

    def __init__(
        self,
        stored: "admissionregistration.ValidatingAdmissionPolicy",
        bindings: "Sequence[admissionregistration.ValidatingAdmissionPolicyBinding]",
    ) -> None:
        self.name: str = stored.metadata.name
        self.spec = stored.spec
        self.match = _ResourceMatcher(stored.spec.matchConstraints)
        self.bindings = [
            PolicyBinding(each.metadata.name, each.spec, _ResourceMatcher(each.spec.matchResources))
            for each in bindings
        ]
        self.ignores_errors = stored.spec.failurePolicy == "Ignore"
        # The compiled expressions. None until the policy first matches a request.
        self.programs: AdmissionPrograms | None = None


def bound_policies(snapshot: ConfigurationSnapshot) -> list[BoundPolicy]:
    """Returns those of the stored policies in `snapshot` that have a binding. The others have no effect."""
    bindings = defaultdict(list)
    for binding in snapshot.objects_of(VALIDATING_ADMISSION_POLICY_BINDING):
        bindings[binding.spec.policyName].append(binding)
    policies = snapshot.objects_of(VALIDATING_ADMISSION_POLICY)
    return [
        BoundPolicy(each, bindings[each.metadata.name]) for each in policies if each.metadata.name in bindings
    ]

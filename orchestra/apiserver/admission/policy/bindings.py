"""Pairs each admission policy with its bindings, and matches both against requests."""

from collections import defaultdict
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeAlias, TypeVar

from orchestra.apiserver.admission.attributes import Attributes
from orchestra.apiserver.admission.configurations import ConfigurationSnapshot
from orchestra.apiserver.admission.matching import MatchRule, MatchSelectors, matching_resource
from orchestra.apiserver.lists.lister import ObjectPage
from orchestra.objects.kinds import (
    MUTATING_ADMISSION_POLICY,
    MUTATING_ADMISSION_POLICY_BINDING,
    VALIDATING_ADMISSION_POLICY,
    VALIDATING_ADMISSION_POLICY_BINDING,
    ApiObject,
    Kind,
)
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.selectors import Selector

if TYPE_CHECKING:
    from orchestra.objects.expressions.compiling import AdmissionPrograms
    from orchestra.objects.kinds.families import (
        PolicyBindingLike,
        PolicyBindingSpecLike,
        PolicyLike,
        PolicySpecLike,
    )
    from orchestra.pb import admissionregistration

SpecT = TypeVar("SpecT", bound="PolicySpecLike")
BindingSpecT = TypeVar("BindingSpecT", bound="PolicyBindingSpecLike")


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
        self._selectors = MatchSelectors(match)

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

    async def matches(self, attributes: Attributes) -> Resource | None:
        """Like `matching_resource`, but the selectors must match too. Raises: NotFound."""
        resource = self.matching_resource(attributes)
        return resource if resource and await self._selectors.matches(attributes) else None


class PolicyBinding(Generic[BindingSpecT]):
    """A stored binding, ready to match."""

    def __init__(self, name: str, spec: BindingSpecT) -> None:
        self.name = name
        self.spec = spec
        self.match = _ResourceMatcher(spec.matchResources)


class BoundPolicy(Generic[SpecT, BindingSpecT]):
    """A stored policy with its bindings, ready to match."""

    def __init__(self, name: str, spec: SpecT, bindings: Sequence[PolicyBinding[BindingSpecT]]) -> None:
        self.name = name
        self.spec = spec
        self.match = _ResourceMatcher(spec.matchConstraints)
        self.bindings = bindings
        self.ignores_errors = spec.failurePolicy == "Ignore"
        # The compiled expressions. None until the policy first matches a request.
        self.programs: AdmissionPrograms | None = None


if TYPE_CHECKING:
    MutatingBinding: TypeAlias = PolicyBinding[admissionregistration.MutatingAdmissionPolicyBindingSpec]
    MutatingPolicy: TypeAlias = BoundPolicy[
        admissionregistration.MutatingAdmissionPolicySpec,
        admissionregistration.MutatingAdmissionPolicyBindingSpec,
    ]
    ValidatingBinding: TypeAlias = PolicyBinding[admissionregistration.ValidatingAdmissionPolicyBindingSpec]
    ValidatingPolicy: TypeAlias = BoundPolicy[
        admissionregistration.ValidatingAdmissionPolicySpec,
        admissionregistration.ValidatingAdmissionPolicyBindingSpec,
    ]


def mutating_policies(snapshot: ConfigurationSnapshot) -> "list[MutatingPolicy]":
    """Returns the MutatingAdmissionPolicies that have a binding, by name. The others have no effect."""
    return _bind(
        snapshot.objects_of(MUTATING_ADMISSION_POLICY), snapshot.objects_of(MUTATING_ADMISSION_POLICY_BINDING)
    )


def bound_policies(snapshot: ConfigurationSnapshot) -> "list[ValidatingPolicy]":
    """Returns the ValidatingAdmissionPolicies that have a binding, by name. The others have no effect."""
    return _bind(
        snapshot.objects_of(VALIDATING_ADMISSION_POLICY),
        snapshot.objects_of(VALIDATING_ADMISSION_POLICY_BINDING),
    )


def _bind(
    policies: "Sequence[PolicyLike]", bindings: "Sequence[PolicyBindingLike]"
) -> list[BoundPolicy[Any, Any]]:
    by_policy = defaultdict(list)
    for binding in bindings:
        by_policy[binding.spec.policyName].append(PolicyBinding(binding.metadata.name, binding.spec))
    return [
        BoundPolicy(each.metadata.name, each.spec, by_policy[each.metadata.name])
        for each in policies
        if each.metadata.name in by_policy
    ]

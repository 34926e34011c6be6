"""Matches a request against the rules and selectors of a webhook, an admission policy or a policy binding.

With `matchPolicy: Equivalent`, a rule that names one resource of a kind, such as autoscaling/v1, also matches
requests for the others.
"""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from orchestra.apiserver.admission.attributes import Attributes
from orchestra.apiserver.admission.contract import DELETE
from orchestra.base.errors import not_found
from orchestra.objects.kinds import NAMESPACE
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.selectors import selector_from

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import WebhookLike
    from orchestra.pb import admissionregistration

_ANY: Final = "*"


class MatchRule:
    """A RuleWithOperations, and the `resourceNames` that a policy's rule adds to it."""

    __slots__ = ("_groups", "_names", "_operations", "_resources", "_scope", "_versions")

    def __init__(self, rule: "admissionregistration.RuleWithOperations", names: Iterable[str] = ()) -> None:
        self._operations = frozenset(rule.operations)
        self._groups = frozenset(rule.rule.apiGroups)
        self._versions = frozenset(rule.rule.apiVersions)
        # Pairs of (resource, subresource). The subresource is "" if the entry has no slash.
        self._resources = frozenset(each.partition("/")[::2] for each in rule.rule.resources)
        self._scope = rule.rule.scope or _ANY
        self._names = frozenset(names)

    def matches_operation(self, operation: str, resource: str, subresource: str) -> bool:
        """Returns whether the rule matches the operation and the resource, ignoring group and version."""
        return (operation in self._operations or _ANY in self._operations) and not self._resources.isdisjoint(
            ((resource, subresource), (resource, _ANY), (_ANY, subresource), (_ANY, _ANY))
        )

    def matches_resource(self, resource: Resource) -> bool:
        """Returns whether the rule matches the group, the version and the scope of a resource."""
        return (
            (resource.group in self._groups or _ANY in self._groups)
            and (resource.version in self._versions or _ANY in self._versions)
            and self._scope in (_ANY, "Namespaced" if resource.namespaced else "Cluster")
        )

    def matches_name(self, name: str) -> bool:
        return not self._names or name in self._names


def matching_resource(
    rules: Sequence[MatchRule], is_equivalent: bool, attributes: Attributes
) -> Resource | None:
    """Returns the API version in which one of the rules matches a request, or None if no rule matches.

    The request's own resource is preferred. `is_equivalent` is whether the matchPolicy is Equivalent.
    """
    requested_resource = attributes.resource
    operation = attributes.operation
    subresource = attributes.subresource
    # All resources of a kind have the same plural name, so this filter holds for each of them.
    rules = [
        each
        for each in rules
        if each.matches_operation(operation, requested_resource.plural, subresource)
        and each.matches_name(attributes.name)
    ]
    if any(each.matches_resource(requested_resource) for each in rules):
        return requested_resource
    others = attributes.equivalent_resources if rules and is_equivalent else ()
    return next((resource for each in rules for resource in others if each.matches_resource(resource)), None)


class MatchSelectors:
    """The namespaceSelector and the objectSelector of a webhook, or of MatchResources."""

    __slots__ = ("namespaces", "objects")

    def __init__(self, match: "WebhookLike | admissionregistration.MatchResources") -> None:
        self.namespaces = selector_from(match.namespaceSelector)
        self.objects = selector_from(match.objectSelector)

    async def matches(self, attributes: Attributes) -> bool:
        """Returns whether both selectors match. Raises: NotFound if the namespace is needed and missing."""
        if not self.objects.everything and not any(map(self.objects.matches, attributes.labels)):
            return False
        # A Namespace is matched by its own labels.
        is_namespace = attributes.resource.stored is NAMESPACE
        if self.namespaces.everything or not (is_namespace or attributes.namespace):
            return True
        if is_namespace:
            uses_old_labels = attributes.subresource or attributes.operation == DELETE
            namespace = attributes.old if uses_old_labels else attributes.obj
        elif (namespace := await attributes.namespace_object()) is None:
            raise not_found(resource=NAMESPACE.resource, name=attributes.namespace)
        return self.namespaces.matches(namespace.metadata.labels)

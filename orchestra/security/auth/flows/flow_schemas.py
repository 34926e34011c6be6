"""Classifies requests for API Priority and Fairness: finds the FlowSchema that matches a request.

Source: k8s.io/apiserver/pkg/util/flowcontrol.
"""

from collections.abc import Container, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from orchestra.objects.policies.flow_defaults import CATCH_ALL, EXEMPT
from orchestra.pb import flowcontrol
from orchestra.security.auth.model import (
    AUTHENTICATED,
    SERVICE_ACCOUNT_PREFIX,
    UNAUTHENTICATED,
    Attributes,
    User,
)

_ALL: Final = "*"
_CACHED_USERS_MAX: Final = 4096


class FlowClass(NamedTuple):
    """The result of classification: a FlowSchema and its priority level."""

    schema: str
    level: str
    # The schema's distinguisher method: "ByUser", "ByNamespace", or "" for a single flow.
    distinguisher: str
    # The response headers that carry the UIDs of the schema and the level.
    headers: tuple[tuple[str, str], ...]

    def flow_of(self, user: User, attributes: Attributes) -> tuple[str, str]:
        """Returns the name of a request's flow: the schema's name and the value of its distinguisher."""
        if self.distinguisher == "ByUser":
            return self.schema, user.name
        return self.schema, attributes.namespace if self.distinguisher else ""


class _ResourceRule(NamedTuple):
    verbs: Container[str]
    groups: Container[str]
    resources: Container[str]
    namespaces: Container[str]
    matches_cluster_scope: bool


class _Rule:
    """A rule of a FlowSchema, in a form that is quick to match."""

    def __init__(self, flow_class: FlowClass, rule: flowcontrol.PolicyRulesWithSubjects) -> None:
        self.flow_class = flow_class
        self._users = {each.user.name for each in rule.subjects if each.kind == "User"}
        self._groups = {each.group.name for each in rule.subjects if each.kind == "Group"}
        self._accounts = {
            f"{SERVICE_ACCOUNT_PREFIX}{each.serviceAccount.namespace}:{each.serviceAccount.name}"
            for each in rule.subjects
            if each.kind == "ServiceAccount"
        }
        self._resources = [
            _ResourceRule(
                _name_set(each.verbs),
                _name_set(each.apiGroups),
                _name_set(each.resources),
                _name_set(each.namespaces),
                each.clusterScope,
            )
            for each in rule.resourceRules
        ]
        self._paths = [
            (_name_set(each.verbs), _path_prefixes(each.nonResourceURLs)) for each in rule.nonResourceRules
        ]

    def has_subject(self, name: str, groups: Sequence[str]) -> bool:
        # For the user "system:serviceaccount:NAMESPACE:NAME", this is "system:serviceaccount:NAMESPACE:*".
        any_account_in_namespace = f"{name.rpartition(':')[0]}:{_ALL}"
        return not (
            self._users.isdisjoint((name, _ALL))
            and self._groups.isdisjoint((*groups, _ALL))
            and self._accounts.isdisjoint((name, any_account_in_namespace))
        )

    def matches(self, attributes: Attributes) -> bool:
        if attributes.path:
            path = f"{attributes.path}/"
            return any(
                attributes.verb in verbs and path.startswith(prefixes) for verbs, prefixes in self._paths
            )
        resource = (
            f"{attributes.resource}/{attributes.subresource}"
            if attributes.subresource
            else attributes.resource
        )
        for verbs, groups, resources, namespaces, matches_cluster_scope in self._resources:
            if (
                resource in resources
                and attributes.verb in verbs
                and attributes.group in groups
                and (attributes.namespace in namespaces if attributes.namespace else matches_cluster_scope)
            ):
                return True
        return False


class _Everything:
    """The set of all names, which a rule writes as `*`."""

    def __contains__(self, name: object) -> bool:
        return True


def _name_set(names: Sequence[str]) -> Container[str]:
    return _Everything() if _ALL in names else frozenset(names)


def _path_prefixes(urls: Sequence[str]) -> tuple[str, ...]:
    """Returns the path prefixes to match. A URL also matches all paths below it, even without a wildcard."""
    return tuple("" if url == _ALL else f"{url.removesuffix(_ALL).removesuffix('/')}/" for url in urls)


class FlowClassifier:
    """Matches requests against FlowSchemas, in the order of their precedence.

    A schema whose priority level is missing matches nothing. The arguments must include the mandatory schemas
    and levels, `exempt` and `catch-all`.
    """

    def __init__(
        self,
        schemas: Iterable[flowcontrol.FlowSchema],
        levels: Mapping[str, flowcontrol.PriorityLevelConfiguration],
    ) -> None:
        rules: list[_Rule] = []
        by_name = {}
        for schema in sorted(schemas, key=lambda each: (each.spec.matchingPrecedence, each.metadata.name)):
            name = schema.metadata.name
            spec = schema.spec
            if (level := levels.get(spec.priorityLevelConfiguration.name)) is not None:
                headers = (
                    ("x-kubernetes-pf-flowschema-uid", schema.metadata.uid),
                    ("x-kubernetes-pf-prioritylevel-uid", level.metadata.uid),
                )
                by_name[name] = FlowClass(name, level.metadata.name, spec.distinguisherMethod.type, headers)
                rules += (_Rule(by_name[name], each) for each in spec.rules)
        self.exempt = by_name[EXEMPT]
        self._catch_all = by_name[CATCH_ALL]

        @lru_cache(_CACHED_USERS_MAX)
        def rules_of(name: str, groups: tuple[str, ...]) -> Sequence[_Rule]:
            # Every user but an unauthenticated one is matched as a member of system:authenticated. This is
            # for joining machines: the user of a join token lacks that group, and would get the level
            # `catch-all`, which rejects excess requests instead of queuing them.
            groups = groups if UNAUTHENTICATED in groups else (*groups, AUTHENTICATED)
            return [each for each in rules if each.has_subject(name, groups)]

        self._rules_of = rules_of

    def classify(self, user: User, attributes: Attributes) -> FlowClass:
        """Returns a request's FlowSchema and priority level.

        A superuser is always exempt.
        """
        if user.is_superuser:
            return self.exempt
        for rule in self._rules_of(user.name, user.groups):
            if rule.matches(attributes):
                return rule.flow_class
        return self._catch_all

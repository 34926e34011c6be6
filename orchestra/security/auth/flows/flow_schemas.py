"""Finds the FlowSchema of a request. Source: k8s.io/apiserver/pkg/util/flowcontrol."""

from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple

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
_USERS_KEPT: Final = 4096


class FlowClass(NamedTuple):
    """A FlowSchema with its priority level. `headers` name both in a response."""

    schema: str
    level: str
    distinguisher: str
    headers: tuple[tuple[str, str], ...]

    def flow_of(self, user: User, asked: Attributes) -> tuple[str, str]:
        """Returns the name of a request's flow."""
        if self.distinguisher == "ByUser":
            return self.schema, user.name
        return self.schema, asked.namespace if self.distinguisher else ""


class _Rule:
    """A rule of a FlowSchema, in a form that is quick to match."""

    def __init__(self, found: FlowClass, rule: flowcontrol.PolicyRulesWithSubjects) -> None:
        self.found = found
        self._users = {each.user.name for each in rule.subjects if each.kind == "User"}
        self._groups = {each.group.name for each in rule.subjects if each.kind == "Group"}
        self._accounts = {
            f"{SERVICE_ACCOUNT_PREFIX}{each.serviceAccount.namespace}:{each.serviceAccount.name}"
            for each in rule.subjects
            if each.kind == "ServiceAccount"
        }
        self._resources: list[tuple[Any, ...]] = [
            (*map(_names, (each.verbs, each.apiGroups, each.resources, each.namespaces)), each.clusterScope)
            for each in rule.resourceRules
        ]
        self._paths = [(_names(each.verbs), _starts(each.nonResourceURLs)) for each in rule.nonResourceRules]

    def has_subject(self, name: str, groups: Sequence[str]) -> bool:
        return not (
            self._users.isdisjoint((name, _ALL))
            and self._groups.isdisjoint((*groups, _ALL))
            and self._accounts.isdisjoint((name, f"{name.rpartition(':')[0]}:{_ALL}"))
        )

    def matches(self, asked: Attributes) -> bool:
        if asked.path:
            path = f"{asked.path}/"
            return any(asked.verb in verbs and path.startswith(starts) for verbs, starts in self._paths)
        resource = f"{asked.resource}/{asked.subresource}" if asked.subresource else asked.resource
        for verbs, groups, resources, namespaces, has_cluster in self._resources:
            if (
                resource in resources
                and asked.verb in verbs
                and asked.group in groups
                and (asked.namespace in namespaces if asked.namespace else has_cluster)
            ):
                return True
        return False


class _Everything:
    def __contains__(self, name: str) -> bool:
        return True


def _names(names: Sequence[str]) -> Any:
    return _Everything() if _ALL in names else frozenset(names)


def _starts(urls: Sequence[str]) -> tuple[str, ...]:
    """A URL stands for itself and for all below it, with or without a wildcard."""
    return tuple("" if url == _ALL else f"{url.removesuffix(_ALL).removesuffix('/')}/" for url in urls)


class Classes:
    """The FlowSchemas in the order of their precedence. A schema whose level is missing matches nothing.

    The mandatory schemas and levels have to be among those given.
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

        @lru_cache(_USERS_KEPT)
        def rules_of(name: str, groups: tuple[str, ...]) -> Sequence[_Rule]:
            # A join token is not in this group, which has rights. Machines that join at once are to queue.
            groups = groups if UNAUTHENTICATED in groups else (*groups, AUTHENTICATED)
            return [each for each in rules if each.has_subject(name, groups)]

        self._rules_of = rules_of

    def of(self, user: User, asked: Attributes) -> FlowClass:
        """Returns the class of a request."""
        if user.is_superuser:
            return self.exempt
        for rule in self._rules_of(user.name, user.groups):
            if rule.matches(asked):
                return rule.found
        return self._catch_all

"""Computes the desired default RBAC roles and bindings, and the rules of aggregated ClusterRoles."""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ObjectT
from orchestra.objects.selectors import selector_from
from orchestra.pb import rbac
from orchestra.security.auth.default_roles import AUTO_UPDATE, default_bindings, default_roles, system_roles


def plan(
    roles: Sequence[rbac.ClusterRole], bindings: Sequence[rbac.ClusterRoleBinding]
) -> Iterator[rbac.ClusterRole | rbac.ClusterRoleBinding]:
    """Yields the ClusterRoles and bindings to write. An object without a resourceVersion is to be created."""
    stored = {role.metadata.name: role for role in roles}
    wanted = _with_defaults(stored, default_roles(), field="rules")
    groups = _group_by_labels(wanted)
    for name, role in wanted.items():
        if role.HasField("aggregationRule"):
            role = copy_of(role)
            del role.rules[:]
            role.rules.extend(_aggregated_rules(role, wanted, groups))
        if role != stored.get(name):
            yield role
    stored_bindings = {binding.metadata.name: binding for binding in bindings}
    for name, binding in _with_defaults(stored_bindings, default_bindings(), field="subjects").items():
        if binding != stored_bindings.get(name):
            yield binding


def plan_in_namespace(roles: Sequence[rbac.Role]) -> list[rbac.Role]:
    """Returns the default Roles of kube-system that need to be written, given the Roles that exist there."""
    stored = {role.metadata.name: role for role in roles}
    wanted = _with_defaults(stored, system_roles(), field="rules")
    return [role for name, role in wanted.items() if role != stored.get(name)]


def _with_defaults(
    stored: Mapping[str, ObjectT], defaults: Sequence[ObjectT], field: str
) -> dict[str, ObjectT]:
    """Returns the stored objects by name, merged with the default objects.

    A missing default object is added. An existing one gets the default's labels, and the missing items of the
    list named `field`, unless its annotation `rbac.authorization.kubernetes.io/autoupdate` is "false". Items
    that users have added stay.
    """
    wanted = dict(stored)
    for default in defaults:
        obj = wanted[default.metadata.name] = copy_of(stored.get(default.metadata.name, default))
        if default.metadata.name not in stored:
            continue
        # A user may have created a binding with a default's name but another role. The default subjects must
        # not be granted that role.
        has_same_role = getattr(obj, "roleRef", None) == getattr(default, "roleRef", None)
        if has_same_role and obj.metadata.annotations.get(AUTO_UPDATE) != "false":
            items = getattr(obj, field)
            items.extend([item for item in getattr(default, field) if item not in items])
            obj.metadata.labels.update(default.metadata.labels)
    return wanted


class _LabelGroup(NamedTuple):
    """The names of the ClusterRoles that have exactly these labels."""

    labels: dict[str, str]
    names: set[str]


def _group_by_labels(roles: Mapping[str, rbac.ClusterRole]) -> list[_LabelGroup]:
    """Groups roles with equal labels, such as most default roles, so that a selector tests them only once."""
    names_by_labels: dict[frozenset[tuple[str, str]], set[str]] = {}
    for name, role in roles.items():
        names_by_labels.setdefault(frozenset(role.metadata.labels.items()), set()).add(name)
    return [_LabelGroup(dict(labels), names) for labels, names in names_by_labels.items()]


def _aggregated_rules(
    role: rbac.ClusterRole, roles: Mapping[str, rbac.ClusterRole], groups: Sequence[_LabelGroup]
) -> list[rbac.PolicyRule]:
    """Returns the distinct rules of all ClusterRoles that `role` selects, directly or transitively.

    Rules are taken only from roles that have no aggregationRule. Otherwise two roles that select each other
    would keep a removed rule forever.
    """
    reached = {role.metadata.name}
    unvisited = [role]
    while unvisited:
        for selector in map(selector_from, unvisited.pop().aggregationRule.clusterRoleSelectors):
            for group in groups:
                if not group.names <= reached and selector.matches(group.labels):
                    unvisited.extend(roles[name] for name in group.names - reached)
                    reached |= group.names
    sources = [roles[name] for name in sorted(reached) if not roles[name].HasField("aggregationRule")]
    return list({rule.SerializeToString(): rule for source in sources for rule in source.rules}.values())

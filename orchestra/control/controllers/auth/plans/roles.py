"""Plans the default roles and bindings, and the rules of aggregated ClusterRoles."""

from collections.abc import Iterator, Mapping, Sequence

from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ObjectT
from orchestra.objects.selectors import selector_from
from orchestra.pb import rbac
from orchestra.security.auth.default_roles import AUTO_UPDATE, default_bindings, default_roles, system_roles


def plan(
    roles: Sequence[rbac.ClusterRole], bindings: Sequence[rbac.ClusterRoleBinding]
) -> Iterator[rbac.ClusterRole | rbac.ClusterRoleBinding]:
    """The objects to write. Those without a resourceVersion are new."""
    stored = {role.metadata.name: role for role in roles}
    wanted = _with_defaults(stored, default_roles(), "rules")
    for name, role in wanted.items():
        if role.HasField("aggregationRule"):
            role = copy_of(role)
            del role.rules[:]
            role.rules.extend(_aggregated(role, wanted))
        if role != stored.get(name):
            yield role
    bound = {binding.metadata.name: binding for binding in bindings}
    for name, binding in _with_defaults(bound, default_bindings(), "subjects").items():
        if binding != bound.get(name):
            yield binding


def plan_in_namespace(roles: Sequence[rbac.Role]) -> list[rbac.Role]:
    """The Roles to write in kube-system, given those that it has."""
    stored = {role.metadata.name: role for role in roles}
    wanted = _with_defaults(stored, system_roles(), "rules")
    return [role for name, role in wanted.items() if role != stored.get(name)]


def _with_defaults(
    stored: Mapping[str, ObjectT], defaults: Sequence[ObjectT], field: str
) -> dict[str, ObjectT]:
    """Adds missing objects, and missing items of their list `field`. What users have added stays."""
    wanted = dict(stored)
    for default in defaults:
        obj = wanted[default.metadata.name] = copy_of(stored.get(default.metadata.name, default))
        if default.metadata.name not in stored:
            continue
        # A binding of the same name to another role is a user's own: the default subjects must not get it.
        is_same = getattr(obj, "roleRef", None) == getattr(default, "roleRef", None)
        if is_same and obj.metadata.annotations.get(AUTO_UPDATE) != "false":
            items = getattr(obj, field)
            items.extend([item for item in getattr(default, field) if item not in items])
            obj.metadata.labels.update(default.metadata.labels)
    return wanted


def _aggregated(role: rbac.ClusterRole, roles: Mapping[str, rbac.ClusterRole]) -> list[rbac.PolicyRule]:
    """Only rules of roles that do not aggregate count, so roles that select each other keep no stale rule."""
    reached = {role.metadata.name}
    waiting = [role]
    while waiting:
        for selector in map(selector_from, waiting.pop().aggregationRule.clusterRoleSelectors):
            for name, other in roles.items():
                if name not in reached and selector.matches(other.metadata.labels):
                    reached.add(name)
                    waiting.append(other)
    parts = [roles[name] for name in sorted(reached) if not roles[name].HasField("aggregationRule")]
    return list({rule.SerializeToString(): rule for part in parts for rule in part.rules}.values())

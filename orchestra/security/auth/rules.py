"""Matches requests against RBAC rules, and computes the keys by which bindings are indexed.

A "right" is a single permission, such as `get` on `pods`. It is represented by the `Attributes` of the
request it permits.

Source: Kubernetes, "Using RBAC Authorization".
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import product

from orchestra.pb import rbac
from orchestra.security.auth.model import Attributes, User, service_account_user


def allows(rules: Iterable[rbac.PolicyRule], attributes: Attributes) -> bool:
    """Whether any rule allows the request. A * in the request is only matched by a * in the rule."""
    return any(_rule_allows(rule, attributes) for rule in rules)


def covers(rules: Iterable[rbac.PolicyRule], right: Attributes) -> bool:
    """Whether the rules grant the whole of a right.

    An empty `right.name` means all objects of the resource, which a rule with `resourceNames` does not grant.
    """
    return any(
        _rule_allows(rule, right) for rule in rules if right.name or right.path or not rule.resourceNames
    )


def _rule_allows(rule: rbac.PolicyRule, attributes: Attributes) -> bool:
    if not _matches(rule.verbs, attributes.verb):
        return False
    if attributes.path:
        return any(
            attributes.path.startswith(url.rstrip("*")) if url.endswith("*") else attributes.path == url
            for url in rule.nonResourceURLs
        )
    if not _matches(rule.apiGroups, attributes.group) or (
        rule.resourceNames and attributes.name not in rule.resourceNames
    ):
        return False
    if not attributes.subresource:
        return _matches(rule.resources, attributes.resource)
    return (
        _matches(rule.resources, f"{attributes.resource}/{attributes.subresource}")
        or f"*/{attributes.subresource}" in rule.resources
    )


def _matches(values: Sequence[str], wanted: str) -> bool:
    return wanted in values or "*" in values


def expand_rules(rules: Iterable[rbac.PolicyRule]) -> Iterator[Attributes]:
    """Yields each single right that the rules grant. There can be very many."""
    for rule in rules:
        for verb, path in product(rule.verbs, rule.nonResourceURLs):
            yield Attributes(verb, path=path)
        names = rule.resourceNames or ("",)
        for group, resource, verb, name in product(rule.apiGroups, rule.resources, rule.verbs, names):
            plural, _, subresource = resource.partition("/")
            yield Attributes(verb, group, plural, name=name, subresource=subresource)


def binding_subject_keys(binding: rbac.RoleBinding | rbac.ClusterRoleBinding) -> list[str]:
    """Returns an index key for each subject of a binding: "BINDING_NAMESPACE/SUBJECT_KIND/SUBJECT_NAME"."""
    namespace = binding.metadata.namespace
    keys = []
    for subject in binding.subjects:
        kind = subject.kind
        name = subject.name
        if kind == "ServiceAccount":
            kind = "User"
            name = service_account_user(subject.namespace or namespace, name).name
        keys.append(f"{namespace}/{kind}/{name}")
    return keys


def user_subject_keys(user: User, namespace: str) -> list[str]:
    """Returns the index keys of a user's RoleBindings in a namespace, or with "" its ClusterRoleBindings."""
    return [f"{namespace}/User/{user.name}", *(f"{namespace}/Group/{group}" for group in user.groups)]

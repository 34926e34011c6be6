"""The strategy for Role."""

from collections.abc import Iterable, Sequence
from typing import TypeVar

from orchestra.objects.kinds import ApiObject
from orchestra.objects.printers.description import Description
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.times import format_time
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import rbac

RULE_COLUMNS = ("Resources", "Non-Resource URLs", "Resource Names", "Verbs")

DOCS = {
    "Role": {
        "": "A set of permissions in one namespace. A RoleBinding grants them.",
        "rules": "What the role allows. Permissions are purely additive: there are no deny rules.",
    },
    "PolicyRule": {
        "": "Allows each of its verbs on each of its resources.",
        "apiGroups": 'The API groups of the resources: "" for the core group, * for all.',
        "nonResourceURLs": "URL paths such as /version, instead of resources. They may end in *.",
        "resourceNames": "Restricts the rule to objects with these names. Empty means all objects.",
        "resources": "Plural resource names such as pods, or subresources such as pods/log; * for all.",
        "verbs": "get, list, watch, create, update, patch, delete, deletecollection; * for all.",
    },
}


def rule_rows(rules: Iterable[rbac.PolicyRule]) -> list[list[str]]:
    """Returns the rows of a table with RULE_COLUMNS: one for each resource or URL, with all its verbs."""
    # The key is the first three cells of a row.
    verbs: dict[tuple[str, str, str], set[str]] = {}
    for rule in rules:
        keys = [("", f"[{path}]", "[]") for path in rule.nonResourceURLs]
        for group in rule.apiGroups:
            for resource, slash, subresource in (each.partition("/") for each in rule.resources):
                name = f"{resource}{'.' if group else ''}{group}{slash}{subresource}"
                keys.append((name, "[]", f"[{' '.join(rule.resourceNames)}]"))
        for key in keys:
            verbs.setdefault(key, set()).update(rule.verbs)
    # Rows for resources come before rows for non-resource URLs.
    ordered = sorted(verbs, key=lambda key: (not key[0], key))
    return [[*key, f"[{' '.join(sorted(verbs[key]))}]"] for key in ordered]


RoleT = TypeVar("RoleT", bound=rbac.Role | rbac.ClusterRole)


class RoleStrategy(Strategy[RoleT]):
    """The strategy for Roles, and the base class of the strategy for ClusterRoles."""

    allows_create_on_update = True
    name_syntax = "path_segment"
    columns = ("NAME", "CREATED AT")
    describes_events = "never"
    docs = DOCS

    def validate(self, errors: FieldErrors, obj: RoleT) -> None:
        for index, rule in enumerate(obj.rules):
            path = f"rules[{index}]"
            urls = list(rule.nonResourceURLs)
            if not rule.verbs:
                errors.required(f"{path}.verbs", "verbs must contain at least one value")
            if urls and isinstance(obj, rbac.Role):
                errors.invalid(
                    f"{path}.nonResourceURLs", urls, "namespaced rules cannot apply to non-resource URLs"
                )
            elif urls and (rule.apiGroups or rule.resources or rule.resourceNames):
                detail = "rules cannot apply to both regular resources and non-resource URLs"
                errors.invalid(f"{path}.nonResourceURLs", urls, detail)
            if not urls and not rule.apiGroups:
                errors.required(f"{path}.apiGroups", "resource rules must supply at least one api group")
            if not urls and not rule.resources:
                errors.required(f"{path}.resources", "resource rules must supply at least one resource")

    def table_row(self, obj: RoleT, now_ns: int) -> list[str]:
        return [obj.metadata.name, format_time(obj.metadata.creationTimestamp)]

    def describe(self, out: Description, obj: RoleT, related: Sequence[ApiObject]) -> None:
        out.metadata(obj.metadata)
        out.line("PolicyRule:")
        out.table(RULE_COLUMNS, rule_rows(obj.rules))


STRATEGY: RoleStrategy[rbac.Role] = RoleStrategy()

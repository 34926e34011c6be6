"""ResourceQuota: bounds what the objects of a namespace use together."""

from collections.abc import Iterable, Sequence

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.kinds import ApiObject
from orchestra.objects.policies.quotas import kind_using
from orchestra.objects.policies.scopes import SCOPES, requirements_of
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description
from orchestra.objects.quantity import NANO
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import INVALID, REQUIRED, FieldErrors
from orchestra.pb import core

DOCS = {
    "ResourceQuota": {
        "": "Bounds what the objects of a namespace use together.",
        "spec": "The bounds, and the objects that count.",
        "status": "The bounds and their use.",
    },
    "ResourceQuotaSpec": {
        "": "The bounds, and the objects that count.",
        "hard": "The most of each resource, such as pods, requests.cpu or count/deployments.apps.",
        "scopeSelector": "Like scopes, with operators and names of classes.",
        "scopes": f"Only objects in all these scopes count: {', '.join(SCOPES)}. They cannot change.",
    },
    "ResourceQuotaStatus": {
        "": "The bounds and their use.",
        "hard": "The bounds at the last count.",
        "used": "What the namespace uses of each resource.",
    },
    "ScopeSelector": {"": "Selects objects by scopes.", "matchExpressions": "All of them have to hold."},
    "ScopedResourceSelectorRequirement": {
        "": "A condition on one scope.",
        "operator": "Exists; for classes also DoesNotExist, In and NotIn.",
        "scopeName": "The scope, as in spec.scopes.",
        "values": "Names of classes, for In and NotIn.",
    },
}
_EXAMPLES = "pods, requests.cpu, limits.memory, requests.example.com/gpu or count/deployments.apps"


class ResourceQuotaStrategy(Strategy[core.ResourceQuota]):
    """Rules of ResourceQuotas."""

    has_generation = False
    columns = ("NAME", "REQUEST", "LIMIT", "AGE")
    describes_events = "if any"
    docs = DOCS

    def prepare_update(self, new: core.ResourceQuota, old: core.ResourceQuota, now_ns: int) -> None:
        """Drops the recorded use of resources that have lost their bound, since it would become stale."""
        for name in set(new.status.used) - set(new.spec.hard):
            del new.status.used[name]

    def validate(self, errors: FieldErrors, obj: core.ResourceQuota) -> None:
        for name, quantity in sorted(obj.spec.hard.items()):
            _bound(errors, name, quantity.string)
        requirements = requirements_of(obj)
        scopes = {each.scopeName for each in requirements}
        # The requirements begin with those of spec.scopes. Kubernetes leaves their indexes out of its paths.
        for index, each in enumerate(requirements):
            if index < len(obj.spec.scopes):
                list_path = kubernetes_name_path = "spec.scopes"
                path = f"{list_path}[{index}]"
            else:
                list_path = "spec.scopeSelector.matchExpressions"
                kubernetes_name_path = f"{list_path}.scopeName"
                path = f"{list_path}[{index - len(obj.spec.scopes)}]"
            at_list = errors.with_kubernetes_path(path, list_path)
            at_name = errors.with_kubernetes_path(path, kubernetes_name_path).with_kubernetes_reason(INVALID)
            if at_name.one_of(path, each.scopeName, SCOPES, optional=False):
                _scope(at_list, path, each, sorted(obj.spec.hard))
            if f"Not{each.scopeName}" in scopes:
                at_list.invalid(path, each.scopeName, f"conflicts with the scope Not{each.scopeName}")

    def validate_update(self, errors: FieldErrors, new: core.ResourceQuota, old: core.ResourceQuota) -> None:
        if set(new.spec.scopes) != set(old.spec.scopes):
            errors.immutable("spec.scopes", list(new.spec.scopes))

    def validate_status_update(
        self, errors: FieldErrors, new: core.ResourceQuota, old: core.ResourceQuota
    ) -> None:
        for field in ("hard", "used"):
            for name, quantity in sorted(getattr(new.status, field).items()):
                errors.quantity(f"status.{field}[{name}]", quantity.string)

    def warnings(self, obj: core.ResourceQuota) -> Iterable[Violation]:
        for name in sorted(obj.spec.hard):
            # The group of a custom kind has a dot, and the kind need not be defined yet.
            may_be_custom = name.startswith("count/") and name.count(".") > 1
            if "/" in name and kind_using(name) is None and not may_be_custom:
                yield Violation(f"spec.hard[{name}]", f"bounds nothing: resources are named like {_EXAMPLES}")

    def table_row(self, obj: core.ResourceQuota, now_ns: int) -> list[str]:
        cells = [f"{name}: {used}/{hard}" for name, used, hard in _rows(obj)]
        requests = ", ".join(cell for cell in cells if not cell.startswith("limits."))
        limits = ", ".join(cell for cell in cells if cell.startswith("limits."))
        return [obj.metadata.name, requests, limits, age(obj.metadata, now_ns)]

    def describe(self, out: Description, obj: core.ResourceQuota, related: Sequence[ApiObject]) -> None:
        out.name_and_namespace(obj.metadata)
        if scopes := [" ".join((r.scopeName, r.operator, *r.values)) for r in requirements_of(obj)]:
            out.field("Scopes", ", ".join(each.removesuffix(" Exists") for each in scopes))
        out.line("Resources:")
        out.table(("Resource", "Used", "Hard"), _rows(obj))


def _rows(quota: core.ResourceQuota) -> list[tuple[str, str, str]]:
    used = {name: each.string for name, each in quota.status.used.items()}
    return [(name, used.get(name, "?"), most.string) for name, most in sorted(quota.spec.hard.items())]


def _bound(errors: FieldErrors, name: str, text: str) -> None:
    path = f"spec.hard[{name}]"
    if errors.check(path, name, names.qualified_name) and "/" not in name and kind_using(name) is None:
        errors.invalid(path, name, f"must be a resource of quotas, such as {_EXAMPLES}")
    amount = errors.quantity(path, text)
    if amount is not None and amount.nanos % NANO and not name.endswith(("cpu", "memory", "storage")):
        errors.invalid(path, text, "must be an integer")


def _scope(
    errors: FieldErrors,
    path: str,
    requirement: core.ScopedResourceSelectorRequirement,
    resources: Iterable[str],
) -> None:
    name = requirement.scopeName
    operator = requirement.operator
    scope = SCOPES[name]
    operators = ("DoesNotExist", "Exists", "In", "NotIn") if scope.has_names else ("Exists",)
    errors.with_kubernetes_reason(INVALID).one_of(f"{path}.operator", operator, operators, optional=False)
    if bool(requirement.values) != (operator in ("In", "NotIn")):
        values_errors = errors if requirement.values else errors.with_kubernetes_reason(REQUIRED)
        values_errors.invalid(
            f"{path}.values", list(requirement.values), "must be set for In and NotIn, and only then"
        )
    for resource in resources:
        is_never_used = name == "BestEffort" and resource.endswith(("cpu", "memory"))
        # A count of other objects stays 0.
        if "/" not in resource and (is_never_used or kind_using(resource) not in (scope.kind, None)):
            errors.invalid(path, name, f"the scope does not apply to {resource}")


STRATEGY = ResourceQuotaStrategy()

"""The strategy for LimitRange."""

from collections.abc import Sequence
from itertools import pairwise

from orchestra.objects.kinds import ApiObject
from orchestra.objects.names import qualified_name
from orchestra.objects.policies.amounts import parse_amounts
from orchestra.objects.printers.description import Description
from orchestra.objects.quantity import NANO, ZERO
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.times import format_time
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

DOCS = {
    "LimitRange": {
        "": "Defaults and bounds for the resources of each container, pod and claim of a namespace.",
        "spec": "The defaults and bounds.",
    },
    "LimitRangeSpec": {"": "The defaults and bounds.", "limits": "At most one item of each type."},
    "LimitRangeItem": {
        "": "The defaults and bounds of one type.",
        "default": "The limits for a container that specifies none. Default: the values in `max`.",
        "defaultRequest": "The requests for a container that specifies none. Default: the values in "
        "`default`, or else those in `min`.",
        "max": "The largest allowed limits. For a PersistentVolumeClaim, the largest allowed request.",
        "maxLimitRequestRatio": "The largest allowed ratio of a limit to its request.",
        "min": "The smallest allowed requests.",
        "type": "Container, Pod or PersistentVolumeClaim.",
    },
}
_CLAIM = "PersistentVolumeClaim"
# The fields of a LimitRangeItem that hold quantities, with their column titles in `describe`.
_FIELD_TITLES = {
    "min": "Min",
    "max": "Max",
    "defaultRequest": "Default Request",
    "default": "Default Limit",
    "maxLimitRequestRatio": "Max Limit/Request Ratio",
}


class LimitRangeStrategy(Strategy[core.LimitRange]):
    allows_create_on_update = True
    has_generation = False
    columns = ("NAME", "CREATED AT")
    describes_events = "if any"
    docs = DOCS

    def set_defaults(self, obj: core.LimitRange) -> None:
        for item in (each for each in obj.spec.limits if each.type == "Container"):
            requests = item.defaultRequest
            for target, source in ((item.default, item.max), (requests, item.default), (requests, item.min)):
                for name in set(source) - set(target):
                    target[name].CopyFrom(source[name])

    def prepare_create(self, obj: core.LimitRange, now_ns: int) -> None:
        # As in Kubernetes, a LimitRange without a name gets a unique one.
        obj.metadata.name = obj.metadata.name or obj.metadata.uid

    def validate(self, errors: FieldErrors, obj: core.LimitRange) -> None:
        types: set[str] = set()
        for index, item in enumerate(obj.spec.limits):
            path = f"spec.limits[{index}]"
            if item.type not in ("Container", _CLAIM, "Pod") and (
                "/" not in item.type or qualified_name(item.type)
            ):
                errors.invalid(
                    f"{path}.type", item.type, f"must be Container, Pod, {_CLAIM}, or have a domain"
                )
            errors.unique(f"{path}.type", item.type, seen=types)
            if _validate_quantities(errors, path, item):
                _validate_ordering(errors, path, item)

    def table_row(self, obj: core.LimitRange, now_ns: int) -> list[str]:
        return [obj.metadata.name, format_time(obj.metadata.creationTimestamp)]

    def describe(self, out: Description, obj: core.LimitRange, related: Sequence[ApiObject]) -> None:
        out.name_and_namespace(obj.metadata)
        rows = []
        for item in obj.spec.limits:
            fields = [getattr(item, field) for field in _FIELD_TITLES]
            for name in sorted(set().union(*fields)):
                cells = [amounts[name].string if name in amounts else "-" for amounts in fields]
                rows.append((item.type, name, *cells))
        out.line("Limits:")
        out.table(("Type", "Resource", *_FIELD_TITLES.values()), rows)


def _validate_quantities(errors: FieldErrors, path: str, item: core.LimitRangeItem) -> bool:
    """Checks the resources of an item. Returns whether all its quantities can be compared."""
    from orchestra.objects.validation.pod.resources import validate_resource_name

    are_comparable = True
    for field in _FIELD_TITLES:
        amounts = getattr(item, field)
        if item.type == "Pod" and amounts and field.startswith("default"):
            errors.forbidden(f"{path}.{field}", "only the type Container has defaults")
        for name, quantity in sorted(amounts.items()):
            # `validate_resource_name` accepts only the resources of containers, which exclude "storage".
            if name != "storage" or item.type in ("Container", "Pod"):
                validate_resource_name(errors, name, f"{path}.{field}[{name}]")
            if errors.quantity(f"{path}.{field}[{name}]", quantity.string) is None:
                are_comparable = False
    if item.type == _CLAIM and "storage" not in item.min and "storage" not in item.max:
        errors.required(f"{path}.max", "a minimum or a maximum of storage")
    return are_comparable


def _validate_ordering(errors: FieldErrors, path: str, item: core.LimitRangeItem) -> None:
    """Checks that min <= defaultRequest <= default <= max, and that 1 <= maxLimitRequestRatio <= max/min.

    For a resource that cannot be overcommitted, defaultRequest must also equal default.
    """
    from orchestra.objects.validation.pod.resources import may_overcommit

    fields = {
        field: parse_amounts(getattr(item, field)) for field in ("min", "defaultRequest", "default", "max")
    }
    for name in sorted(set().union(*fields.values())):
        present = [(field, amounts[name]) for field, amounts in fields.items() if name in amounts]
        for (field, amount), (next_field, bound) in pairwise(present):
            if amount > bound:
                # `set_defaults` may have copied the bound from `max`. The message then refers to `max`, which
                # is the field that the user wrote.
                bound_field = "max" if bound == fields["max"].get(name) else next_field
                detail = f"must not be above {bound_field}, {bound}"
                errors.invalid(f"{path}.{field}[{name}]", str(amount), detail)
    for name, ratio in parse_amounts(item.maxLimitRequestRatio).items():
        if ratio.nanos < NANO:
            errors.invalid(f"{path}.maxLimitRequestRatio[{name}]", str(ratio), "must be at least 1")
        elif (
            name in fields["max"]
            and ratio.nanos * fields["min"].get(name, ZERO).nanos > fields["max"][name].nanos * NANO
        ):
            why = "must not be greater than max/min"
            errors.invalid(f"{path}.maxLimitRequestRatio[{name}]", str(ratio), why)
    for name, request in fields["defaultRequest"].items():
        if not may_overcommit(name) and fields["default"].get(name, request) != request:
            why = "must be equal to default, since the resource cannot be overcommitted"
            errors.invalid(f"{path}.defaultRequest[{name}]", str(request), why)


STRATEGY = LimitRangeStrategy()

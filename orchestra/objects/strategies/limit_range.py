"""LimitRange: defaults and bounds for the resources of each container, pod and claim of a namespace."""

from collections.abc import Sequence
from itertools import pairwise

from orchestra.objects.kinds import ApiObject
from orchestra.objects.names import qualified_name
from orchestra.objects.policies.amounts import parsed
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
        "default": "The limits of a container that has none. Default: max.",
        "defaultRequest": "The requests of a container that has none. Default: default, or else min.",
        "max": "The largest limits; of a claim, the largest request.",
        "maxLimitRequestRatio": "How many times its request a limit may be.",
        "min": "The smallest requests.",
        "type": "Container, Pod or PersistentVolumeClaim.",
    },
}
_CLAIM = "PersistentVolumeClaim"
_TITLES = {
    "min": "Min",
    "max": "Max",
    "defaultRequest": "Default Request",
    "default": "Default Limit",
    "maxLimitRequestRatio": "Max Limit/Request Ratio",
}


class LimitRangeStrategy(Strategy[core.LimitRange]):
    """Rules of LimitRanges."""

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
            errors.unique(f"{path}.type", item.type, types)
            _fields(errors, path, item)
            if all(each.lenient for each in errors.violations):
                _order(errors, path, item)

    def table_row(self, obj: core.LimitRange, now_ns: int) -> list[str]:
        return [obj.metadata.name, format_time(obj.metadata.creationTimestamp)]

    def describe(self, out: Description, obj: core.LimitRange, related: Sequence[ApiObject]) -> None:
        out.name_and_namespace(obj.metadata)
        rows = []
        for item in obj.spec.limits:
            fields = [getattr(item, field) for field in _TITLES]
            for name in sorted(set().union(*fields)):
                rows.append((item.type, name, *(f[name].string if name in f else "-" for f in fields)))
        out.line("Limits:")
        out.table(("Type", "Resource", *_TITLES.values()), rows)


def _fields(errors: FieldErrors, path: str, item: core.LimitRangeItem) -> None:
    from orchestra.objects.validation.pod.resources import validate_resource_name

    for field in _TITLES:
        amounts = getattr(item, field)
        if item.type == "Pod" and amounts and field.startswith("default"):
            errors.forbidden(f"{path}.{field}", "only the type Container has defaults")
        for name, quantity in sorted(amounts.items()):
            if name != "storage" or item.type in ("Container", "Pod"):
                validate_resource_name(errors, name, f"{path}.{field}[{name}]")
            errors.quantity(f"{path}.{field}[{name}]", quantity.string)
    if item.type == _CLAIM and "storage" not in item.min and "storage" not in item.max:
        errors.required(f"{path}.max", "a minimum or a maximum of storage")


def _order(errors: FieldErrors, path: str, item: core.LimitRangeItem) -> None:
    from orchestra.objects.validation.pod.resources import may_overcommit

    fields = {field: parsed(getattr(item, field)) for field in ("min", "defaultRequest", "default", "max")}
    for name in sorted(set().union(*fields.values())):
        given = [(field, amounts[name]) for field, amounts in fields.items() if name in amounts]
        for (field, amount), (above, most) in pairwise(given):
            if amount > most:
                # A default may be a mere copy of max. The message then names max, which is what the author
                # wrote.
                named = "max" if most == fields["max"].get(name) else above
                errors.invalid(f"{path}.{field}[{name}]", str(amount), f"must not be above {named}, {most}")
    for name, ratio in parsed(item.maxLimitRequestRatio).items():
        if ratio.nanos < NANO:
            errors.invalid(f"{path}.maxLimitRequestRatio[{name}]", str(ratio), "must be at least 1")
        elif (
            name in fields["max"]
            and ratio.nanos * fields["min"].get(name, ZERO).nanos > fields["max"][name].nanos * NANO
        ):
            why = "must not be greater than max/min"
            errors.lenient.invalid(f"{path}.maxLimitRequestRatio[{name}]", str(ratio), why)
    for name, request in fields["defaultRequest"].items():
        if not may_overcommit(name) and fields["default"].get(name, request) != request:
            why = "must be equal to default, since the resource cannot be overcommitted"
            errors.lenient.invalid(f"{path}.defaultRequest[{name}]", str(request), why)


STRATEGY = LimitRangeStrategy()

"""Encodes messages as JSON values."""

from base64 import b64encode
from collections.abc import Callable
from functools import cache
from json import loads
from math import isfinite
from typing import Any, Literal, TypeAlias

from google.protobuf.message import Message

from orchestra.base import large_json
from orchestra.base.memo import RecursiveMemo
from orchestra.objects import intstr
from orchestra.objects.codec.content import content_of
from orchestra.objects.codec.json_schema import schema_to_json
from orchestra.objects.codec.schema import Field, Schema, Shape, schema_of
from orchestra.objects.quantity import canonical
from orchestra.objects.times import format_duration, format_micros, format_seconds, is_unset

# None: the value needs no conversion.
_Convert: TypeAlias = Callable[[Any], Any] | None
# Which fields the JSON has: those that are set, the required ones too, or those that Kubernetes writes.
_Form: TypeAlias = Literal["set", "required", "served"]
# The one field whose items Kubernetes writes with their apiVersion and kind.
TYPED_FIELD = "volumeClaimTemplates"
# Writes a JSON value as the API sends it.
compact = large_json.encoder(ensure_ascii=False)


class _Plan:
    """How to encode each field of one message type in one form, computed once."""

    __slots__ = ("fields", "filled", "order")

    def __init__(self) -> None:
        # By field number: (name, inline, whether its zero is left out, convert).
        self.fields: dict[int, tuple[str, bool, bool, _Convert]] = {}
        # The names of all JSON fields, in order.
        self.order: tuple[str, ...] = ()
        # (name, makes the value to write when unset)
        self.filled: tuple[tuple[str, Callable[[], Any]], ...] = ()

    def encode(self, message: Any) -> dict[str, Any]:
        out: dict[str, Any] = {}
        fields = self.fields
        for descriptor, value in message.ListFields():
            name, inline, omits_zero, convert = fields[descriptor.number]
            if omits_zero and not value:
                continue
            if convert is None:
                out[name] = value
                continue
            value = convert(value)
            if inline:
                out.update(value)
            elif value is not None:
                out[name] = value
        return self.fill(out) if self.filled else out

    def fill(self, out: dict[str, Any]) -> dict[str, Any]:
        """Adds the fields that are written although they are unset, and keeps the fields' order."""
        missing = {name: zero() for name, zero in self.filled if name not in out}
        if not missing:
            return out
        out.update(missing)
        return {name: out[name] for name in self.order if name in out}


class _CustomPlan(_Plan):
    """Encodes a CustomObject: its metadata, and beside it the fields of its content."""

    __slots__ = ()

    def encode(self, message: Any) -> dict[str, Any]:
        return {"metadata": self.fields[1][3](message.metadata), **content_of(message)}  # type: ignore[misc]


def to_json(obj: Message, *, fill_required: bool = True) -> dict[str, Any]:
    """The message as Kubernetes' JSON, without apiVersion and kind.

    fill_required: also writes unset required fields, as 0, "", [], {} or, for a time, null. Without it,
    from_json() returns an equal message.
    """
    return _plan_of(schema_of(type(obj)), "required" if fill_required else "set").encode(obj)


def served_json(obj: Message) -> dict[str, Any]:
    """to_json() with exactly the fields that Kubernetes' API server writes.

    It has `resources: {}` and `lastProbeTime: null`, and no `workingDir: ""`. Only a required list differs:
    it is [] when empty and not null, which Kubernetes' Python client would refuse.
    """
    return _plan_of(schema_of(type(obj)), "served").encode(obj)


@cache
def served_converter(field: Field) -> Callable[[Any], Any]:
    """Converts the value of a field that is set as served_json() does."""
    return _converter(field, "served") or (lambda value: value)


def served_zero(field: Field) -> Any:
    """What served_json() has for a field that is written although it is unset."""
    return _zero(field, "served")()


def value_to_json(shape: Shape, value: Any) -> Any:
    """Converts one value of a scalar field, for selectors and printers."""
    convert = _SPECIAL.get(shape)
    return value if convert is None else convert(value)


def _plan_of(schema: Schema, form: _Form) -> _Plan:
    return _plans[schema, form]


def _new_plan(key: tuple[Schema, _Form]) -> _Plan:
    return _CustomPlan() if key[0].is_custom else _Plan()


def _fill_plan(key: tuple[Schema, _Form], plan: _Plan) -> None:
    schema, form = key
    served = form == "served"
    for number, field in schema.direct.items():
        omits_zero = served and field.plain and not field.written
        plan.fields[number] = (field.name, field.inline, omits_zero, _converter(field, form))
    plan.order = tuple(schema.by_name)
    plan.filled = tuple(
        (field.name, _zero(field, form))
        for field in schema
        if (field.written if served else form == "required" and field.required)
    )


_plans = RecursiveMemo(_new_plan, _fill_plan)


def _converter(field: Field, form: _Form) -> _Convert:
    single = _single(field, form)
    if field.mapping:
        # Sorted: protobuf's own order of maps differs from process to process.
        if single is None:
            return lambda values: {key: values[key] for key in sorted(values)}
        return lambda values: {key: single(values[key]) for key in sorted(values)}
    if field.many:
        return list if single is None else lambda values: [single(value) for value in values]
    return single


def _single(field: Field, form: _Form) -> _Convert:
    if field.schema is not None:
        encode = _plan_of(field.schema, form).encode
        if form == "served" and field.name == TYPED_FIELD:
            return lambda claim: {"apiVersion": "v1", "kind": "PersistentVolumeClaim", **encode(claim)}
        return encode
    if field.enum is not None:
        names = {value.number: value.name for value in field.enum.values}
        return lambda value: names.get(value, value)
    return _SPECIAL.get(field.shape)


def _zero(field: Field, form: _Form) -> Callable[[], Any]:
    if not field.plain and not field.required:
        return _nothing
    if field.mapping:
        return dict
    if field.many:
        return list
    if field.schema is not None:
        empty = field.schema.message_type()
        plan = _plan_of(field.schema, form)
        return lambda: plan.encode(empty)
    return _ZEROS[field.shape]


def _time(value: Any) -> str | None:
    return None if is_unset(value) else format_seconds(value.seconds)


def _micro_time(value: Any) -> str | None:
    return None if is_unset(value) else format_micros(value.seconds, value.nanos)


def _quantity(value: Any) -> str:
    try:
        return canonical(value.string) if value.string else "0"
    except ValueError:
        # Encoded unchanged; validation refuses it.
        return str(value.string)


def _raw(value: Any) -> Any:
    # FieldsV1 and RawExtension have one field, which holds the JSON.
    encoded = getattr(value, value.DESCRIPTOR.fields[0].name)
    try:
        return loads(encoded, parse_constant=_finite, parse_float=_finite) if encoded else None
    except (ValueError, RecursionError):
        return {}


def _finite(text: str) -> float:
    if not isfinite(number := float(text)):
        raise ValueError(f"JSON has no number {text}")
    return number


def _bytes(value: Any) -> str:
    return b64encode(value).decode("ascii")


_SPECIAL: dict[Shape, Callable[[Any], Any]] = {
    Shape.TIME: _time,
    Shape.MICRO_TIME: _micro_time,
    Shape.QUANTITY: _quantity,
    Shape.INT_OR_STRING: intstr.value_of,
    Shape.DURATION: lambda value: format_duration(value.duration),
    Shape.STRINGS: lambda value: list(value.items),
    Shape.RAW: _raw,
    Shape.JSON_SCHEMA: schema_to_json,
    Shape.BYTES: _bytes,
}


def _nothing() -> None:
    return None


_ZEROS: dict[Shape, Callable[[], Any]] = {
    Shape.STRING: str,
    Shape.BYTES: str,
    Shape.ENUM: str,
    Shape.INT32: int,
    Shape.INT64: int,
    Shape.BOOL: bool,
    Shape.TIME: _nothing,
    Shape.MICRO_TIME: _nothing,
    Shape.QUANTITY: lambda: "0",
    Shape.INT_OR_STRING: int,
    Shape.DURATION: lambda: "0s",
    Shape.STRINGS: list,
    Shape.RAW: _nothing,
}

"""Encodes protobuf messages as Kubernetes' JSON values (dictionaries, lists and scalars).

`served_json` gives what the REST API serves, and `to_json` a shorter form for the command line and for
patches. Encoders are cached.
"""

from base64 import b64encode
from collections.abc import Callable
from functools import cache
from json import JSONDecoder
from math import isfinite
from typing import Any, Literal, TypeAlias

from google.protobuf.message import Message

from orchestra.base.memo import RecursiveMemo
from orchestra.objects import intstr
from orchestra.objects.codec.content import content_of
from orchestra.objects.codec.json_schema import schema_to_json
from orchestra.objects.codec.parts import cached_part, embedded_text, joined_text
from orchestra.objects.codec.schema import Field, Schema, Shape, schema_of
from orchestra.objects.quantity import canonical
from orchestra.objects.times import format_duration, format_micros, format_seconds, is_unset
from orchestra.pb import meta

# Converts a field's protobuf value to JSON. None means that the value needs no conversion.
_Convert: TypeAlias = Callable[[Any], Any] | None
# Which fields the JSON has:
# - "set": the fields that are set in the message.
# - "required": those, and also the unset fields that Kubernetes' OpenAPI schema requires.
# - "served": exactly the fields that kube-apiserver would write.
# - "text": the same, but most nested messages are cached `parts`.
_Mode: TypeAlias = Literal["set", "required", "served", "text"]
_SERVED_MODES = ("served", "text")
# A StatefulSet's field. Unlike other nested objects, Kubernetes writes its items with apiVersion and kind.
_FIELD_WITH_TYPE_META = "volumeClaimTemplates"
# The fields whose text is not cached, since it differs between the pods of a workload. Metadata may also have
# a Secret's last applied manifest.
_UNSHARED_FIELDS = frozenset(("metadata", "spec", "status", "containerStatuses"))


class _Encoder:
    """Encodes the messages of one type in one mode."""

    __slots__ = ("fields", "order", "unset_values")

    def __init__(self) -> None:
        # By field descriptor: the JSON name, whether the sub-message's fields are inlined into this object,
        # whether a zero value is left out, and the conversion.
        self.fields: dict[Any, tuple[str, bool, bool, _Convert]] = {}
        # The names of all JSON fields, in order.
        self.order: tuple[str, ...] = ()
        # The fields that are written even when unset: each name, with a function that returns the value.
        self.unset_values: tuple[tuple[str, Callable[[], Any]], ...] = ()

    def encode(self, message: Any) -> dict[str, Any]:
        out: dict[str, Any] = {}
        fields = self.fields
        for descriptor, value in message.ListFields():
            name, inline, omits_zero, convert = fields[descriptor]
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
        return self.add_unset_fields(out) if self.unset_values else out

    def add_unset_fields(self, out: dict[str, Any]) -> dict[str, Any]:
        """Adds the fields that are written although they are unset, and keeps the fields' order."""
        missing = {name: zero() for name, zero in self.unset_values if name not in out}
        if not missing:
            return out
        out.update(missing)
        return {name: out[name] for name in self.order if name in out}


class _CustomObjectEncoder(_Encoder):
    """Encodes a CustomObject, the one message type for all custom resources."""

    __slots__ = ()

    def encode(self, message: Any) -> dict[str, Any]:
        _, _, _, convert_metadata = self.fields[message.DESCRIPTOR.fields_by_name["metadata"]]
        return {"metadata": convert_metadata(message.metadata), **content_of(message)}  # type: ignore[misc]


def to_json(obj: Message, *, fill_required: bool = True) -> dict[str, Any]:
    """Returns the message as Kubernetes' JSON, without apiVersion and kind.

    fill_required: also writes unset required fields, as 0, "", [], {} or, for a time, null. If it is False,
    decoding the result returns an equal message.
    """
    return _encoder_of(schema_of(type(obj)), "required" if fill_required else "set").encode(obj)


def served_json(obj: Message) -> dict[str, Any]:
    """Like to_json(), but with exactly the fields that Kubernetes' API server writes.

    For example, the result has `resources: {}` and `lastProbeTime: null`, and no `workingDir: ""`. It differs
    from Kubernetes in one way: an empty required list is [] and not null, because Kubernetes' Python client
    would reject null.
    """
    return _encoder_of(schema_of(type(obj)), "served").encode(obj)


def served_text(message_type: type[Message], encoded: bytes) -> bytes:
    """Returns served_json() of an encoded message, as compact JSON on one line. Raises: DecodeError."""
    obj: Any = message_type.FromString(encoded)
    schema = schema_of(message_type)
    if schema.is_custom:
        # The content is such a text already, of all fields but apiVersion, kind and metadata.
        rest = b"," + obj.content[1:] if obj.content else b"}"
        return b'{"metadata":%b%b' % (served_text(meta.ObjectMeta, obj.metadata.SerializeToString()), rest)
    return joined_text(_encoder_of(schema, "text").encode(obj))


@cache
def served_converter(field: Field) -> Callable[[Any], Any]:
    """Returns the function with which served_json() converts the value of this field."""
    return _converter(field, "served") or (lambda value: value)


def served_zero(field: Field) -> Any:
    """Returns the value that served_json() writes for this field when it is unset."""
    return _zero_factory(field, "served")()


def value_to_json(shape: Shape, value: Any) -> Any:
    """Converts one value of a scalar field to JSON, for example a time to its RFC 3339 text."""
    convert = _CONVERTERS.get(shape)
    return value if convert is None else convert(value)


def _encoder_of(schema: Schema, mode: _Mode) -> _Encoder:
    return _encoders[schema, mode]


def _new_encoder(key: tuple[Schema, _Mode]) -> _Encoder:
    return _CustomObjectEncoder() if key[0].is_custom else _Encoder()


def _initialize_encoder(key: tuple[Schema, _Mode], encoder: _Encoder) -> None:
    schema, mode = key
    served = mode in _SERVED_MODES
    for number, field in schema.direct.items():
        # Kubernetes leaves out 0, "" and false (`omitempty`), with two exceptions: fields that are pointers
        # in its Go structs, and fields that it writes even when they are unset (`always_written`).
        is_go_pointer = not field.plain
        omits_zero = served and not is_go_pointer and not field.always_written
        descriptor = schema.message_type.DESCRIPTOR.fields_by_number[number]
        encoder.fields[descriptor] = (field.name, field.inline, omits_zero, _converter(field, mode))
    encoder.order = tuple(schema.by_name)
    encoder.unset_values = tuple(
        (field.name, _zero_factory(field, mode))
        for field in schema
        if (field.always_written if served else mode == "required" and field.required)
    )


# The encoder is in the cache before `_initialize_encoder` runs, so that the encoder of a recursive message
# type can refer to itself.
_encoders = RecursiveMemo(_new_encoder, _initialize_encoder)


def _converter(field: Field, mode: _Mode) -> _Convert:
    single = _item_converter(field, mode)
    if field.is_map:
        # Sorted: protobuf's own order of maps differs from process to process.
        if single is None:
            return lambda values: {key: values[key] for key in sorted(values)}
        return lambda values: {key: single(values[key]) for key in sorted(values)}
    if field.is_list:
        return list if single is None else lambda values: [single(value) for value in values]
    return single


def _item_converter(field: Field, mode: _Mode) -> _Convert:
    """Returns the conversion of one value: of the field itself, or of an item of its list or map."""
    if field.schema is not None:
        encode = _encoder_of(field.schema, mode).encode
        if mode in _SERVED_MODES and field.name == _FIELD_WITH_TYPE_META:
            return lambda claim: {"apiVersion": "v1", "kind": "PersistentVolumeClaim", **encode(claim)}
        if mode == "text" and not field.inline and field.name not in _UNSHARED_FIELDS:
            return cached_part(lambda message: joined_text(encode(message)))
        return encode
    if field.enum is not None:
        names = {value.number: value.name for value in field.enum.values}
        return lambda value: names.get(value, value)
    if mode == "text" and field.shape in (Shape.RAW, Shape.JSON_SCHEMA):
        convert = _CONVERTERS[field.shape]
        return cached_part(lambda message: embedded_text(convert(message)))
    return _CONVERTERS.get(field.shape)


def _zero_factory(field: Field, mode: _Mode) -> Callable[[], Any]:
    """Returns a function that creates the JSON value of an unset field."""
    is_go_pointer = not field.plain
    if is_go_pointer and not field.required:
        return _nothing
    if field.is_map:
        return dict
    if field.is_list:
        return list
    if field.schema is not None:
        empty = field.schema.message_type()
        encoder = _encoder_of(field.schema, mode)
        return lambda: encoder.encode(empty)
    return _ZERO_FACTORIES[field.shape]


def _time(value: Any) -> str | None:
    return None if is_unset(value) else format_seconds(value.seconds)


def _micro_time(value: Any) -> str | None:
    return None if is_unset(value) else format_micros(value.seconds, value.nanos)


def _quantity(value: Any) -> str:
    try:
        return canonical(value.string) if value.string else "0"
    except ValueError:
        # A malformed quantity is written unchanged. Validation rejects it.
        return str(value.string)


def _raw(value: Any) -> Any:
    """Parses the JSON in the only field of a FieldsV1 or RawExtension. Invalid JSON gives {}."""
    encoded = getattr(value, value.DESCRIPTOR.fields[0].name)
    try:
        return _RAW_DECODER.decode(encoded.decode()) if encoded else None
    except (ValueError, RecursionError):
        return {}


def _finite(text: str) -> float:
    number = float(text)
    if not isfinite(number):
        raise ValueError(f"JSON has no number {text}")
    return number


_RAW_DECODER = JSONDecoder(parse_constant=_finite, parse_float=_finite)


def _bytes(value: Any) -> str:
    return b64encode(value).decode("ascii")


_CONVERTERS: dict[Shape, Callable[[Any], Any]] = {
    Shape.TIME: _time,
    Shape.MICRO_TIME: _micro_time,
    Shape.QUANTITY: _quantity,
    Shape.INT_OR_STRING: intstr.value_of,
    Shape.DURATION: lambda value: format_duration(value.duration),
    # A message that only wraps a list of strings.
    Shape.STRINGS: lambda value: list(value.items),
    Shape.RAW: _raw,
    Shape.JSON_SCHEMA: schema_to_json,
    Shape.BYTES: _bytes,
}


def _nothing() -> None:
    return None


_ZERO_FACTORIES: dict[Shape, Callable[[], Any]] = {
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

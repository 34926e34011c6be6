"""Treats a zero value and an unset field as equal wherever Kubernetes does.

All fields of our protobuf messages distinguish unset from zero. Kubernetes' Go structs do so only for pointer
fields. A field is "plain" if it is no pointer in Go. Go clients send `workingDir: ""` and `resources: {}`
even if the object lacked them, and to Kubernetes these mean the same as no value. So one object has many
equivalent representations.

- `clear_zeros` removes such zero values from a patch's result and the body of a REST request. Other writes
  skip that step, so a stored object may have any representation.
- `keep_representation` keeps a mere change of representation from looking like an update. If the stored
  object has `workingDir: ""` and the new one omits that field, `keep_representation` adds `workingDir: ""` to
  the new one.
- `same` compares messages regardless of their representations.
"""

from collections.abc import Callable
from functools import cache
from typing import Any, TypeAlias

from google.protobuf.message import Message

from orchestra.base.errors import BadRequest
from orchestra.objects import intstr
from orchestra.objects.codec.encode import value_to_json
from orchestra.objects.codec.schema import Field, Schema, Shape, schema_of
from orchestra.objects.quantity import canonical
from orchestra.objects.times import is_unset

# Normalizes a value in place, and returns whether it is the zero value of its type.
_Normalize: TypeAlias = Callable[[Any], bool]

_TIMES = (Shape.TIME, Shape.MICRO_TIME)


def clear_zeros(message: Message) -> None:
    """Normalizes a message in place, so that it has only what Kubernetes would see in it.

    It clears the zero values of plain fields and all unknown fields, makes quantities canonical, and
    truncates times to the second or the microsecond. Raises: BadRequest for an invalid quantity.
    """
    message.DiscardUnknownFields()
    _clear(schema_of(type(message)), message)


def _clear(schema: Schema, message: Any) -> bool:
    """Normalizes a message in place. Returns whether it is empty afterwards."""
    rules = _field_rules(schema)
    is_empty = True
    for descriptor, value in message.ListFields():
        name, clears, normalize = rules[descriptor.number]
        is_zero = not value if normalize is None else normalize(value)
        if is_zero and clears:
            message.ClearField(name)
        else:
            is_empty = False
    return is_empty


@cache
def _field_rules(schema: Schema) -> dict[int, tuple[str, bool, _Normalize | None]]:
    """Returns by field number: the name, whether a zero is cleared, and the normalizer (None for scalars)."""
    return {
        number: (field.name, _is_zero_cleared(field), _normalizer(field))
        for number, field in schema.direct.items()
    }


def _is_zero_cleared(field: Field) -> bool:
    # A required quantity of 0 stays: once cleared it would read as "", which is no valid quantity.
    if field.shape is Shape.QUANTITY and field.required:
        return False
    # Go writes a zero time as null in JSON. So it equals an unset time even if the field is not plain.
    return field.plain or (field.shape in _TIMES and not field.is_list and not field.is_map)


def _normalizer(field: Field) -> _Normalize | None:
    inner = field.schema
    normalize = _NORMALIZERS.get(field.shape) if inner is None else lambda value: _clear(inner, value)
    if normalize is None or not (field.is_list or field.is_map):
        return normalize

    def normalize_items(values: Any) -> bool:
        for value in values.values() if field.is_map else values:
            normalize(value)
        # A list or a map that has items is never a zero value, and `ListFields` omits empty ones.
        return False

    return normalize_items


def _normalize_time(time: Any) -> bool:
    if is_unset(time):
        return True
    # The assignment marks the field as present, even if it is 0.
    time.seconds = time.seconds
    time.ClearField("nanos")
    return False


def _normalize_micro_time(time: Any) -> bool:
    if is_unset(time):
        return True
    # The assignment marks the field as present, even if it is 0.
    time.seconds = time.seconds
    time.nanos = min(max(time.nanos, 0), 999_999_999) // 1000 * 1000
    return False


def _normalize_quantity(amount: Any) -> bool:
    try:
        amount.string = text = canonical(amount.string) if amount.HasField("string") else "0"
    except ValueError as problem:
        raise BadRequest(str(problem)) from None
    return text == "0"


def _normalize_int_or_string(either: Any) -> bool:
    value = intstr.value_of(either)
    either.CopyFrom(intstr.of(value))
    return value == 0


_NORMALIZERS: dict[Shape, _Normalize] = {
    Shape.TIME: _normalize_time,
    Shape.MICRO_TIME: _normalize_micro_time,
    Shape.QUANTITY: _normalize_quantity,
    Shape.INT_OR_STRING: _normalize_int_or_string,
    Shape.DURATION: lambda length: not length.duration,
    Shape.RAW: lambda raw: not any(value for _, value in raw.ListFields()),
}


def same(one: Message, other: Message) -> bool:
    """Whether Kubernetes would find two messages of one type equal, whatever their representations."""
    return one == other or _same(schema_of(type(one)), one, other)


def _same(schema: Schema, one: Any, other: Any) -> bool:
    for field in _fields_in(schema, one, other):
        left = getattr(one, field.name)
        right = getattr(other, field.name)
        if field.is_map:
            if left != right and (
                set(left) != set(right) or not all(_same_value(field, left[key], right[key]) for key in left)
            ):
                return False
        elif field.is_list:
            if len(left) != len(right) or not all(
                _same_value(field, *pair) for pair in zip(left, right, strict=True)
            ):
                return False
        elif not _is_comparable_by_value(field, one, other) or not _same_value(field, left, right):
            return False
    return True


def _fields_in(schema: Schema, one: Any, other: Any) -> list[Field]:
    """Returns the fields that are set in at least one of the messages."""
    numbers = {descriptor.number for descriptor, _ in (*one.ListFields(), *other.ListFields())}
    return [schema.direct[number] for number in sorted(numbers)]


def _is_comparable_by_value(field: Field, one: Any, other: Any) -> bool:
    """Returns False if unset and zero mean different things for the field, and only one message sets it."""
    return field.plain or field.shape in _TIMES or one.HasField(field.name) == other.HasField(field.name)


def _same_value(field: Field, left: Any, right: Any) -> bool:
    if left == right:
        return True
    if field.schema is not None:
        return _same(field.schema, left, right)
    return bool(value_to_json(field.shape, left) == value_to_json(field.shape, right))


def keep_representation(new: Message, old: Message) -> None:
    """Gives `new`, in place, the representation of `old` wherever both mean the same.

    Afterwards, each part of `new` that is the `same` as in `old` is also equal to it by `==`.
    """
    if new != old:
        _keep_message_representation(schema_of(type(new)), new, old)


def _keep_message_representation(schema: Schema, new: Any, old: Any) -> None:
    for field in _fields_in(schema, new, old):
        name = field.name
        new_value = getattr(new, name)
        old_value = getattr(old, name)
        if field.is_map or field.is_list:
            if new_value == old_value or (field.schema is None and field.shape not in _NORMALIZERS):
                continue
            for left, right in _pairs(field, new_value, old_value):
                _keep_value_representation(field, left, right)
        elif not _is_comparable_by_value(field, new, old):
            continue
        elif not old.HasField(name):
            if _same_value(field, new_value, old_value):
                new.ClearField(name)
        elif not isinstance(new_value, Message):
            if new_value == old_value:
                setattr(new, name, old_value)
        elif _keep_value_representation(field, new_value, old_value):
            new_value.SetInParent()


def _pairs(field: Field, new_value: Any, old_value: Any) -> list[tuple[Any, Any]]:
    """Pairs the corresponding items of two lists or maps: by key, by position, or by merge key."""
    if field.is_map:
        return [(new_value[key], old_value[key]) for key in new_value if key in old_value]
    if not field.merge_key or len(new_value) == len(old_value) or field.schema is None:
        return list(zip(new_value, old_value, strict=False))
    key = field.schema.by_name[field.merge_key]
    by_key = {getattr(key.holder(item), key.name): item for item in old_value}
    found = ((item, by_key.get(getattr(key.holder(item), key.name))) for item in new_value)
    return [(item, other) for item, other in found if other is not None]


def _keep_value_representation(field: Field, new_value: Any, old_value: Any) -> bool:
    """Applies keep_representation() to a message value. Returns whether both values are equal now."""
    if new_value == old_value:
        return True
    if field.schema is not None:
        _keep_message_representation(field.schema, new_value, old_value)
    elif _same_value(field, new_value, old_value):
        new_value.CopyFrom(old_value)
    return bool(new_value == old_value)

"""Reconciles our messages, whose fields all have presence, with Go's structs, whose plain fields have none.

Go's clients send `workingDir: ""` and `resources: {}` whatever they have read, and to Kubernetes these mean
the same as no value. So one object has many forms. `clear_zeros` gives a request's body the shortest one. The
store may hold any, because gRPC keeps what it is sent: so an update takes the stored form of all that it does
not change (`keep_form`), and everything after that compares with `==`.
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

# Shortens a value in place, and returns whether it is its type's zero.
_Shorten: TypeAlias = Callable[[Any], bool]

_TIMES = (Shape.TIME, Shape.MICRO_TIME)


def clear_zeros(message: Message) -> None:
    """Makes a message, in place, what Kubernetes understands by it.

    That clears the zeros of plain fields and all unknown fields, makes quantities canonical, and cuts times
    to the second or the microsecond. Raises: BadRequest for an invalid quantity.
    """
    message.DiscardUnknownFields()
    _clear(schema_of(type(message)), message)


def _clear(schema: Schema, message: Any) -> bool:
    steps = _steps(schema)
    is_empty = True
    for descriptor, value in message.ListFields():
        name, clears, shorten = steps[descriptor.number]
        if (not value if shorten is None else shorten(value)) and clears:
            message.ClearField(name)
        else:
            is_empty = False
    return is_empty


@cache
def _steps(schema: Schema) -> dict[int, tuple[str, bool, _Shorten | None]]:
    """By number: a field's name, whether its zero is cleared, and what shortens it unless it is a scalar."""
    return {
        number: (field.name, _clears(field), _shortener(field)) for number, field in schema.direct.items()
    }


def _clears(field: Field) -> bool:
    # A required amount of 0 stays, for the code that parses it.
    if field.shape is Shape.QUANTITY and field.required:
        return False
    # JSON has null for Go's zero time, whether or not a pointer leads to it.
    return field.plain or (field.shape in _TIMES and not field.many and not field.mapping)


def _shortener(field: Field) -> _Shorten | None:
    inner = field.schema
    one = _SHORTENERS.get(field.shape) if inner is None else lambda value: _clear(inner, value)
    if one is None or not (field.many or field.mapping):
        return one

    def each(values: Any) -> bool:
        for value in values.values() if field.mapping else values:
            one(value)
        return False

    return each


def _time(time: Any) -> bool:
    if is_unset(time):
        return True
    time.seconds = time.seconds
    time.ClearField("nanos")
    return False


def _micro_time(time: Any) -> bool:
    if is_unset(time):
        return True
    time.seconds = time.seconds
    time.nanos = min(max(time.nanos, 0), 999_999_999) // 1000 * 1000
    return False


def _quantity(amount: Any) -> bool:
    try:
        amount.string = text = canonical(amount.string) if amount.HasField("string") else "0"
    except ValueError as problem:
        raise BadRequest(str(problem)) from None
    return text == "0"


def _int_or_string(either: Any) -> bool:
    value = intstr.value_of(either)
    either.CopyFrom(intstr.of(value))
    return value == 0


_SHORTENERS: dict[Shape, _Shorten] = {
    Shape.TIME: _time,
    Shape.MICRO_TIME: _micro_time,
    Shape.QUANTITY: _quantity,
    Shape.INT_OR_STRING: _int_or_string,
    Shape.DURATION: lambda length: not length.duration,
    Shape.RAW: lambda raw: not any(value for _, value in raw.ListFields()),
}


def same(one: Message, other: Message) -> bool:
    """Whether Kubernetes would find two messages of one type equal, whatever their forms."""
    return one == other or _same(schema_of(type(one)), one, other)


def _same(schema: Schema, one: Any, other: Any) -> bool:
    for field in _fields_in(schema, one, other):
        left = getattr(one, field.name)
        right = getattr(other, field.name)
        if field.mapping:
            if left != right and (
                set(left) != set(right) or not all(_same_value(field, left[key], right[key]) for key in left)
            ):
                return False
        elif field.many:
            if len(left) != len(right) or not all(
                _same_value(field, *pair) for pair in zip(left, right, strict=True)
            ):
                return False
        elif not _comparable(field, one, other) or not _same_value(field, left, right):
            return False
    return True


def _fields_in(schema: Schema, one: Any, other: Any) -> list[Field]:
    numbers = {descriptor.number for descriptor, _ in (*one.ListFields(), *other.ListFields())}
    return [schema.direct[number] for number in sorted(numbers)]


def _comparable(field: Field, one: Any, other: Any) -> bool:
    """Whether the field's value alone decides, and not that one message has it and the other does not."""
    return field.plain or field.shape in _TIMES or one.HasField(field.name) == other.HasField(field.name)


def _same_value(field: Field, left: Any, right: Any) -> bool:
    if left == right:
        return True
    if field.schema is not None:
        return _same(field.schema, left, right)
    return bool(value_to_json(field.shape, left) == value_to_json(field.shape, right))


def keep_form(new: Message, old: Message) -> None:
    """Gives `new`, in place, the form of `old` wherever both mean the same. Its meaning does not change.

    Afterwards a part of `new` is equal to that of `old` by `==` if it is by `same`.
    """
    if new != old:
        _keep(schema_of(type(new)), new, old)


def _keep(schema: Schema, new: Any, old: Any) -> None:
    for field in _fields_in(schema, new, old):
        name = field.name
        ours = getattr(new, name)
        theirs = getattr(old, name)
        if field.mapping or field.many:
            if ours == theirs or (field.schema is None and field.shape not in _SHORTENERS):
                continue
            for left, right in _pairs(field, ours, theirs):
                _keep_value(field, left, right)
        elif not _comparable(field, new, old):
            continue
        elif not old.HasField(name):
            if _same_value(field, ours, theirs):
                new.ClearField(name)
        elif not isinstance(ours, Message):
            if ours == theirs:
                setattr(new, name, theirs)
        elif _keep_value(field, ours, theirs):
            ours.SetInParent()


def _pairs(field: Field, ours: Any, theirs: Any) -> list[tuple[Any, Any]]:
    """The items of two lists or maps that stand for each other."""
    if field.mapping:
        return [(ours[key], theirs[key]) for key in ours if key in theirs]
    if not field.merge_key or len(ours) == len(theirs) or field.schema is None:
        return list(zip(ours, theirs, strict=False))
    key = field.schema.by_name[field.merge_key]
    by_key = {getattr(key.holder(item), key.name): item for item in theirs}
    found = ((item, by_key.get(getattr(key.holder(item), key.name))) for item in ours)
    return [(item, other) for item, other in found if other is not None]


def _keep_value(field: Field, ours: Any, theirs: Any) -> bool:
    """Does keep_form() for a value that is a message. Returns whether both are equal now."""
    if ours == theirs:
        return True
    if field.schema is not None:
        _keep(field.schema, ours, theirs)
    elif _same_value(field, ours, theirs):
        ours.CopyFrom(theirs)
    return bool(ours == theirs)

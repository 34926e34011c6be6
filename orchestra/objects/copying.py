"""Copies protobuf messages and single fields, for code that must not change a shared or cached object."""

from typing import TypeVar

from google.protobuf.message import Message

MessageT = TypeVar("MessageT", bound=Message)


def copy_of(obj: MessageT) -> MessageT:
    """Returns a deep copy of the message."""
    copy = type(obj)()
    copy.CopyFrom(obj)
    return copy


def copy_field(field: str, target: MessageT, source: MessageT) -> None:
    """Copies a singular field from `source` to `target`. Clears it in `target` if `source` lacks it."""
    if not source.HasField(field):
        target.ClearField(field)
    elif source.DESCRIPTOR.fields_by_name[field].message_type is not None:
        getattr(target, field).CopyFrom(getattr(source, field))
    else:
        setattr(target, field, getattr(source, field))

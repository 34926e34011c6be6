"""Copies objects and their fields, for code that may not change the object that it is given."""

from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from google.protobuf.message import Message

MessageT = TypeVar("MessageT", bound="Message")


def copy_of(obj: MessageT) -> MessageT:
    """A copy that shares nothing with `obj`."""
    copy = type(obj)()
    copy.CopyFrom(obj)
    return copy


def copy_field(field: str, target: MessageT, source: MessageT) -> None:
    """Makes `target.field` what it is in `source`, and absent if it is absent there."""
    if not source.HasField(field):
        target.ClearField(field)
    elif source.DESCRIPTOR.fields_by_name[field].message_type is not None:
        getattr(target, field).CopyFrom(getattr(source, field))
    else:
        setattr(target, field, getattr(source, field))

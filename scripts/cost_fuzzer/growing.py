"""Makes objects of every built-in kind for the cost fuzzer, by growing fields that their descriptors name.

A growth point is written `Pod:spec.containers.env`. It names a list, a map or a string.
"""

from collections.abc import Iterator
from functools import cache
from typing import Any, Final

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from orchestra.objects import kinds
from orchestra.objects.codec import decode
from orchestra.objects.kinds import Kind
from scripts.cost_fuzzer.items import MESSAGES, TEXTS
from tests.unit.store.samples import NAMED_BY_SPEC, sample

_DEPTH_MAX: Final = 8
# A grown string has this many characters for each item that a list would have.
_CHARACTERS_PER_ITEM: Final = 50
_WEBHOOK_KINDS: Final = (kinds.MUTATING_WEBHOOK_CONFIGURATION, kinds.VALIDATING_WEBHOOK_CONFIGURATION)


@cache
def growth_points(kind: Kind) -> list[str]:
    """The paths of all lists, maps and strings of a kind."""
    return [f"{kind.kind}:{'.'.join(path)}" for path in _paths(kind.message.DESCRIPTOR, ())]


def _paths(message: Descriptor, path: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    for field in message.fields:
        here = (*path, field.name)
        if field.is_repeated or field.type == FieldDescriptor.TYPE_STRING:
            yield here
        inner = field.message_type
        # A schema holds schemas. `extensions.py` nests those.
        is_recursive = inner is not None and message.name == "JSONSchemaProps"
        if inner is not None and not _is_map(field) and not is_recursive and len(here) < _DEPTH_MAX:
            yield from _paths(inner, here)


def _is_map(field: FieldDescriptor) -> bool:
    return field.message_type is not None and field.message_type.GetOptions().map_entry


def field_at(point: str) -> FieldDescriptor:
    """The field that a growth point names."""
    kind, _, path = point.partition(":")
    message = kinds.BY_NAME[kind].message.DESCRIPTOR
    for name in path.split("."):
        field: FieldDescriptor = message.fields_by_name[name]
        message = field.message_type
    return field


def base_object(kind: Kind, name: str) -> Any:
    """A small valid object. Those that select pods select the ones of the fuzzer's own workload."""
    if kind in NAMED_BY_SPEC:
        name = f"{name}.example.com"
    obj = sample(kind, name)
    if kind in _WEBHOOK_KINDS:
        del obj.webhooks[:]
    if kind is kinds.API_SERVICE and obj.spec.HasField("service"):
        obj.spec.service.name = "absent"
    return obj


def grow(obj: Any, point: str, count: int, *, is_empty: bool) -> None:
    """Adds `count` items at a growth point. is_empty: they have no fields, and so are short and invalid."""
    *parents, name = point.partition(":")[2].split(".")
    holder = obj
    for parent in parents:
        field, holder = holder.DESCRIPTOR.fields_by_name[parent], getattr(holder, parent)
        if field.is_repeated:
            if not holder:
                holder.append(_message(field.message_type, 0))
            holder = holder[0]
    field = holder.DESCRIPTOR.fields_by_name[name]
    values = getattr(holder, name)
    if not field.is_repeated:
        setattr(holder, name, "a" * count * _CHARACTERS_PER_ITEM)
    elif _is_map(field):
        _grow_map(values, field.message_type.fields_by_name["value"], count)
    elif field.message_type is None:
        values.extend(_scalar(field, 0 if is_empty else number) for number in range(count))
    elif is_empty:
        # Adding a million items one by one would take seconds.
        one = type(holder)()
        getattr(one, name).add()
        holder.MergeFromString(one.SerializeToString() * count)
    else:
        values.extend(_message(field.message_type, number) for number in range(len(values), count))


def _grow_map(entries: Any, value: FieldDescriptor, count: int) -> None:
    for number in range(count):
        if value.message_type is None:
            entries[f"k{number}"] = _scalar(value, 0)
        elif value.message_type.name == "Quantity":
            entries[f"example.com/r{number}"].string = "1"
        else:
            entries[f"k{number}"].CopyFrom(_message(value.message_type, number))


def _scalar(field: FieldDescriptor, number: int) -> str | bytes | int:
    if field.type == FieldDescriptor.TYPE_STRING:
        return TEXTS[field.name](number) if field.name in TEXTS else f"v{number}"
    return b"v" if field.type == FieldDescriptor.TYPE_BYTES else number


def _message(descriptor: Descriptor, number: int) -> Message:
    if descriptor.name.startswith("JSONSchemaProps"):
        # The codec reads these only as a part of a definition.
        return GetMessageClass(descriptor)()
    fields = MESSAGES[descriptor.name](number) if descriptor.name in MESSAGES else {"name": f"n{number}"}
    made: Message = decode(GetMessageClass(descriptor), fields, strict=False).message
    return made

"""Outlines: the small part of a large object that the controllers' caches keep."""

from collections.abc import Callable
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from google.protobuf.message import DecodeError, Message

from orchestra.objects.codec.excerpts import Path, excerpter
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, Kind, ObjectT, kind_of
from orchestra.objects.ownership.last_applied import LAST_APPLIED

if TYPE_CHECKING:
    from orchestra.pb import apiextensions, custom

# The schemas of a larger definition take tens of milliseconds to decode.
_LARGE_BYTES: Final = 64 << 10


def outline_of(kind: Kind) -> Callable[[Any], Any] | None:
    """The function that makes the outlines of a kind. None if its objects are kept whole."""
    if kind is CUSTOM_RESOURCE_DEFINITION:
        return _without_schemas
    return None if kind.is_built_in else _metadata_only


def cut_for_outline(kind: Kind, encoded: bytes) -> bytes:
    """Removes the schemas of a large encoded definition, which its outline lacks. Others stay whole."""
    if kind is not CUSTOM_RESOURCE_DEFINITION or len(encoded) <= _LARGE_BYTES:
        return encoded
    try:
        return _schema_cutter()(encoded)
    except DecodeError:
        # Decoding the whole object reports the damage.
        return encoded


@cache
def _schema_cutter() -> Callable[[bytes], bytes]:
    paths: list[Path] = []
    message: Any = CUSTOM_RESOURCE_DEFINITION.message
    holder = message.DESCRIPTOR
    parents: Path = ()
    for name in ("spec", "versions", "schema"):
        paths += [(*parents, field.name) for field in holder.fields if field.name != name]
        holder = holder.fields_by_name[name].message_type
        parents += (name,)
    return excerpter(message, frozenset(paths))


def _metadata_only(obj: "custom.CustomObject") -> "custom.CustomObject":
    outline = kind_of(obj).new()
    outline.apiVersion = obj.apiVersion
    outline.metadata.CopyFrom(obj.metadata)
    outline.metadata.ClearField("annotations")
    return compact(outline)


def _without_schemas(
    definition: "apiextensions.CustomResourceDefinition",
) -> "apiextensions.CustomResourceDefinition":
    outline = type(definition)()
    _copy_without(outline, definition, "spec")
    _copy_without(outline.spec, definition.spec, "versions")
    for version in definition.spec.versions:
        _copy_without(outline.spec.versions.add(), version, "schema")
    outline.metadata.annotations.pop(LAST_APPLIED, None)
    return compact(outline)


def _copy_without(target: Message, source: Message, left_out: str) -> None:
    """Copies all fields but one, which would be slow to copy."""
    fields = {field.name: value for field, value in source.ListFields() if field.name != left_out}
    target.CopyFrom(type(source)(**fields))


def compact(outline: ObjectT) -> ObjectT:
    """A new message without managed fields. A message keeps the memory of the fields that were cleared."""
    outline.metadata.ClearField("managedFields")
    return type(outline).FromString(outline.SerializeToString())

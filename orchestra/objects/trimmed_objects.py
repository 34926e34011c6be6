"""Trims large objects to the part that the controllers need, to save memory in the informers' caches.

The trimmed copy is called an outline. The outline of a CustomResourceDefinition lacks its schemas, and that
of a custom object has only the metadata, without annotations. Both lack the managedFields. Objects of other
kinds are cached whole.
"""

from collections.abc import Callable
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from google.protobuf.message import Message

from orchestra.objects.codec.excerpts import Path, excerpter
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, Kind, ObjectT, kind_of
from orchestra.objects.ownership.last_applied import LAST_APPLIED
from orchestra.pb import PARSE_ERRORS

if TYPE_CHECKING:
    from orchestra.pb import apiextensions, custom

# Above this size, decoding the schemas of a CustomResourceDefinition takes tens of milliseconds.
_LARGE_BYTES: Final = 64 << 10


def outline_of(kind: Kind) -> Callable[[Any], Any] | None:
    """Returns the function that makes the outlines of a kind, or None if its objects are cached whole."""
    if kind is CUSTOM_RESOURCE_DEFINITION:
        return _without_schemas
    return None if kind.is_built_in else _metadata_only


def without_large_crd_schemas(kind: Kind, encoded: bytes) -> bytes:
    """Removes the schemas from the bytes of a large CustomResourceDefinition, so that it decodes quickly.

    Any other object is returned unchanged.
    """
    if kind is not CUSTOM_RESOURCE_DEFINITION or len(encoded) <= _LARGE_BYTES:
        return encoded
    try:
        return _schema_remover()(encoded)
    except PARSE_ERRORS:
        # The caller will report the corrupt bytes when it decodes the whole object.
        return encoded


@cache
def _schema_remover() -> Callable[[bytes], bytes]:
    """Returns a function that keeps all fields of an encoded definition except `spec.versions[].schema`."""
    paths: list[Path] = []
    message: Any = CUSTOM_RESOURCE_DEFINITION.message
    descriptor = message.DESCRIPTOR
    parents: Path = ()
    for name in ("spec", "versions", "schema"):
        paths += [(*parents, field.name) for field in descriptor.fields if field.name != name]
        descriptor = descriptor.fields_by_name[name].message_type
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
    # The last-applied-configuration annotation of `kubectl apply` contains the schemas too.
    outline.metadata.annotations.pop(LAST_APPLIED, None)
    return compact(outline)


def _copy_without(target: Message, source: Message, left_out: str) -> None:
    """Copies all fields except `left_out`. Copying that field and then clearing it would be slow."""
    fields = {field.name: value for field, value in source.ListFields() if field.name != left_out}
    target.CopyFrom(type(source)(**fields))


def compact(outline: ObjectT) -> ObjectT:
    """Clears the managed fields, and returns a fresh copy of the message.

    The copy is smaller, because a protobuf message keeps the memory of fields that were cleared.
    """
    outline.metadata.ClearField("managedFields")
    return type(outline).FromString(outline.SerializeToString())

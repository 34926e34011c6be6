"""Outlines: the small part of a large object that the controllers' caches keep."""

from collections.abc import Callable

from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, ApiObject, Kind, kind_of
from orchestra.objects.ownership.last_applied import LAST_APPLIED


def outline_of(kind: Kind) -> Callable[[ApiObject], ApiObject] | None:
    """The function that makes the outlines of a kind. None if its objects are kept whole."""
    if kind is CUSTOM_RESOURCE_DEFINITION:
        return _without_schemas
    return None if kind.is_built_in else _metadata_only


def _metadata_only(obj: ApiObject) -> ApiObject:
    outline = kind_of(obj).new()
    outline.apiVersion = obj.apiVersion
    outline.metadata.CopyFrom(obj.metadata)
    outline.metadata.ClearField("annotations")
    return compact(outline)


def _without_schemas(definition: ApiObject) -> ApiObject:
    outline = copy_of(definition)
    outline.metadata.annotations.pop(LAST_APPLIED, None)
    for version in outline.spec.versions:
        version.ClearField("schema")
    return compact(outline)


def compact(outline: ApiObject) -> ApiObject:
    """A new message without managed fields. A message keeps the memory of the fields that were cleared."""
    outline.metadata.ClearField("managedFields")
    return type(outline).FromString(outline.SerializeToString())

"""Computes the managed fields after a create, an update or a patch, that is, any write but an apply.

The write's field manager becomes the owner of the fields that it changes, and their previous owners lose
them.
"""

from typing import Any

from orchestra.objects.codec import Field, Schema, schema_of
from orchestra.objects.codec.content import content_of
from orchestra.objects.codec.encode import served_converter, served_zero
from orchestra.objects.kinds import ApiObject
from orchestra.objects.ownership import field_sets
from orchestra.objects.ownership.entries import (
    UPDATE,
    Entries,
    ManagedEntry,
    Owner,
    cap_update_entries,
    release_changed_fields,
)
from orchestra.objects.ownership.scopes import ServedVersion, WriteScope, layout_in, ownable
from orchestra.objects.ownership.values import FieldChanges, changes


def entries_after_update(
    scope: WriteScope, entries: Entries, old: ApiObject | None, new: ApiObject
) -> Entries:
    """Returns the entries after a write. Objects are in the stored version; `old` is None for a create."""

    def compare(version: ServedVersion) -> FieldChanges:
        before = version.message() if old is None else version.from_stored(old)
        return changes(
            layout_in(version), *_differing_json(schema_of(version.message), before, version.from_stored(new))
        )

    changes_in = scope.in_each_version(compare)
    # Conflicts only matter to an apply.
    new_entries, _conflicts = release_changed_fields(entries, changes_in)
    api_version = scope.version.api_version
    own_changes = changes_in(api_version)
    written = own_changes and ownable(own_changes.written)
    if written:
        owner = Owner(scope.manager, UPDATE, api_version, scope.subresource)
        old_entry = entries.get(owner, ManagedEntry(api_version=api_version, fields={}))
        fields = field_sets.union(new_entries[owner].fields, written) if owner in new_entries else written
        new_entries[owner] = old_entry.with_fields(fields)._replace(seconds=scope.seconds)
    return cap_update_entries(new_entries)


def _differing_json(schema: Schema, old: Any, new: Any) -> tuple[dict[str, Any], dict[str, Any]]:
    """Converts two messages to JSON, but only the parts that differ, since conversion is the main cost."""
    if schema.is_custom:
        # A custom resource keeps everything except its type and metadata as JSON bytes in `content`.
        metadata = _differing_json(schema_of(type(new.metadata)), old.metadata, new.metadata)
        contents = ({}, {}) if old.content == new.content else (content_of(old), content_of(new))
        return {**contents[0], "metadata": metadata[0]}, {**contents[1], "metadata": metadata[1]}
    old_json: dict[str, Any] = {}
    new_json: dict[str, Any] = {}
    before = dict(old.ListFields())
    after = dict(new.ListFields())
    for descriptor in before | after:
        old_value = before.get(descriptor)
        new_value = after.get(descriptor)
        field = schema.direct[descriptor.number]
        name = field.name
        # protobuf's pure-Python implementation refuses to compare a list of messages with None.
        is_same = old_value is not None and new_value is not None and old_value == new_value
        if name == "managedFields" or is_same:
            continue
        # A list is atomic unless its x-kubernetes-list-type is map (`map_keys`) or set (`list_set`).
        if field.is_list and old_value and new_value and not (field.map_keys or field.list_set):
            old_value, new_value = _shorten_atomic_lists(old_value, new_value)
        # A nested object is compared field by field only if both the old and the new JSON have it. Even an
        # unset one counts as present if it is inlined, or if Kubernetes writes it as `{}`.
        is_in_both = (
            field.inline
            or (field.plain and field.always_written)
            or (old_value is not None and new_value is not None)
        )
        if field.schema is None or field.is_list or field.is_map or field.atomic or not is_in_both:
            _put(old_json, field, old_value)
            _put(new_json, field, new_value)
            continue
        inner = _differing_json(field.schema, getattr(old, name), getattr(new, name))
        if field.inline:
            old_json |= inner[0]
            new_json |= inner[1]
        else:
            old_json[name], new_json[name] = inner
    return old_json, new_json


def _shorten_atomic_lists(old_value: Any, new_value: Any) -> tuple[list[Any], list[Any]]:
    """Shortens two atomic lists, so that the short lists differ in JSON exactly if the full ones do.

    For an atomic list it only matters whether it has changed, and not how.
    """
    if len(old_value) != len(new_value):
        # Lists of one and of two items differ, whatever the items are.
        return old_value[:1], new_value[:1] * 2
    pairs = [(left, right) for left, right in zip(old_value, new_value, strict=True) if left != right]
    return [left for left, _ in pairs], [right for _, right in pairs]


def _put(data: dict[str, Any], field: Field, value: Any) -> None:
    """Adds a field to an object's JSON, unless kube-apiserver would omit it. None means an unset field."""
    converted = None if value is None or (field.plain and not value) else served_converter(field)(value)
    if converted is not None:
        data[field.name] = converted
    elif field.always_written:
        data[field.name] = served_zero(field)

"""Records a create, an update or a patch: its manager takes the fields that it changes from their owners."""

from typing import Any

from orchestra.objects.codec import Field, Schema, schema_of
from orchestra.objects.codec.content import content_of
from orchestra.objects.codec.encode import served_converter, served_zero
from orchestra.objects.ownership import field_sets
from orchestra.objects.ownership.entries import UPDATE, Entries, Entry, Owner, capped, released
from orchestra.objects.ownership.scopes import Form, Scope, layout_in, ownable
from orchestra.objects.ownership.values import Changes, changes


def updated(scope: Scope, entries: Entries, old: Any | None, new: Any) -> Entries:
    """The entries after a write that is no apply. The objects have the stored form"""

    def compare(form: Form) -> Changes:
        before = form.message() if old is None else form.from_stored(old)
        return changes(layout_in(form), *_differing(schema_of(form.message), before, form.from_stored(new)))

    changes_in = scope.in_each_version(compare)
    found, _ = released(entries, changes_in)
    version = scope.form.api_version
    ours = changes_in(version)
    written = ours and ownable(ours.written)
    if written:
        owner = Owner(scope.manager, UPDATE, version, scope.subresource)
        before = entries.get(owner, Entry(version, {}))
        fields = field_sets.union(found[owner].fields, written) if owner in found else written
        found[owner] = before.owning(fields)._replace(seconds=scope.seconds)
    return capped(found)


def _differing(schema: Schema, old: Any, new: Any) -> tuple[dict[str, Any], dict[str, Any]]:
    """The JSON of two messages, as far as they differ. Converting the rest would be most of the cost."""
    if schema.is_custom:
        metadata = _differing(schema_of(type(new.metadata)), old.metadata, new.metadata)
        contents = ({}, {}) if old.content == new.content else (content_of(old), content_of(new))
        return {**contents[0], "metadata": metadata[0]}, {**contents[1], "metadata": metadata[1]}
    left: dict[str, Any] = {}
    right: dict[str, Any] = {}
    before = dict(old.ListFields())
    after = dict(new.ListFields())
    for descriptor in before | after:
        was = before.get(descriptor)
        now = after.get(descriptor)
        field = schema.direct[descriptor.number]
        name = field.name
        if name == "managedFields" or was == now:
            continue
        if field.is_list and was and now and not (field.map_keys or field.list_set):
            was, now = _telling_apart(was, now)
        is_in_both = (
            field.inline or (field.plain and field.always_written) or (was is not None and now is not None)
        )
        if field.schema is None or field.is_list or field.is_map or field.atomic or not is_in_both:
            _put(left, field, was)
            _put(right, field, now)
            continue
        inner = _differing(field.schema, getattr(old, name), getattr(new, name))
        if field.inline:
            left |= inner[0]
            right |= inner[1]
        else:
            left[name], right[name] = inner
    return left, right


def _telling_apart(was: Any, now: Any) -> tuple[list[Any], list[Any]]:
    """Returns short lists whose JSON differs if that of two lists does. No more counts of an atomic list."""
    if len(was) != len(now):
        return was[:1], now[:1] * 2
    pairs = [(left, right) for left, right in zip(was, now, strict=True) if left != right]
    return [left for left, _ in pairs], [right for _, right in pairs]


def _put(data: dict[str, Any], field: Field, value: Any) -> None:
    """Adds a field to an object's JSON, if Kubernetes would write it."""
    shown = None if value is None or (field.plain and not value) else served_converter(field)(value)
    if shown is not None:
        data[field.name] = shown
    elif field.always_written:
        data[field.name] = served_zero(field)

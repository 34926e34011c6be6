"""Computes a strategic merge patch by a three-way diff, as client-side apply does.

The three inputs are `original` (the last applied configuration), `modified` (the new configuration) and
`current` (the live object). In the helpers, `wanted` is a part of `modified`, `present` the same part of
`current`, and `before` that of `original`. The helpers that take `patch` and `key` diff the field named
`key`, and add the result to `patch`.

Source: Kubernetes, apimachinery/pkg/util/strategicpatch/patch.go (CreateThreeWayMergePatch), with two
differences. The patch omits entries that would leave the live object unchanged. And a list in which two items
have the same merge key, such as ports 53/TCP and 53/UDP, is replaced as a whole instead of merged wrongly.
"""

from typing import Any

from google.protobuf.message import Message

from orchestra.objects.codec.schema import Field, Schema, schema_of
from orchestra.objects.patches.strategic import DELETE_FROM, PATCH, RETAIN_KEYS, SET_ORDER, copy_for_patch
from orchestra.objects.patches.values import check_size, clone, identity, json_equal


def three_way(message_type: type[Message], original: Any, modified: Any, current: Any) -> dict[str, Any]:
    """Returns the strategic merge patch that turns `current` into `modified`, or {} if nothing differs.

    The patch deletes fields that `original` has and `modified` lacks, and those that are null in `modified`.
    It keeps fields that only `current` has.

    Raises: BadRequest for a value that is too large or nested too deeply.
    """
    for value in (original, modified, current):
        check_size(value)
    return _diff_objects(
        schema_of(message_type),
        _object_or_empty(original),
        _object_or_empty(modified),
        _object_or_empty(current),
    )


def _object_or_empty(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def _diff_objects(
    schema: Schema | None, original: dict[str, Any], modified: dict[str, Any], current: dict[str, Any]
) -> dict[str, Any]:
    fields = schema.by_name if schema is not None else {}
    patch: dict[str, Any] = {}
    for key, wanted in modified.items():
        field = fields.get(key)
        present = current.get(key)
        if wanted is None:
            if present is not None:
                patch[key] = None
        elif present is None:
            value = copy_for_patch(wanted)
            if not _has_no_effect(field, wanted, value):
                patch[key] = value
        elif isinstance(wanted, dict) and isinstance(present, dict):
            _diff_object_field(field, patch, key, _object_or_empty(original.get(key)), wanted, present)
        elif isinstance(wanted, list) and isinstance(present, list):
            before = original.get(key)
            _diff_lists(field, patch, key, before if isinstance(before, list) else [], wanted, present)
        elif not json_equal(wanted, present):
            patch[key] = clone(wanted)
    for key, before in original.items():
        if key not in modified and before is not None and current.get(key) is not None:
            patch[key] = None
    return patch


def _has_no_effect(field: Field | None, wanted: Any, value: Any) -> bool:
    """Whether setting an absent field to `value` would change nothing.

    `value` is `wanted` without its nulls. Nothing changes if the field is a list or a map and `value` is
    empty, or if `wanted` is an object that holds only nulls.
    """
    if not isinstance(value, list | dict) or value:
        return False
    return bool(wanted) or (field is not None and (field.is_list or field.is_map))


def _diff_object_field(
    field: Field | None,
    patch: dict[str, Any],
    key: str,
    original: dict[str, Any],
    wanted: dict[str, Any],
    present: dict[str, Any],
) -> None:
    if field is not None and field.replace:
        value = copy_for_patch(wanted)
        if not json_equal(value, present):
            patch[key] = value
        return
    schema = field.schema if field is not None else None
    changes = _diff_objects(schema, original, wanted, present)
    if changes:
        if field is not None and field.retain_keys:
            changes[RETAIN_KEYS] = _retained_keys(wanted)
        patch[key] = changes


def _retained_keys(wanted: dict[str, Any]) -> list[str]:
    return sorted(key for key, value in wanted.items() if value is not None)


def _diff_lists(
    field: Field | None,
    patch: dict[str, Any],
    key: str,
    original: list[Any],
    wanted: list[Any],
    present: list[Any],
) -> None:
    if field is not None and field.merge_key:
        _diff_items(field, patch, key, original, wanted, present)
    elif field is not None and field.merge_set:
        _diff_sets(patch, key, original, wanted, present)
    else:
        value = copy_for_patch(wanted)
        if not json_equal(value, present):
            patch[key] = value


def _diff_sets(
    patch: dict[str, Any], key: str, original: list[Any], wanted: list[Any], present: list[Any]
) -> None:
    """Diffs a list of scalars that is merged as a set."""
    current_set = {identity(value): value for value in present}
    wanted_set = {identity(value): value for value in wanted}
    added = [value for item_id, value in wanted_set.items() if item_id not in current_set]
    deleted = [
        value for value in original if identity(value) in current_set and identity(value) not in wanted_set
    ]
    kept = [item_id for item_id in current_set if item_id in wanted_set]
    if not added and not deleted and kept == list(wanted_set):
        return
    patch[SET_ORDER + key] = clone(list(wanted_set.values()))
    if added:
        patch[key] = clone(added)
    if deleted:
        patch[DELETE_FROM + key] = clone(deleted)


def _diff_items(
    field: Field, patch: dict[str, Any], key: str, original: list[Any], wanted: list[Any], present: list[Any]
) -> None:
    """Diffs a list of objects that are identified by a merge key."""
    merge_key = field.merge_key
    wanted_items = _by_merge_key(merge_key, wanted)
    current_items = _by_merge_key(merge_key, present)
    if wanted_items is None or current_items is None:
        values = copy_for_patch(wanted)
        if not json_equal(values, present):
            patch[key] = [{PATCH: "replace"}, *values]
        return
    before = _by_merge_key(merge_key, original) or {}
    changes: list[dict[str, Any]] = []
    for item_id, item in wanted_items.items():
        if item_id not in current_items:
            changes.append(copy_for_patch(item))
            continue
        change = _diff_objects(field.schema, before.get(item_id, {}), item, current_items[item_id])
        if change:
            if field.retain_keys:
                change[RETAIN_KEYS] = _retained_keys(item)
            changes.append({merge_key: item[merge_key], **change})
    changes.extend(
        {PATCH: "delete", merge_key: item[merge_key]}
        for item_id, item in before.items()
        if item_id in current_items and item_id not in wanted_items
    )
    if not changes and [item_id for item_id in current_items if item_id in wanted_items] == list(
        wanted_items
    ):
        return
    patch[SET_ORDER + key] = [{merge_key: item[merge_key]} for item in wanted_items.values()]
    if changes:
        patch[key] = changes


def _by_merge_key(key: str, items: list[Any]) -> dict[Any, dict[str, Any]] | None:
    """Indexes the items by their field `key`. Returns None if that is missing from an item or not unique."""
    found: dict[Any, dict[str, Any]] = {}
    for item in items:
        if not isinstance(item, dict) or item.get(key) is None:
            return None
        found[identity(item[key])] = item
    return found if len(found) == len(items) else None

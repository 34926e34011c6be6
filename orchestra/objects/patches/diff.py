"""Apply's three-way diff: a patch from the last applied, the new and the current configuration.

Source: Kubernetes, apimachinery/pkg/util/strategicpatch/patch.go (CreateThreeWayMergePatch), with two
differences: the patch has no changes without effect, and a list in which two items have the same merge key
(two ports of one number) is replaced as a whole instead of being merged wrongly.
"""

from typing import Any

from google.protobuf.message import Message

from orchestra.objects.codec.schema import Field, Schema, schema_of
from orchestra.objects.patches.strategic import DELETE_FROM, PATCH, RETAIN_KEYS, SET_ORDER, plain_copy
from orchestra.objects.patches.values import check_size, clone, identity, same


def three_way(message_type: type[Message], original: Any, modified: Any, current: Any) -> dict[str, Any]:
    """The strategic merge patch that turns `current` into `modified`; {} if nothing differs.

    It deletes fields that `original` has and `modified` lacks, and those that are null in `modified`; it
    keeps fields that only `current` has.
    Raises: BadRequest for values beyond the bounds of patches.
    """
    for value in (original, modified, current):
        check_size(value)
    return _diff_objects(
        schema_of(message_type),
        _object(original),
        _object(modified),
        _object(current),
    )


def _object(value: Any) -> dict[str, Any]:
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
            value = plain_copy(wanted)
            if not _is_unset(field, wanted, value):
                patch[key] = value
        elif isinstance(wanted, dict) and isinstance(present, dict):
            _diff_values(field, patch, key, _object(original.get(key)), wanted, present)
        elif isinstance(wanted, list) and isinstance(present, list):
            before = original.get(key)
            _diff_lists(field, patch, key, before if isinstance(before, list) else [], wanted, present)
        elif not same(wanted, present):
            patch[key] = clone(wanted)
    for key, before in original.items():
        if key not in modified and before is not None and current.get(key) is not None:
            patch[key] = None
    return patch


def _is_unset(field: Field | None, wanted: Any, value: Any) -> bool:
    """Whether setting `value` would change nothing. value: `wanted` without nulls.

    So it is with an empty list or map, and with a message that holds only nulls.
    """
    if not isinstance(value, list | dict) or value:
        return False
    return bool(wanted) or (field is not None and (field.many or field.mapping))


def _diff_values(
    field: Field | None,
    patch: dict[str, Any],
    key: str,
    original: dict[str, Any],
    wanted: dict[str, Any],
    present: dict[str, Any],
) -> None:
    if field is not None and field.replace:
        value = plain_copy(wanted)
        if not same(value, present):
            patch[key] = value
        return
    schema = field.schema if field is not None else None
    changes = _diff_objects(schema, original, wanted, present)
    if changes:
        if field is not None and field.retain_keys:
            changes[RETAIN_KEYS] = _keys(wanted)
        patch[key] = changes


def _keys(wanted: dict[str, Any]) -> list[str]:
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
        value = plain_copy(wanted)
        if not same(value, present):
            patch[key] = value


def _diff_sets(
    patch: dict[str, Any], key: str, original: list[Any], wanted: list[Any], present: list[Any]
) -> None:
    current_set = {identity(value): value for value in present}
    wanted_set = {identity(value): value for value in wanted}
    added = [value for one, value in wanted_set.items() if one not in current_set]
    deleted = [
        value for value in original if identity(value) in current_set and identity(value) not in wanted_set
    ]
    kept = [one for one in current_set if one in wanted_set]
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
    merge_key = field.merge_key
    wanted_items = _by_merge_key(merge_key, wanted)
    current_items = _by_merge_key(merge_key, present)
    if wanted_items is None or current_items is None:
        values = plain_copy(wanted)
        if not same(values, present):
            patch[key] = [{PATCH: "replace"}, *values]
        return
    before = _by_merge_key(merge_key, original) or {}
    changes: list[dict[str, Any]] = []
    for one, item in wanted_items.items():
        if one not in current_items:
            changes.append(plain_copy(item))
            continue
        change = _diff_objects(field.schema, before.get(one, {}), item, current_items[one])
        if change:
            if field.retain_keys:
                change[RETAIN_KEYS] = _keys(item)
            changes.append({merge_key: item[merge_key], **change})
    changes.extend(
        {PATCH: "delete", merge_key: item[merge_key]}
        for one, item in before.items()
        if one in current_items and one not in wanted_items
    )
    if not changes and [one for one in current_items if one in wanted_items] == list(wanted_items):
        return
    patch[SET_ORDER + key] = [{merge_key: item[merge_key]} for item in wanted_items.values()]
    if changes:
        patch[key] = changes


def _by_merge_key(key: str, items: list[Any]) -> dict[Any, dict[str, Any]] | None:
    """The items by the value of their merge key; None if one has none or two have the same."""
    found: dict[Any, dict[str, Any]] = {}
    for item in items:
        if not isinstance(item, dict) or item.get(key) is None:
            return None
        found[identity(item[key])] = item
    return found if len(found) == len(items) else None

"""Validates, compares, merges and prunes parsed JSON for server-side apply, like structured-merge-diff.

No function modifies its arguments, and results may share parts with them.
"""

from collections import deque
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from orchestra.objects.ownership.field_sets import (
    SELF,
    FieldSet,
    canonical_json,
    format_step,
    is_member,
    with_self,
)
from orchestra.objects.ownership.layouts import Layout

# Stands for a field or list item that is missing, which differs from one that is null.
_ABSENT: Final = object()


class FieldChanges(NamedTuple):
    """How one value differs from another."""

    # The fields that were added or changed.
    written: FieldSet
    removed: FieldSet


def schema_errors(layout: Layout, value: Any, path: str = "") -> Iterator[str]:
    """Yields a message, in Kubernetes' wording, for each place where a value does not fit the layout."""
    # The layout for arbitrary JSON is recursive: its `items` is that same layout.
    allows_anything = layout.items is layout
    if value is None or allows_anything:
        return
    type_ = dict if isinstance(value, dict) else type(value)
    if type_ not in layout.types:
        got = {dict: "a map", list: "a list", str: "a string", bool: "a boolean"}.get(type_, "a number")
        yield f"{path}: expected {layout.expected}, got {got}"
    elif isinstance(value, dict):
        for name, child in value.items():
            if isinstance(name, str) and (name in layout.fields or layout.items):
                yield from schema_errors(layout.member(name), child, f"{path}.{name}")
            else:
                yield f"{path}.{name}: field not declared in schema"
    elif isinstance(value, list) and layout.expected == "list":
        yield from _list_errors(layout, value, path)


def _list_errors(layout: Layout, items: list[Any], path: str) -> Iterator[str]:
    seen: set[str] = set()
    for index, item in enumerate(items):
        where = f"[{index}]"
        if not layout.atomic:
            why = _why_unidentifiable(layout, item)
            if why:
                yield f"{path}: element {index}: associative list {why}"
                return
            step = layout.step(item)
            where = format_step(step)
            if step in seen:
                yield f"{path}: duplicate entries for key {where}"
            seen.add(step)
        yield from schema_errors(layout.member(""), item, path + where)


def _why_unidentifiable(layout: Layout, item: Any) -> str:
    """Returns why an item of an associative list cannot be identified, or "" if it can."""
    if not layout.keys:
        if item is None:
            return "without keys has an element that's an explicit null"
        return "without keys has an element that's a map type" if isinstance(item, dict | list) else ""
    if not isinstance(item, dict):
        return "with keys may not have " + ("a null element" if item is None else "non-map elements")
    if any(isinstance(item.get(name), dict | list) for name in layout.keys):
        return "with keys may not have a key that is no scalar"
    has_key_field = layout.step(item) != "k:{}"
    if has_key_field:
        return ""
    names = " ".join(map(canonical_json, layout.keys))
    return (
        f"with keys has an element that omits all key fields [{names}] "
        "(and doesn't have default values for any key fields)"
    )


def _by_step(layout: Layout, items: Any) -> dict[str, list[Any]]:
    """Groups a list's items by their step.

    A group can have several items, because a write other than server-side apply can store duplicate keys.
    """
    result: dict[str, list[Any]] = {}
    if isinstance(items, list):
        for item in items:
            result.setdefault(layout.step(item), []).append(item)
    return result


def fields_of(layout: Layout, value: Any) -> FieldSet:
    """Returns the fields that a manager owns after applying this object or list."""
    result: FieldSet = {}
    if isinstance(value, list):
        inner = layout.member("")
        for step, group in _by_step(layout, value).items():
            result[step] = (
                {} if inner.is_whole(group[0]) or len(group) > 1 else with_self(fields_of(inner, group[0]))
            )
        return result
    for name, child in (value or {}).items():
        inner = layout.member(name)
        is_whole = inner.is_whole(child)
        below = {} if is_whole else fields_of(inner, child)
        if is_whole or child is None or child == {} or name not in layout.fields:
            result[f"f:{name}"] = with_self(below)
        elif below:
            result[f"f:{name}"] = below
    return result


def with_parents(layout: Layout, fields: FieldSet) -> FieldSet:
    """Adds the declared fields that are ancestors of the set's paths, such as `spec` for `spec.replicas`."""
    result: FieldSet = {}
    for step, branch in fields.items():
        name = step[2:] if step[0] == "f" else ""
        below = with_parents(layout.member(name), branch) if branch else branch
        result[step] = with_self(below) if name in layout.fields else below
    return result


def adapt_to_layout(layout: Layout, fields: FieldSet) -> FieldSet:
    """Adapts a set to a changed schema: the owner of a part of a value that is now atomic owns all of it."""
    changed: FieldSet = {}
    for step, branch in fields.items():
        if branch and step != SELF:
            inner = layout.member(step[2:] if step[0] == "f" else "")
            below = {} if inner.atomic else adapt_to_layout(inner, branch)
            if below is not branch:
                changed[step] = below
    return fields | changed if changed else fields


def changes(layout: Layout, old: Any, new: Any) -> FieldChanges:
    """Compares two objects or two lists. Either may be None. The order of a list's items is ignored."""
    result = FieldChanges({}, {})
    if layout.expected == "list":
        inner = layout.member("")
        before = _by_step(layout, old)
        after = _by_step(layout, new)
        for step in before.keys() | after.keys():
            old_items = before.get(step, [_ABSENT])
            new_items = after.get(step, [_ABSENT])
            if old_items == new_items:
                continue
            if len(old_items) == len(new_items) == 1:
                _compare(inner, old_items[0], new_items[0], step, result)
                continue
            # Several items with the same step are owned together, as one value.
            if old_items[0] is not _ABSENT and (len(old_items) == 1 or len(new_items) == 1):
                result.removed[step] = _full_branch(inner, old_items[0]) if len(old_items) == 1 else {}
            if new_items[0] is not _ABSENT:
                result.written[step] = _full_branch(inner, new_items[0]) if len(new_items) == 1 else {}
        return result
    old = old or {}
    new = new or {}
    for name in old.keys() | new.keys():
        old_value = old.get(name, _ABSENT)
        new_value = new.get(name, _ABSENT)
        if old_value != new_value:
            _compare(layout.member(name), old_value, new_value, f"f:{name}", result)
    return result


def _compare(layout: Layout, old_value: Any, new_value: Any, step: str, result: FieldChanges) -> None:
    """Adds to `result`, under `step`, the changes between two unequal values. Either may be _ABSENT."""
    if old_value is _ABSENT:
        result.written[step] = _full_branch(layout, new_value)
    elif new_value is _ABSENT:
        result.removed[step] = _full_branch(layout, old_value)
    elif layout.atomic or not (old_value or new_value):
        result.written[step] = {}
    elif layout.is_whole(old_value) or layout.is_whole(new_value):
        result.written[step] = _full_branch(layout, new_value)
        if below := {key: branch for key, branch in _full_branch(layout, old_value).items() if key != SELF}:
            result.removed[step] = below
    else:
        written, removed = changes(layout, old_value, new_value)
        if written:
            result.written[step] = written
        if removed:
            result.removed[step] = removed


def _full_branch(layout: Layout, value: Any) -> FieldSet:
    """Returns the branch for a value that is added or removed: the value itself, and everything in it."""
    if layout.is_whole(value) or not value:
        return {}
    if isinstance(value, dict):
        return with_self({f"f:{name}": _full_branch(layout.member(name), one) for name, one in value.items()})
    inner = layout.member("")
    return with_self(
        {
            step: {} if group[1:] else _full_branch(inner, group[0])
            for step, group in _by_step(layout, value).items()
        }
    )


def merged(layout: Layout, live: Any, applied: Any) -> Any:
    """Merges an applied value into the live one.

    If `applied` is null, a live object or list is kept, unless it is empty or owned as one unit.
    """
    if not live or layout.is_whole(live) or layout.is_whole(applied):
        return applied
    if isinstance(live, list):
        return _merged_list(layout, live, applied or [])
    result = dict(live)
    for name, child in (applied or {}).items():
        result[name] = merged(layout.member(name), live.get(name), child)
    return result


def _merged_list(layout: Layout, live: list[Any], applied: list[Any]) -> list[Any]:
    """Merges two associative lists.

    The applied items keep their order. Items that only the live list has stay as close to their old
    neighbors as possible.
    """
    inner = layout.member("")
    present = _by_step(layout, live)
    wanted = {layout.step(item): item for item in applied}
    # An anchor is an item of both lists, with its position in the applied one, counted from 1.
    anchors = deque((step, position) for position, step in enumerate(wanted, 1) if step in present)
    # The items that only the live list has, by the number of applied items that come before them.
    gaps: list[list[Any]] = [[] for _ in range(len(wanted) + 1)]
    gap = 0
    for item in live:
        step = layout.step(item)
        if step not in wanted:
            gaps[gap].append(item)
        elif not anchors:
            # A duplicate key after the last anchor takes the place of one new item, as in Kubernetes.
            gap = min(gap + 1, len(wanted))
        elif step == anchors[0][0]:
            _, gap = anchors.popleft()
    result = gaps[0]
    for (step, item), following in zip(wanted.items(), gaps[1:], strict=True):
        group = present.get(step, ())
        result += [merged(inner, group[0] if len(group) == 1 else None, item), *following]
    return result


def without(layout: Layout, value: Any, fields: FieldSet) -> Any:
    """Returns an object or a list without the given fields, or None if it is atomic or nothing is left."""
    if layout.is_whole(value) or not value:
        return None

    def prune_child(inner: Layout, child: Any, step: str) -> Any:
        branch = fields.get(step)
        if branch is None:
            return child
        return _ABSENT if is_member(branch) else without(inner, child, branch)

    if isinstance(value, list):
        items = (prune_child(layout.member(""), item, layout.step(item)) for item in value)
        return [item for item in items if item is not _ABSENT and item is not None] or None
    children = ((name, prune_child(layout.member(name), child, f"f:{name}")) for name, child in value.items())
    return {name: child for name, child in children if child is not _ABSENT} or None


def trimmed(layout: Layout, value: Any, model: Any, fields: FieldSet, *, are_spared: bool) -> Any:
    """Returns `value` without the fields that `model` lacks.

    If `are_spared`, `fields` stay even so. Otherwise they are the only ones that may go.
    """

    def cuts(layout: Layout, value: Any, model: Any, fields: FieldSet) -> FieldSet:
        found: FieldSet = {}
        if value == model:
            return found
        in_model = _children(layout, model)
        for step, child in _children(layout, value).items():
            inner = layout.member(step[2:] if step[0] == "f" else "")
            if step not in in_model and is_member(fields.get(step)) != are_spared:
                found[step] = {}
            elif below := cuts(inner, child, in_model.get(step), fields.get(step, {})):
                found[step] = below
        return found

    return without(layout, value, cuts(layout, value, model, fields))


def _children(layout: Layout, value: Any) -> dict[str, Any]:
    """Returns the ownable children of an object or a list by step, with None for an indivisible one."""
    if isinstance(value, list):
        return {
            step: None if twins or layout.member("").is_whole(item) else item
            for step, (item, *twins) in _by_step(layout, value).items()
        }
    return {
        f"f:{name}": None if layout.member(name).is_whole(child) else child
        for name, child in (value or {}).items()
        if fields_of(layout, {name: child})
    }

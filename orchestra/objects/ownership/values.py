"""Compares, merges and cuts JSON values by their Layout, as Kubernetes' structured merge does.

No function changes a value that it is given, and results share parts with them.
"""

from collections import deque
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from orchestra.objects.ownership.field_sets import SELF, FieldSet, compact, is_member, shown, with_self
from orchestra.objects.ownership.layouts import Layout

# Stands for a member that an object does not have, which differs from one that is null.
_ABSENT: Final = object()


class Changes(NamedTuple):
    """How one value differs from another."""

    # The fields that were added, or got another value.
    written: FieldSet
    removed: FieldSet


def mistakes(layout: Layout, value: Any, path: str = "") -> Iterator[str]:
    """Says, in Kubernetes' words, where a client's value does not fit the layout."""
    if value is None or layout.items is layout:
        return
    type_ = dict if isinstance(value, dict) else type(value)
    if type_ not in layout.types:
        got = {dict: "a map", list: "a list", str: "a string", bool: "a boolean"}.get(type_, "a number")
        yield f"{path}: expected {layout.expected}, got {got}"
    elif isinstance(value, dict):
        for name, member in value.items():
            if isinstance(name, str) and (name in layout.fields or layout.items):
                yield from mistakes(layout.member(name), member, f"{path}.{name}")
            else:
                yield f"{path}.{name}: field not declared in schema"
    elif isinstance(value, list):
        yield from _list_mistakes(layout, value, path) if layout.expected == "list" else ()


def _list_mistakes(layout: Layout, items: list[Any], path: str) -> Iterator[str]:
    seen: set[str] = set()
    for index, item in enumerate(items):
        where = f"[{index}]"
        if not layout.atomic:
            why = _without_identity(layout, item)
            if why:
                yield f"{path}: element {index}: associative list {why}"
                return
            step = layout.step(item)
            where = shown(step)
            if step in seen:
                yield f"{path}: duplicate entries for key {where}"
            seen.add(step)
        yield from mistakes(layout.member(""), item, path + where)


def _without_identity(layout: Layout, item: Any) -> str:
    if not layout.keys:
        if item is None:
            return "without keys has an element that's an explicit null"
        return "without keys has an element that's a map type" * isinstance(item, dict | list)
    if not isinstance(item, dict):
        return "with keys may not have " + ("a null element" if item is None else "non-map elements")
    if any(isinstance(item.get(name), dict | list) for name in layout.keys):
        return "with keys may not have a key that is no scalar"
    if layout.step(item) != "k:{}":
        return ""
    names = " ".join(map(compact, layout.keys))
    return (
        f"with keys has an element that omits all key fields [{names}] "
        "(and doesn't have default values for any key fields)"
    )


def _by_step(layout: Layout, items: Any) -> dict[str, list[Any]]:
    """The items of a list by their identity. An update can store several with the same one."""
    found: dict[str, list[Any]] = {}
    for item in items if isinstance(items, list) else ():
        found.setdefault(layout.step(item), []).append(item)
    return found


def fields_of(layout: Layout, value: Any) -> FieldSet:
    """The fields that a manager owns by applying an object or a list."""
    found: FieldSet = {}
    if isinstance(value, list):
        inner = layout.member("")
        for step, same in _by_step(layout, value).items():
            found[step] = (
                {} if inner.is_whole(same[0]) or len(same) > 1 else with_self(fields_of(inner, same[0]))
            )
        return found
    for name, member in (value or {}).items():
        inner = layout.member(name)
        is_whole = inner.is_whole(member)
        below = {} if is_whole else fields_of(inner, member)
        if is_whole or member is None or member == {} or name not in layout.fields:
            found[f"f:{name}"] = with_self(below)
        elif below:
            found[f"f:{name}"] = below
    return found


def with_parents(layout: Layout, fields: FieldSet) -> FieldSet:
    """The set with each declared field below which it has anything."""
    found: FieldSet = {}
    for step, branch in fields.items():
        name = step[2:] if step[0] == "f" else ""
        below = with_parents(layout.member(name), branch) if branch else branch
        found[step] = with_self(below) if name in layout.fields else below
    return found


def as_declared(layout: Layout, fields: FieldSet) -> FieldSet:
    """The set under a changed schema: the owner of a part of a value that is now atomic owns all of it."""
    changed: FieldSet = {}
    for step, branch in fields.items():
        if branch and step != SELF:
            inner = layout.member(step[2:] if step[0] == "f" else "")
            below = {} if inner.atomic else as_declared(inner, branch)
            if below is not branch:
                changed[step] = below
    return fields | changed if changed else fields


def changes(layout: Layout, old: Any, new: Any) -> Changes:
    """How two objects or two lists differ. Either may be None. The order of items is no difference."""
    found = Changes({}, {})
    if layout.expected == "list":
        inner = layout.member("")
        before = _by_step(layout, old)
        after = _by_step(layout, new)
        for step in before.keys() | after.keys():
            was = before.get(step, [_ABSENT])
            now = after.get(step, [_ABSENT])
            if was == now:
                continue
            if len(was) == len(now) == 1:
                _compare(inner, was[0], now[0], step, found)
                continue
            # Items with the same identity are owned together, as one value.
            if was[0] is not _ABSENT and (len(was) == 1 or len(now) == 1):
                found.removed[step] = _all(inner, was[0]) if len(was) == 1 else {}
            if now[0] is not _ABSENT:
                found.written[step] = _all(inner, now[0]) if len(now) == 1 else {}
        return found
    old = old or {}
    new = new or {}
    for name in old.keys() | new.keys():
        was = old.get(name, _ABSENT)
        now = new.get(name, _ABSENT)
        if was != now:
            _compare(layout.member(name), was, now, f"f:{name}", found)
    return found


def _compare(layout: Layout, was: Any, now: Any, step: str, found: Changes) -> None:
    if was is _ABSENT:
        found.written[step] = _all(layout, now)
    elif now is _ABSENT:
        found.removed[step] = _all(layout, was)
    elif layout.atomic or not (was or now):
        found.written[step] = {}
    elif layout.is_whole(was) or layout.is_whole(now):
        found.written[step] = _all(layout, now)
        if below := {key: branch for key, branch in _all(layout, was).items() if key != SELF}:
            found.removed[step] = below
    else:
        written, removed = changes(layout, was, now)
        if written:
            found.written[step] = written
        if removed:
            found.removed[step] = removed


def _all(layout: Layout, value: Any) -> FieldSet:
    """The branch of a value that comes or goes, with everything in it."""
    if layout.is_whole(value) or not value:
        return {}
    if isinstance(value, dict):
        return with_self({f"f:{name}": _all(layout.member(name), one) for name, one in value.items()})
    inner = layout.member("")
    return with_self(
        {step: {} if same[1:] else _all(inner, same[0]) for step, same in _by_step(layout, value).items()}
    )


def merged(layout: Layout, live: Any, applied: Any) -> Any:
    """The live value with all that the applied one says. A null empties only what is atomic."""
    if not live or layout.is_whole(live) or layout.is_whole(applied):
        return applied
    if isinstance(live, list):
        return _merged_list(layout, live, applied or [])
    found = dict(live)
    for name, member in (applied or {}).items():
        found[name] = merged(layout.member(name), live.get(name), member)
    return found


def _merged_list(layout: Layout, live: list[Any], applied: list[Any]) -> list[Any]:
    """The applied items keep their order, and the others stay as near to their neighbours as they can."""
    inner = layout.member("")
    present = _by_step(layout, live)
    wanted = {layout.step(item): item for item in applied}
    left = deque((layout.step(item), item) for item in live)
    right = deque(wanted)
    shared = deque(step for step in wanted if step in present)
    found: list[Any] = []
    while left or right:
        if left:
            step = left[0][0]
            if step not in wanted:
                found.append(left.popleft()[1])
                continue
            if not shared or step != shared[0]:
                # It is placed, or will be, where the applied order has it.
                left.popleft()
                if shared or not right:
                    continue
            elif step == right[0]:
                left.popleft()
        step = right.popleft()
        same = present.get(step, ())
        if same:
            shared.popleft()
        found.append(merged(inner, same[0] if len(same) == 1 else None, wanted[step]))
    return found


def without(layout: Layout, value: Any, fields: FieldSet) -> Any:
    """An object or a list without some of its fields. What becomes empty becomes None."""
    if layout.is_whole(value) or not value:
        return None

    def rest(inner: Layout, member: Any, step: str) -> Any:
        branch = fields.get(step)
        if branch is None:
            return member
        return _ABSENT if is_member(branch) else without(inner, member, branch)

    if isinstance(value, list):
        items = (rest(layout.member(""), item, layout.step(item)) for item in value)
        return [item for item in items if item is not _ABSENT and item is not None] or None
    members = ((name, rest(layout.member(name), member, f"f:{name}")) for name, member in value.items())
    return {name: member for name, member in members if member is not _ABSENT} or None

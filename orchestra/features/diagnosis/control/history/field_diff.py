"""Lists the fields that an update has changed, in a few short lines, from the JSON form of both objects."""

import json
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

FIELDS_MAX: Final = 8
_VALUE_CHARS_MAX: Final = 80
_PATH_CHARS_MAX: Final = 160
_DEPTH_MAX: Final = 12
# The value of a field that the old or the new object does not have.
_ABSENT: Final = object()
# These fields change with almost every write, or duplicate other fields.
_NOISE: Final = frozenset(
    (
        "status",
        "metadata.resourceVersion",
        "metadata.generation",
        "metadata.managedFields",
        "metadata.annotations.kubectl.kubernetes.io/last-applied-configuration",
    )
)


def changed_fields(old: dict[str, Any], new: dict[str, Any], *, with_values: bool) -> list[str]:
    """Returns lines such as `spec.replicas: 3 → 5` for at most FIELDS_MAX fields that differ.

    Without `with_values`, as for a Secret, a line has only the field's path.
    """
    found = list(islice(_differences(path="", old=old, new=new, depth=0), FIELDS_MAX + 1))
    lines = []
    for path, before, after in found[:FIELDS_MAX]:
        line = path[:_PATH_CHARS_MAX]
        if with_values:
            line += f": {_text(before)} → {_text(after)}"
        lines.append(line)
    if len(found) > FIELDS_MAX:
        lines.append("and more")
    return lines


def _differences(path: str, old: Any, new: Any, depth: int) -> Iterator[tuple[str, Any, Any]]:
    """Yields (path, old value, new value) for each difference at or below `path`."""
    if old == new or path in _NOISE:
        return
    before = _children(path, old)
    after = _children(path, new)
    if before is None or after is None or depth >= _DEPTH_MAX or not (before or after):
        yield path, old, new
    elif before == after:
        # The lists differ only in the order of their items. The line reads "PATH: one order → another".
        yield path, "one order", "another"
    else:
        for part in {**before, **after}:
            yield from _differences(part, before.get(part, _ABSENT), after.get(part, _ABSENT), depth + 1)


def _children(path: str, value: Any) -> dict[str, Any] | None:
    """Returns the children of a map, or of a list of items with unique names, by path. Otherwise None."""
    if value is _ABSENT:
        return {}
    if isinstance(value, dict):
        return {f"{path}.{key}".lstrip("."): each for key, each in value.items()}
    if isinstance(value, list) and all(isinstance(each, dict) and "name" in each for each in value):
        # The path already contains an item's name. Hide the field `name`, so that it gets no line of its own.
        named = {f"{path}[{each['name']}]": {**each, "name": _ABSENT} for each in value}
        has_unique_names = len(named) == len(value)
        all_have_fields_besides_name = all(len(each) > 1 for each in value)
        if has_unique_names and all_have_fields_besides_name:
            return named
    return None


def _text(value: Any) -> str:
    if value is _ABSENT:
        return "none"
    # "…" stands for the _ABSENT with which `_children` has replaced a list item's name.
    text = (
        value
        if isinstance(value, str) and value
        else json.dumps(value, ensure_ascii=False, default=lambda _: "…")
    )
    # Collapses whitespace, and replaces lone surrogates, because the caller puts the lines into a protobuf
    # message, whose strings must be valid UTF-8.
    text = " ".join(text[: 2 * _VALUE_CHARS_MAX].split()).encode(errors="replace").decode()
    return text if len(text) <= _VALUE_CHARS_MAX else f"{text[: _VALUE_CHARS_MAX - 1]}…"

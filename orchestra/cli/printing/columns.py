"""Implements `-o custom-columns=NAME:.metadata.name,…` and `get --sort-by`, on objects in their JSON form.

Both name fields by JSONPath.
"""

import re
from collections.abc import Sequence
from typing import Any

from orchestra.base.errors import UsageError
from orchestra.cli.printing.tables import plain_table
from orchestra.objects.syntax.jsonpath import find, format_value, relaxed_path


class CustomColumns:
    """The table of -o custom-columns."""

    def __init__(self, spec: str, *, headers: bool = True) -> None:
        if not spec:
            raise UsageError("custom-columns format specified but no custom columns given")
        # The header and the parsed path of each column.
        self._columns = []
        for part in _split(spec):
            name, colon, path = part.partition(":")
            if not colon or not path:
                raise UsageError(
                    f'unexpected custom-columns spec: "{part}", expected <header>:<json-path-expr>'
                )
            self._columns.append((name, relaxed_path(path)))
        self._headers = headers

    def text(self, manifests: Sequence[dict[str, Any]]) -> str:
        """The whole table."""
        rows = [[self._cell(steps, data) for _, steps in self._columns] for data in manifests]
        return plain_table([name for name, _ in self._columns], rows, headers=self._headers)

    @staticmethod
    def _cell(steps: list[Any], data: dict[str, Any]) -> str:
        return ",".join(format_value(value) for value in find(steps, data)) or "<none>"


def _split(spec: str) -> list[str]:
    """Splits at commas outside brackets."""
    parts = []
    depth = 0
    start = 0
    for index, character in enumerate(spec):
        if character in "[(":
            depth += 1
        elif character in ")]":
            depth -= 1
        if character == "," and not depth:
            parts.append(spec[start:index])
            start = index + 1
    return [*parts, spec[start:]]


def spec_from_file(text: str) -> str:
    """Converts a custom-columns-file, which has a line of headers and a line of paths, to an inline spec."""
    lines = [line.split() for line in text.splitlines() if line.strip()]
    if len(lines) != 2 or len(lines[0]) != len(lines[1]):
        raise UsageError("a custom-columns-file has one line of headers and one of as many paths")
    return ",".join(f"{name}:{path}" for name, path in zip(*lines, strict=True))


def _sort_key(value: Any) -> tuple[int, Any]:
    """Returns a key that sorts missing values first, then numbers and quantities, strings, and the rest."""
    if isinstance(value, bool):
        return 1, int(value)
    if isinstance(value, int | float):
        # The same scale as for quantities, since a field may hold either.
        return 1, value * 10**9
    if isinstance(value, str):
        amount = _quantity(value)
        if amount is not None:
            return 1, amount
        # Natural order: `pod-2` comes before `pod-10`.
        pieces = re.split(r"(\d+)", value)
        return 2, tuple((1, int(p), "") if p.isdecimal() else (0, 0, p) for p in pieces)
    return (0, 0) if value is None else (3, format_value(value))


def _quantity(text: str) -> int | None:
    """The amount of a quantity (`100m`, `2Gi`) in billionths of its unit; None for other text."""
    if not re.fullmatch(r"[+-]?[\d.]{1,30}([numkMGTPE]|[KMGTPE]i)?", text):
        return None
    from orchestra.objects.quantity import parse_quantity

    try:
        return parse_quantity(text).nanos
    except ValueError:
        return None


def sort_by(expression: str, manifests: Sequence[dict[str, Any]]) -> list[int]:
    """The indexes of the manifests, sorted by the value at a path. Manifests without a value come first."""
    steps = relaxed_path(expression)
    keys = [_sort_key(next(iter(find(steps, data)), None)) for data in manifests]
    if manifests and all(key == _sort_key(None) for key in keys):
        raise UsageError(f'couldn\'t find any field with path "{expression}" in the list of objects')
    return sorted(range(len(manifests)), key=keys.__getitem__)

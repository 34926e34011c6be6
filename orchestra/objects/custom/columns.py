"""Builds the table that `kubectl get` shows for a custom kind, from its CRD's `additionalPrinterColumns`.

Each version of the CRD has its own columns.

Source: k8s.io/apiextensions-apiserver/pkg/registry/customresource/tableconvertor.
"""

from collections.abc import Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final

from orchestra.base.errors import UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.codec import served_json
from orchestra.objects.copying import copy_of
from orchestra.objects.docs.columns import COLUMN_DOCS
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.objects.printers.ages import time_since_ns
from orchestra.objects.syntax import jsonpath
from orchestra.objects.times import parse_rfc3339
from orchestra.pb import apiextensions

if TYPE_CHECKING:
    from orchestra.pb import custom

Column = apiextensions.CustomResourceColumnDefinition

# A column with a longer JSONPath stays empty. Columns after the first COLUMNS_MAX are omitted.
PATH_CHARS_MAX: Final = 1024
COLUMNS_MAX: Final = 256
# These limit how many JSON values the JSONPath searches of one row may visit in total: _VISITS_PER_COLUMN for
# each column, plus 4 for each byte of the object, up to _SIZE_VISITS_MAX. Beyond that, cells stay empty.
_VISITS_PER_COLUMN: Final = 16
_SIZE_VISITS_MAX: Final = 50_000
# Once a row's text exceeds the size of its object by this much, the remaining cells stay empty.
_ROW_EXTRA_CHARS_MAX: Final = 64 << 10
_AGE: Final = Column(
    name="Age", type="date", description=COLUMN_DOCS["Age"], jsonPath=".metadata.creationTimestamp"
)


class Columns:
    """A table's columns: Name, followed by the given columns, or by Age if none are given."""

    def __init__(self, columns: Sequence[Column]) -> None:
        columns = (columns or [_AGE])[:COLUMNS_MAX]
        self._columns = [(column.type, _parse_path(column.jsonPath)) for column in columns]
        # Converting managedFields to JSON is most of a row's cost, so it is skipped unless a column needs it.
        self._needs_managed_fields = any("managedFields" in column.jsonPath for column in columns)
        name = Column(name="Name", type="string", format="name", description=COLUMN_DOCS["Name"])
        # The Table's `columnDefinitions`.
        self.definitions = [
            {
                "name": column.name,
                "type": column.type,
                "format": column.format,
                "description": column.description
                or f"Custom resource definition column (in JSONPath format): {column.jsonPath}",
                "priority": column.priority,
            }
            for column in (name, *columns)
        ]

    def cells(self, obj: "custom.CustomObject", now_ns: int) -> list[Any]:
        """Returns the cells of an object's row. A missing or mistyped value gives None."""
        served = copy_of(with_expanded_fields(obj) if self._needs_managed_fields else obj)
        if not self._needs_managed_fields:
            served.metadata.ClearField("managedFields")
        document = {"apiVersion": obj.apiVersion, "kind": obj.kind, **served_json(served)}
        size = obj.ByteSize()
        visits_max = _VISITS_PER_COLUMN * len(self._columns) + min(4 * size, _SIZE_VISITS_MAX)
        search = jsonpath.Search(visits_max)
        cells: list[Any] = [obj.metadata.name]
        characters_left = size + _ROW_EXTRA_CHARS_MAX
        for type_, path in self._columns:
            found = search.find(path, document) if path is not None and characters_left > 0 else []
            cell = _cell(type_, found[0], now_ns) if found else None
            cells.append(cell)
            if isinstance(cell, str):
                characters_left -= len(cell)
        return cells


def _parse_path(path: str) -> jsonpath.Path | None:
    try:
        return jsonpath.parse_path(path) if 0 < len(path) <= PATH_CHARS_MAX else None
    except (UsageError, RecursionError):
        return None


def _cell(type_: str, value: Any, now_ns: int) -> Any:
    if type_ == "string":
        return "<no value>" if value is None else format_cell_value(value)
    if type_ == "date":
        return _age(value, now_ns) if isinstance(value, str) else None
    if type_ == "boolean":
        return value if isinstance(value, bool) else None
    if type(value) not in (int, float):
        return None
    return int(value) if type_ == "integer" else value


def _age(text: str, now_ns: int) -> str:
    try:
        seconds, nanos = parse_rfc3339(text) if text not in ("", "null") else (0, 0)
    except ValueError:
        return "<invalid>"
    return time_since_ns(seconds * NS_PER_SECOND + nanos, now_ns)


def format_cell_value(value: Any) -> str:
    """Formats a scalar like Go's `%v`, a list or an object as JSON, and null as an empty string."""
    if isinstance(value, float) and abs(value) >= 1e6:
        mantissa, _, exponent = f"{Decimal(repr(value)):e}".partition("e")
        return f"{mantissa}e{int(exponent):+03}"
    return jsonpath.format_value(value)

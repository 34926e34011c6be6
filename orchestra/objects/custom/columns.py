"""The Table of a custom kind, from the `additionalPrinterColumns` of one version.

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
from orchestra.objects.ownership.packing import public
from orchestra.objects.printers.ages import time_since_ns
from orchestra.objects.syntax import jsonpath
from orchestra.objects.times import parse_rfc3339
from orchestra.pb import apiextensions

if TYPE_CHECKING:
    from orchestra.pb import custom

Column = apiextensions.CustomResourceColumnDefinition

# A column with a longer path is empty, and so are those after the first COLUMNS_MAX.
PATH_CHARS_MAX: Final = 1024
COLUMNS_MAX: Final = 256
# What the paths of one row may visit: some values for each column, and more for each byte of the object.
_STEPS_OF_COLUMN: Final = 16
_STEPS_MAX: Final = 50_000
# A row's text is cut where it has this much more than its object.
_ROW_CHARS_MAX: Final = 64 << 10
_AGE: Final = Column(
    name="Age", type="date", description=COLUMN_DOCS["Age"], jsonPath=".metadata.creationTimestamp"
)


class Columns:
    """The name, and the version's columns or else the age."""

    def __init__(self, columns: Sequence[Column]) -> None:
        columns = (columns or [_AGE])[:COLUMNS_MAX]
        self._columns = [(each.type, _parsed(each.jsonPath)) for each in columns]
        # Managed fields would be most of the cost of a row.
        self._shows_managers = any("managedFields" in each.jsonPath for each in columns)
        name = Column(name="Name", type="string", format="name", description=COLUMN_DOCS["Name"])
        # The Table's `columnDefinitions`.
        self.definitions = [
            {
                "name": each.name,
                "type": each.type,
                "format": each.format,
                "description": each.description
                or f"Custom resource definition column (in JSONPath format): {each.jsonPath}",
                "priority": each.priority,
            }
            for each in (name, *columns)
        ]

    def cells(self, obj: "custom.CustomObject", now_ns: int) -> list[Any]:
        """The cells of an object's row. One without a value of its column's type is None."""
        shown = copy_of(public(obj) if self._shows_managers else obj)
        if not self._shows_managers:
            shown.metadata.ClearField("managedFields")
        document = {"apiVersion": obj.apiVersion, "kind": obj.kind, **served_json(shown)}
        size = obj.ByteSize()
        search = jsonpath.Search(_STEPS_OF_COLUMN * len(self._columns) + min(4 * size, _STEPS_MAX))
        cells: list[Any] = [obj.metadata.name]
        room = size + _ROW_CHARS_MAX
        for type_, steps in self._columns:
            found = search.find(steps, document) if steps is not None and room > 0 else []
            cells.append(cell := _cell(type_, found[0], now_ns) if found else None)
            room -= len(cell) if isinstance(cell, str) else 0
        return cells


def _parsed(path: str) -> jsonpath.Path | None:
    try:
        return jsonpath.path(path) if 0 < len(path) <= PATH_CHARS_MAX else None
    except (UsageError, RecursionError):
        return None


def _cell(type_: str, value: Any, now_ns: int) -> Any:
    if type_ == "string":
        return "<no value>" if value is None else text_of(value)
    if type_ == "date":
        return _age(value, now_ns) if isinstance(value, str) else None
    if type_ == "boolean" or type(value) not in (int, float):
        return value if type_ == "boolean" and isinstance(value, bool) else None
    return int(value) if type_ == "integer" else value


def _age(text: str, now_ns: int) -> str:
    try:
        seconds, nanos = parse_rfc3339(text) if text not in ("", "null") else (0, 0)
    except ValueError:
        return "<invalid>"
    return time_since_ns(seconds * NS_PER_SECOND + nanos, now_ns)


def text_of(value: Any) -> str:
    """A value as Go prints it, a list or an object as JSON, and null as nothing."""
    if isinstance(value, float) and abs(value) >= 1e6:
        mantissa, _, exponent = f"{Decimal(repr(value)):e}".partition("e")
        return f"{mantissa}e{int(exponent):+03}"
    return jsonpath.show(value)

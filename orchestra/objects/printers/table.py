"""The columns and cells of Kubernetes' Table (meta.k8s.io), from those that the command line prints."""

from typing import Any

from orchestra.objects.kinds import ApiObject, Kind
from orchestra.objects.strategies.strategy import strategy_of


def column_definitions(kind: Kind) -> list[dict[str, Any]]:
    """The `columnDefinitions` of the kind's Table. Those that `-o wide` adds have priority 1."""
    strategy = strategy_of(kind)
    return [
        {
            "name": header.title(),
            "type": "string",
            "format": "name" if header == "NAME" else "",
            "description": "",
            "priority": int(header in strategy.wide_columns),
        }
        for header in (*strategy.columns, *strategy.wide_columns)
    ]


def cells(kind: Kind, obj: ApiObject, now_ns: int) -> list[Any]:
    """The `cells` of an object's row, one for each column."""
    return list(strategy_of(kind).row(obj, now_ns))

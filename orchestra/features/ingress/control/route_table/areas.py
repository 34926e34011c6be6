"""Approximates the paths that a routing rule can match, so that two rules can be compared.

The "area" of a rule is a text with which each of its paths begins, once a slash and a null character are
appended to that path. So the prefix /a has the area "/a/", the exact path /a has "/a/\0", and a regular
expression has its literal beginning. Areas are in lower case, because patterns and some backends ignore case.

Two rules can match the same request only if the area of one begins with that of the other.
"""

from bisect import bisect_right, insort
from collections.abc import Iterable
from typing import Final, Generic, TypeVar

from orchestra.features.ingress.model.path_patterns import escape_pattern, literal_prefix
from orchestra.pb import routes_v1_pb2 as routes

T = TypeVar("T")

WHOLE_HOST: Final = "/"
_END_OF_PATH: Final = "/\0"


def area_of(path: routes.Match) -> str:
    """Returns the area of a rule's normalized path."""
    if path.type == routes.Match.EXACT:
        return area_of_request(path.value)
    if path.type == routes.Match.PATTERN:
        return _lower(literal_prefix(path.value)) or WHOLE_HOST
    return _lower(path.value if path.is_text else f"{path.value}/")


def area_of_request(path: str) -> str:
    """Returns the area that has only this path."""
    return _lower(path) + _END_OF_PATH


def overlap(one: str, other: str) -> bool:
    """Whether two areas have a path in common."""
    return one.startswith(other) or other.startswith(one)


class AreaIndex(Generic[T]):
    """Finds items, such as rules, by their areas."""

    def __init__(self) -> None:
        self._items: dict[str, list[T]] = {}
        # The keys of `_items`, and their different lengths. Both lists are sorted.
        self._areas: list[str] = []
        self._lengths: list[int] = []

    def __bool__(self) -> bool:
        return bool(self._areas)

    def add(self, area: str, item: T) -> None:
        if area not in self._items:
            self._items[area] = []
            insort(self._areas, area)
            if len(area) not in self._lengths:
                insort(self._lengths, len(area))
        self._items[area].append(item)

    def covering(self, area: str) -> list[T]:
        """Returns the items whose areas contain all of this area."""
        lengths = self._lengths[: bisect_right(self._lengths, len(area))]
        return [item for length in lengths for item in self._items.get(area[:length], ())]

    def overlapping(self, area: str) -> list[T]:
        """Returns the items whose areas have a path in common with this area."""
        found = self.covering(area)
        # In the sorted list, the areas that begin with this one follow it directly.
        index = bisect_right(self._areas, area)
        while index < len(self._areas) and self._areas[index].startswith(area):
            found += self._items[self._areas[index]]
            index += 1
        return found


def pattern_outside(pattern: str, areas: Iterable[str]) -> str:
    """Returns a regular expression with the same groups, which matches no path of these areas."""
    alternatives = []
    for area in sorted(areas):
        if area.endswith(_END_OF_PATH):
            alternatives.append(escape_pattern(area.removesuffix(_END_OF_PATH)) + "$")
        elif area.endswith("/"):
            alternatives.append(escape_pattern(area.removesuffix("/")) + "(?:/|$)")
        else:
            alternatives.append(escape_pattern(area))
    return f"(?!(?i:{'|'.join(alternatives)}))(?:{pattern})"


def _lower(text: str) -> str:
    # HAProxy ignores the case of ASCII letters only.
    return text.encode().lower().decode()

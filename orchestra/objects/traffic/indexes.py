"""Finds the selectors that match some labels, and the labels that match a selector, without trying all."""

from collections.abc import Hashable, Iterator, Mapping
from itertools import chain
from typing import Final, Generic, TypeVar

from orchestra.objects.selectors import EXISTS, IN, Selector

K = TypeVar("K", bound=Hashable)
# A namespace, a label's key and its value. The value, or both key and value, may be None for "any".
_Place = tuple[str, str | None, str | None]

ALL_NAMESPACES: Final = ""


def _choices(namespace: str, selector: Selector) -> Iterator[list[_Place]]:
    """Yields lists of places. Labels that match the selector are at exactly one place of each list."""
    for each in selector.requirements:
        if each.operator == IN:
            yield [(namespace, each.key, value) for value in each.values]
        elif each.operator == EXISTS:
            yield [(namespace, each.key, None)]


def _places(namespace: str, labels: Mapping[str, str]) -> Iterator[_Place]:
    for where in dict.fromkeys((namespace, ALL_NAMESPACES)):
        yield where, None, None
        for key, value in labels.items():
            yield where, key, None
            yield where, key, value


class _Shelves(Generic[K]):
    """Keys by place, in the order in which they came."""

    def __init__(self) -> None:
        self._keys: dict[_Place, dict[K, None]] = {}

    def _put(self, key: K, place: _Place) -> None:
        self._keys.setdefault(place, {})[key] = None

    def _take(self, key: K, place: _Place) -> None:
        del self._keys[place][key]
        if not self._keys[place]:
            del self._keys[place]

    def _emptiest(self, namespace: str, selector: Selector) -> list[_Place]:
        return min(
            _choices(namespace, selector),
            key=lambda places: sum(len(self._keys.get(place, ())) for place in places),
            default=[(namespace, None, None)],
        )


class SelectorIndex(_Shelves[K]):
    """Selectors, each filed under the one of its requirements that has the fewest selectors so far."""

    def __init__(self) -> None:
        super().__init__()
        self._filed: dict[tuple[K, str], list[_Place]] = {}

    def add(self, key: K, namespace: str, selector: Selector) -> None:
        """Files a selector for one more namespace, or for ALL_NAMESPACES."""
        places = self._filed[key, namespace] = self._emptiest(namespace, selector)
        for place in places:
            self._put(key, place)

    def remove(self, key: K, namespace: str) -> None:
        """Undoes add()."""
        for place in self._filed.pop((key, namespace)):
            self._take(key, place)

    def candidates(self, namespace: str, labels: Mapping[str, str]) -> list[K]:
        """Returns the keys of all selectors that match these labels, and of some others."""
        return list(chain.from_iterable(self._keys.get(place, ()) for place in _places(namespace, labels)))


class LabelIndex(_Shelves[K]):
    """Objects, each filed under all its labels."""

    def add(self, key: K, namespace: str, labels: Mapping[str, str]) -> None:
        """Files an object."""
        for place in _places(namespace, labels):
            self._put(key, place)

    def remove(self, key: K, namespace: str, labels: Mapping[str, str]) -> None:
        """Undoes add()."""
        for place in _places(namespace, labels):
            self._take(key, place)

    def candidates(self, namespace: str, selector: Selector) -> list[K]:
        """Returns the keys of all objects in a namespace that match a selector, and of some others."""
        places = self._emptiest(namespace, selector)
        return list(chain.from_iterable(self._keys.get(place, ()) for place in places))

"""Indexes that match label selectors and labeled objects to each other without testing every pair.

`SelectorIndex` finds the selectors that may match some labels, and `LabelIndex` the objects that may match a
selector. Both return a superset, which the caller filters. NetworkPolicies are their main use.

The caller identifies each selector or object by a hashable value of its choice, of the type `K`. That value
is called its "key". The key of a label is called a "label key".
"""

from collections.abc import Hashable, Iterator, Mapping
from itertools import chain
from typing import Final, Generic, TypeVar

from orchestra.objects.selectors import EXISTS, IN, Selector

K = TypeVar("K", bound=Hashable)
# A bucket of an index: (namespace, label key, label value). The value, or both key and value, may be None,
# which means any.
_Bucket = tuple[str, str | None, str | None]

ALL_NAMESPACES: Final = ""


def _requirement_buckets(namespace: str, selector: Selector) -> Iterator[list[_Bucket]]:
    """Yields a list of buckets for each `In` or `Exists` requirement of a selector.

    For example, `app in (a, b)` yields the buckets for app=a and app=b. An object satisfies the requirement
    if its labels put it into one of them.
    """
    for each in selector.requirements:
        if each.operator == IN:
            yield [(namespace, each.key, value) for value in each.values]
        elif each.operator == EXISTS:
            yield [(namespace, each.key, None)]


def _label_buckets(namespace: str, labels: Mapping[str, str]) -> Iterator[_Bucket]:
    """Yields every bucket into which an object with these labels falls."""
    for where in dict.fromkeys((namespace, ALL_NAMESPACES)):
        yield where, None, None
        for label_key, value in labels.items():
            yield where, label_key, None
            yield where, label_key, value


class _BucketStore(Generic[K]):
    """The storage of both indexes: the callers' keys by bucket, in the order of insertion."""

    def __init__(self) -> None:
        self._keys: dict[_Bucket, dict[K, None]] = {}

    def _put(self, key: K, bucket: _Bucket) -> None:
        self._keys.setdefault(bucket, {})[key] = None

    def _delete(self, key: K, bucket: _Bucket) -> None:
        del self._keys[bucket][key]
        if not self._keys[bucket]:
            del self._keys[bucket]

    def _least_used_buckets(self, namespace: str, selector: Selector) -> list[_Bucket]:
        """Picks the selector's requirement that has the fewest keys in its buckets, and returns the buckets.

        Without an `In` or `Exists` requirement, it returns the bucket for any labels in the namespace.
        """
        return min(
            _requirement_buckets(namespace, selector),
            key=lambda buckets: sum(len(self._keys.get(bucket, ())) for bucket in buckets),
            default=[(namespace, None, None)],
        )


class SelectorIndex(_BucketStore[K]):
    """An index of selectors.

    A match must satisfy all requirements of a selector, so it is enough to store the selector under one of
    them. Choosing the one whose buckets have the fewest keys keeps the lists of candidates short.
    """

    def __init__(self) -> None:
        super().__init__()
        # The buckets in which each (key, namespace) is stored.
        self._buckets_by_key: dict[tuple[K, str], list[_Bucket]] = {}

    def add(self, key: K, namespace: str, selector: Selector) -> None:
        """Adds a selector for one namespace, or for ALL_NAMESPACES. Call it again for further namespaces."""
        buckets = self._buckets_by_key[key, namespace] = self._least_used_buckets(namespace, selector)
        for bucket in buckets:
            self._put(key, bucket)

    def remove(self, key: K, namespace: str) -> None:
        """Undoes add()."""
        for bucket in self._buckets_by_key.pop((key, namespace)):
            self._delete(key, bucket)

    def candidates(self, namespace: str, labels: Mapping[str, str]) -> list[K]:
        """Returns a superset of the keys whose selectors match these labels in this namespace."""
        return list(
            chain.from_iterable(self._keys.get(bucket, ()) for bucket in _label_buckets(namespace, labels))
        )


class LabelIndex(_BucketStore[K]):
    """An index of objects. Each is stored under all its labels."""

    def add(self, key: K, namespace: str, labels: Mapping[str, str]) -> None:
        """Adds an object."""
        for bucket in _label_buckets(namespace, labels):
            self._put(key, bucket)

    def remove(self, key: K, namespace: str, labels: Mapping[str, str]) -> None:
        """Undoes add()."""
        for bucket in _label_buckets(namespace, labels):
            self._delete(key, bucket)

    def candidates(self, namespace: str, selector: Selector) -> list[K]:
        """Returns a superset of the keys of the objects in a namespace that match a selector."""
        buckets = self._least_used_buckets(namespace, selector)
        return list(chain.from_iterable(self._keys.get(bucket, ()) for bucket in buckets))

"""Builds the result of a read of the key-value store: applies the filters, then sorts, then limits.

It follows etcd's handling of a Range request (server/etcdserver/txn/range.go).
"""

from collections.abc import Iterable
from itertools import islice
from operator import attrgetter

from orchestra.store.mvcc.model import KeyValue, Range, RangeResult, SortOrder, SortTarget

# Indexed by SortTarget.
_SORT_KEYS = tuple(map(attrgetter, ("key", "version", "create_revision", "mod_revision", "value")))


def build_range_result(request: Range, kvs: Iterable[KeyValue], count: int, revision: int) -> RangeResult:
    """Returns the result of a Range request.

    `kvs` are all entries in the requested range, ascending by key, and `count` is their number. Sorting is
    stable. If the request needs neither filters nor sorting, `kvs` is read only up to the limit.
    """
    if request.count_only:
        return RangeResult(revision, (), count)
    limit = request.limit if request.limit > 0 else count
    if _has_filters(request):
        kvs = _filtered(request, kvs)
    elif not _needs_sorting(request):
        selected = list(kvs if limit >= count else islice(kvs, limit))
        return RangeResult(revision, _apply_keys_only(request, selected), count, more=limit < count)
    elif request.sort_order == SortOrder.NONE:
        # The request has a sort target other than the key, but no sort order. etcd then reads only the first
        # limit + 1 keys of the range, and sorts those. Do the same, for compatibility.
        kvs = islice(kvs, limit + 1)
    selected = list(kvs)
    if _needs_sorting(request):
        descending = request.sort_order == SortOrder.DESCEND
        selected.sort(key=_SORT_KEYS[request.sort_target], reverse=descending)
    more = limit < len(selected)
    if more:
        del selected[limit:]
    return RangeResult(revision, _apply_keys_only(request, selected), count, more)


def _has_filters(request: Range) -> bool:
    return bool(
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )


def _needs_sorting(request: Range) -> bool:
    """Whether the request needs another order than ascending by key."""
    return request.sort_target != SortTarget.KEY or request.sort_order == SortOrder.DESCEND


def _filtered(request: Range, kvs: Iterable[KeyValue]) -> Iterable[KeyValue]:
    min_mod = request.min_mod_revision
    max_mod = request.max_mod_revision
    min_create = request.min_create_revision
    max_create = request.max_create_revision
    return [
        kv
        for kv in kvs
        if (not min_mod or kv.mod_revision >= min_mod)
        and (not max_mod or kv.mod_revision <= max_mod)
        and (not min_create or kv.create_revision >= min_create)
        and (not max_create or kv.create_revision <= max_create)
    ]


def _apply_keys_only(request: Range, kvs: list[KeyValue]) -> list[KeyValue]:
    if not request.keys_only:
        return kvs
    return [KeyValue(kv.key, b"", kv.create_revision, kv.mod_revision, kv.version, kv.lease) for kv in kvs]

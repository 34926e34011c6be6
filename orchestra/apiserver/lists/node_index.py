"""An index of the keys of pods by their node, so that listing one node's pods does not read all pods.

Programs that run as DaemonSets often list their own node's pods when they start. Without the index, that
would read all pods once for each node.
"""

import asyncio
import contextvars
from functools import lru_cache
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.aio.waiting import spawn
from orchestra.apiserver.guarded_store import TIMEOUT_SECONDS, GuardedStore, as_api_errors
from orchestra.apiserver.lists.filters import Filter
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.objects.codec.excerpts import excerpter
from orchestra.objects.kinds import POD
from orchestra.pb import PARSE_ERRORS, core
from orchestra.store.mvcc.errors import Compacted
from orchestra.store.mvcc.model import EventType, KeyValue, Range

log = get_logger("store.objects")

NODE_FIELD: Final = "spec.nodeName"
# Building the index takes several times as long as scanning all pods. With more pods than this, it is built
# in the background, and lists scan in the meantime.
INLINE_BUILD_PODS_MAX: Final = 1000
# `_read_all` may yield to the event loop after this many keys.
_KEYS_PER_YIELD: Final = 100
# The node name under which undecodable pods are indexed. They could be on any node, so every lookup has them.
_DAMAGED: Final = "?"


@lru_cache(16_384)
def _node_in(excerpt: bytes) -> str:
    """Decodes a result of `_make_excerpt`. All pods of a node have the same one, so it is cached."""
    return core.Pod.FromString(excerpt).spec.nodeName


class NodeIndex:
    """Maps nodes to the keys of their pods, and back.

    It is built at its first use, and each later use first reads the changes since the previous one. So it
    costs no time while it is unused. Its memory is one entry for each pod in each of the two mappings.
    """

    def __init__(self, store: GuardedStore) -> None:
        self._store = store
        # The start and the end of the range of keys under which all pods are stored.
        self._range = Filter(POD).keys()
        # A function that takes a serialized pod, and returns a serialized pod with only spec.nodeName.
        self._make_excerpt = excerpter(core.Pod, frozenset({tuple(NODE_FIELD.split("."))}))
        self._lock = asyncio.Lock()
        self._keys: dict[str, set[bytes]] = {}
        self._nodes: dict[bytes, str] = {}
        # The index has all changes up to this revision. It is 0 until the index is built.
        self._revision = 0
        # The newest revision from which any change may have been applied. It is above `_revision` if an
        # update of the index was cancelled halfway. The next update must then go at least this far.
        self._partial_revision = 0
        self._building: asyncio.Task[None] | None = None

    async def keys_on(self, node: str) -> tuple[list[bytes], int] | None:
        """Returns the sorted keys of a node's pods, and the store's revision, as of which they are listed.

        Returns None while the index is being built. Raises: Unavailable, DeadlineExceeded.
        """
        if self._building is not None:
            return None
        indexed_revision = self._revision
        start, end = self._range
        # This read gets the store's current revision. If the index is not built yet, it also counts the pods,
        # to decide whether to build it in the background. An empty range end reads only the one key `start`.
        range_end = b"" if indexed_revision else end
        found = await self._store.range(Range(start, range_end, count_only=True))
        if found.count > INLINE_BUILD_PODS_MAX:
            # The empty context keeps the task from inheriting the context variables of this request.
            self._building = self._building or spawn(
                self._build(), "node-index", context=contextvars.Context()
            )
            return None
        async with self._lock:
            if found.revision < indexed_revision:
                # The revision went back, as when the store is an etcd cluster that was restored from backup.
                self._revision = self._partial_revision = 0
            if not (
                self._revision and await self._apply_changes(max(found.revision, self._partial_revision))
            ):
                await self._read_all()
            return sorted({*self._keys.get(node, ()), *self._keys.get(_DAMAGED, ())}), self._revision

    async def _build(self) -> None:
        try:
            async with self._lock:
                await self._read_all()
        except ApiError as error:
            log.warning("cannot index the pods by node: the next list tries again", why=error)
        finally:
            self._building = None

    async def _apply_changes(self, revision: int) -> bool:
        """Reads the changes up to a revision. Returns False if the store no longer has them."""
        if self._revision >= revision:
            return True
        with (
            as_api_errors(),
            self._store.unguarded.watch(*self._range, start_revision=self._revision + 1) as watch,
        ):
            while self._revision < revision:
                # Makes the watch send a batch with its current revision soon, even if no pod has changed.
                watch.request_progress()
                try:
                    async with asyncio.timeout(TIMEOUT_SECONDS):
                        batch = await anext(watch)
                except Compacted:
                    return False
                self._partial_revision = max(self._partial_revision, batch.revision)
                for event in batch.events:
                    await yield_if_due(for_response=True)
                    if event.type is EventType.DELETE:
                        self._remove(event.kv.key)
                    else:
                        self._put(event.kv)
                self._revision = max(self._revision, batch.revision)
        return True

    async def _read_all(self) -> None:
        """Brings the index up to date by reading all pods. It decodes only those that have changed."""
        result = await self._store.range(Range(*self._range))
        self._partial_revision = result.revision
        gone = self._nodes.copy()
        for first in range(0, len(result.kvs), _KEYS_PER_YIELD):
            await yield_if_due(for_response=self._building is None)
            for kv in result.kvs[first : first + _KEYS_PER_YIELD]:
                if gone.pop(kv.key, None) is None or kv.mod_revision > self._revision:
                    self._put(kv)
        for key in gone:
            await yield_if_due(for_response=True)
            self._remove(key)
        self._revision = result.revision

    def _put(self, kv: KeyValue) -> None:
        try:
            node = _node_in(self._make_excerpt(kv.value))
        except PARSE_ERRORS:
            node = _DAMAGED
        self._remove(kv.key)
        self._nodes[kv.key] = node
        self._keys.setdefault(node, set()).add(kv.key)

    def _remove(self, key: bytes) -> None:
        if (node := self._nodes.pop(key, None)) is not None:
            self._keys[node].remove(key)
            if not self._keys[node]:
                del self._keys[node]

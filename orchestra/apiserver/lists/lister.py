"""Lists stored objects, with selectors and pagination. All pages of one list are read at the same
revision.
"""

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Generic

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver.encoding import ObjectDecoder, encode_for_client, with_revision
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.lists.continue_tokens import NEWEST, TOKEN_SECONDS, ListPosition, read_token
from orchestra.apiserver.lists.filters import BulkFilter, Filter
from orchestra.apiserver.lists.node_index import NODE_FIELD, NodeIndex
from orchestra.base.errors import BadRequest, DeadlineExceeded, Expired, Unavailable, Violation
from orchestra.base.steps import batches_by_weight
from orchestra.objects.kinds import POD, Kind, ObjectT, ObjectT_co
from orchestra.store.mvcc.model import Compare, KeyValue, Put, Range, RangeResult

# A page is read in chunks of this many keys. With selectors, the chunks grow up to a limit.
CHUNK_KEYS = 500
_CHUNK_KEYS_MAX = 16_000
# At most this many objects, or about this many bytes, are decoded without yielding to the event loop.
_DECODE_BATCH_OBJECTS = 100
_DECODE_BATCH_BYTES = 256 << 10
# How many times `_read_newest` tries. An attempt fails if its revision is compacted while it reads.
READ_TRIES = 4
# How long a read waits for a revision that the store has not reached, and how often it polls in that time.
FUTURE_SECONDS = 3.0
_FUTURE_POLLS = 12
# This key is written, with an empty value, only to advance the store's revision.
_REVISION_KEY = b"/orchestra/revision"


@dataclass(frozen=True, slots=True)
class ObjectPage(Generic[ObjectT_co]):
    """One page of a list. Items are shared: copy one before changing it.

    continue_: the token for the next page, "" on the last one.
    remaining: how many items follow; None if selectors make that unknown, and on the last page.
    """

    items: list[ObjectT_co]
    revision: int
    continue_: str = ""
    remaining: int | None = None


@dataclass(frozen=True, slots=True)
class EncodedPage:
    """An `ObjectPage` of encoded objects, with their resourceVersion."""

    items: Sequence[bytes]
    revision: int
    continue_: str = ""
    remaining: int | None = None


class LazilyEncoded(Sequence[bytes]):
    """A sequence of objects as protobuf bytes for a client, each of which is built only when it is accessed.

    A list therefore holds no copies of the stored objects while a slow client downloads it.
    """

    def __init__(self, kind: Kind, kvs: Sequence[KeyValue]) -> None:
        self._kind = kind
        self._kvs = kvs

    def __len__(self) -> int:
        return len(self._kvs)

    def __getitem__(self, position: Any) -> Any:
        return (
            LazilyEncoded(self._kind, self._kvs[position])
            if isinstance(position, slice)
            else encode_for_client(self._kind, self._kvs[position])
        )

    def __iter__(self) -> Iterator[bytes]:
        kind = self._kind
        return (with_revision(kind, kv.key, kv.value, kv.mod_revision) for kv in self._kvs)


def max_encoded_length(items: Sequence[bytes]) -> int:
    """Returns the length of the longest item. For `LazilyEncoded`, the stored length is the estimate."""
    if isinstance(items, LazilyEncoded):
        return max((len(kv.value) for kv in items._kvs), default=0)
    return max(map(len, items), default=0)


@dataclass(frozen=True, slots=True)
class RawPage:
    """A page of stored entries that are not decoded yet. The other fields are those of `ObjectPage`."""

    kvs: list[KeyValue]
    revision: int
    continue_: str
    remaining: int | None


class ObjectLister:
    """Reads pages of objects from the key-value store."""

    def __init__(self, store: GuardedStore, decoder: ObjectDecoder) -> None:
        self._store = store
        self._decoder = decoder
        # When this lister last wrote _REVISION_KEY, in Unix seconds.
        self._advanced_at = 0

    async def page(
        self,
        object_filter: Filter,
        limit: int = 0,
        continue_: str = "",
        after: bytes | None = None,
        *,
        revision: int = 0,
        exact: bool = False,
        now: int = 0,
    ) -> RawPage:
        """Reads a page of at most `limit` objects, or of all objects if that is 0.

        continue_: a token that continues a list at its revision.
        after: starts the page after this store key, as an alternative to a token.
        revision: the page is at least as new as this revision, or with `exact` at exactly this revision.
        now: the time in Unix seconds if tokens should expire by age, and otherwise 0.
        Raises: BadRequest for an invalid token; Expired when the revision is compacted; DeadlineExceeded if
        the store does not reach the revision soon.
        """
        if limit < 0:
            raise BadRequest(f"limit must not be negative: {limit}")
        object_filter.check()
        prefix, _ = object_filter.keys()
        if continue_:
            if revision:
                raise BadRequest("specifying resource version is not allowed when using continue")
            return await self._continue(object_filter, read_token(continue_, prefix), limit, now)
        await wait_for_revision(self._store, revision)
        start = prefix if after is None else after + b"\0"
        if not (exact and revision):
            return await self._read_newest(object_filter, ListPosition(prefix, start, NEWEST, now), limit)
        try:
            return await self._read(object_filter, ListPosition(prefix, start, revision, now), limit)
        except Expired as error:
            raise Expired("The resourceVersion for the provided list is too old.") from error

    async def current(self, object_filter: Filter[ObjectT]) -> tuple[list[ObjectT], Compare]:
        """Returns all matching objects, and a precondition for a transaction that depends on them.

        The precondition fails if any key in the filter's range has been created or changed since this read.
        """
        page = await self.page(object_filter)
        return await self.decoded(object_filter.kind, page.kvs), object_filter.unwritten_since(page.revision)

    async def _continue(self, object_filter: Filter, position: ListPosition, limit: int, now: int) -> RawPage:
        if position.revision == NEWEST:
            return await self._read_newest(object_filter, replace(position, began=now), limit)
        if position.is_aged(now) and await self._advance_past(position.revision, now):
            raise position.expired()
        try:
            return await self._read(object_filter, position, limit)
        except Expired as error:
            raise position.expired() from error

    async def _advance_past(self, revision: int, now: int) -> bool:
        """Returns whether the store is past the revision of an aged token, and advances it if necessary.

        A client that lists again after its token has expired expects a higher resourceVersion, even in an
        idle cluster. Kubernetes ensures that by writing a key every five minutes. Orchestra writes
        _REVISION_KEY only when a client presents an aged token, and at most once in TOKEN_SECONDS.
        """
        if await newest_revision(self._store) > revision:
            return True
        if now - self._advanced_at < TOKEN_SECONDS:
            return False
        self._advanced_at = now
        try:
            return (await self._store.commit((), [Put(_REVISION_KEY, b"")])).succeeded
        except Unavailable:
            # The store accepts no writes now. It still has the token's revision, so the list can continue.
            return False

    async def _read_newest(self, object_filter: Filter, position: ListPosition, limit: int) -> RawPage:
        """Reads at the newest revision, and starts again if that is compacted while a long list is read."""
        for _ in range(READ_TRIES - 1):
            try:
                return await self._read(object_filter, position, limit)
            except Expired:
                continue
        return await self._read(object_filter, position, limit)

    async def _read(self, object_filter: Filter, position: ListPosition, limit: int) -> RawPage:
        """Reads a page in chunks. A list without a limit is read in a single chunk."""
        if (page := await self._read_node(object_filter, position, limit)) is not None:
            return page
        taken: list[KeyValue] = []
        start = position.start
        end = object_filter.keys()[1]
        revision = max(position.revision, 0)
        bulk_filter = BulkFilter(object_filter, self._decoder)
        size = CHUNK_KEYS
        while True:
            chunk_keys = min(CHUNK_KEYS, limit - len(taken)) if object_filter.everything else size
            result = await self._store.range(
                Range(start, end, limit=chunk_keys if limit else 0, revision=revision)
            )
            revision = revision or result.revision
            if object_filter.everything:
                taken.extend(result.kvs)
            elif object_filter.refine is None:
                taken += await bulk_filter.all_selected(result.kvs, limit=max(0, limit - len(taken)))
            else:
                taken += await object_filter.refine(await bulk_filter.all_selected(result.kvs))
            if limit and len(taken) >= limit:
                return self._full_page(
                    object_filter, taken[:limit], result, replace(position, revision=revision)
                )
            # `count` is the number of keys from `start` to `end`, regardless of the read's limit.
            if len(result.kvs) == result.count:
                return RawPage(taken, revision, "", None)
            is_first = start == position.start and position.revision == NEWEST
            if (
                is_first
                and not object_filter.everything
                and object_filter.refine is None
                and len(taken) * 100 < len(result.kvs)
            ):
                # Less than 1 % of the first chunk matched, so the page would need many chunks. Start again
                # with a single read of all keys, because each read costs a round trip to the Raft leader.
                taken = []
                revision = 0
                size = 0  # A range with the limit 0 returns all keys.
                continue
            start = result.kvs[-1].key + b"\0"
            if object_filter.refine is None:
                size = min(4 * size, _CHUNK_KEYS_MAX)

    @cached_property
    def _by_node(self) -> NodeIndex:
        return NodeIndex(self._store)

    async def _read_node(self, object_filter: Filter, position: ListPosition, limit: int) -> RawPage | None:
        """Reads the pods of one node through the NodeIndex, which maps each node to the keys of its pods.

        Returns None if the list is of anything else, needs several pages, or the index is not built yet.
        """
        is_cluster_wide_pod_list = (
            object_filter.kind is POD
            and position.revision == NEWEST
            and not object_filter.scope
            and object_filter.refine is None
        )
        node = object_filter.exact(NODE_FIELD) if is_cluster_wide_pod_list else None
        if not node:
            return None
        found = await self._by_node.keys_on(node)
        if found is None:
            return None
        keys, revision = found
        if len(keys) > min(limit or CHUNK_KEYS, CHUNK_KEYS):
            return None
        kvs = await self._store.get_all([key for key in keys if key >= position.start], revision)
        return RawPage(await BulkFilter(object_filter, self._decoder).all_selected(kvs), revision, "", None)

    @staticmethod
    def _full_page(
        object_filter: Filter, taken: list[KeyValue], result: RangeResult, position: ListPosition
    ) -> RawPage:
        """Returns a page that has reached its limit, with a continue token unless the range ends there."""
        last = taken[-1].key
        if len(result.kvs) == result.count and result.kvs[-1].key == last:
            return RawPage(taken, position.revision, "", None)
        remaining = result.count - len(result.kvs) if object_filter.everything else None
        return RawPage(taken, position.revision, replace(position, start=last + b"\0").token(), remaining)

    async def decoded(self, kind: Kind[ObjectT], kvs: Sequence[KeyValue]) -> list[ObjectT]:
        """Decodes the objects of a page, in chunks between which other tasks run."""
        decode = self._decoder.decode
        objects: list[ObjectT] = []
        for batch in batches_by_weight(
            kvs, _DECODE_BATCH_OBJECTS, lambda kv: len(kv.value), _DECODE_BATCH_BYTES
        ):
            if objects:
                await yield_if_due(for_response=True)
            objects.extend(decode(kind, kv) for kv in batch)
        return objects


async def newest_revision(store: GuardedStore) -> int:
    """Returns the revision of the newest write that any master has acknowledged."""
    # Any key would do: the response to every read has the store's current revision.
    return (await store.range(Range(_REVISION_KEY, count_only=True))).revision


async def wait_for_revision(store: GuardedStore, revision: int) -> None:
    """Returns once the store has reached a revision.

    Raises: DeadlineExceeded after FUTURE_SECONDS, with the cause that makes Kubernetes' clients list again.
    """
    # This is the newest revision that this process has seen, which is known without a request.
    if revision <= store.unguarded.revision:
        return
    for poll in range(_FUTURE_POLLS + 1):
        if poll:
            await asyncio.sleep(FUTURE_SECONDS / _FUTURE_POLLS)
        newest = await newest_revision(store)
        if revision <= newest:
            return
    raise DeadlineExceeded(
        f"Timeout: Too large resource version: {revision}, current: {newest}",
        violations=[Violation("", "Too large resource version", "ResourceVersionTooLarge")],
        retry_after_ms=1000,
        not_done=True,
    )

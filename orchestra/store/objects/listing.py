"""Lists objects, filtered by selectors, in pages of one revision."""

import asyncio
import base64
import binascii
import json
from collections.abc import Sequence
from dataclasses import dataclass

from orchestra.base.errors import BadRequest, DeadlineExceeded, Expired, Violation
from orchestra.objects.kinds import REGISTRY, ApiObject, Kind
from orchestra.objects.selectors import FieldSelector, Selector
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Compare, KeyValue, Range, RangeResult, Result, Target
from orchestra.store.objects.encoding import Decoder
from orchestra.store.objects.guarded_store import GuardedStore

# Objects decoded between two turns of the event loop.
CHUNK_KEYS = 500
READ_TRIES = 4
# How long a read waits for a revision that the store has not reached, and how often it looks.
FUTURE_SECONDS = 3.0
_FUTURE_LOOKS = 12
_TOKEN_VERSION = "orchestra/v1"


@dataclass(frozen=True, slots=True)
class Page:
    """One page of a list. Items are shared: copy one before changing it.

    continue_: the token for the next page, "" on the last one.
    remaining: how many items follow; None if selectors make that unknown, and on the last page.
    """

    items: list[ApiObject]
    revision: int
    continue_: str = ""
    remaining: int | None = None


@dataclass(frozen=True, slots=True)
class EncodedPage:
    """A Page of encoded objects, with their resourceVersion."""

    items: list[bytes]
    revision: int
    continue_: str = ""
    remaining: int | None = None


@dataclass(frozen=True, slots=True)
class Filter:
    """Which objects of a kind a list or a watch returns."""

    kind: Kind
    namespace: str = ""
    labels: Selector | None = None
    fields: FieldSelector | None = None

    @property
    def everything(self) -> bool:
        """Whether the key range alone selects the objects: no selector needs them decoded."""
        return (self.labels is None or self.labels.everything) and (
            self.fields is None or self.fields.everything
        )

    def keys(self) -> tuple[bytes, bytes]:
        """The range of keys to read; one key if a field selector names the object."""
        kind, namespace, name = self.kind, self.namespace, None
        if self.fields is not None:
            name = self.fields.exact("metadata.name")
            namespace = namespace or self.fields.exact("metadata.namespace") or ""
        if name and (namespace or not kind.namespaced):
            return kind.key(namespace, name).encode(), b""
        prefix = f"{kind.prefix}{namespace}/" if kind.namespaced and namespace else kind.prefix
        return prefix.encode(), prefix_end(prefix.encode())

    def unwritten_since(self, revision: int) -> Compare:
        """Holds while no key of the range has been created or changed after a revision."""
        start, end = self.keys()
        return Compare(start, Target.MOD, Result.LESS, revision + 1, end)

    def check(self) -> None:
        """Raises BadRequest if the field selector names a field that the kind does not have."""
        if self.fields is not None:
            self.fields.check(self.kind.message)

    def matches(self, obj: ApiObject) -> bool:
        """Whether both selectors hold for the object."""
        if self.labels is not None and not self.labels.matches(obj.metadata.labels):
            return False
        return self.fields is None or self.fields.matches(obj)


@dataclass(frozen=True, slots=True)
class RawPage:
    """A page of stored keys."""

    kvs: list[KeyValue]
    revision: int
    continue_: str
    remaining: int | None


class Lister:
    """Reads pages, for ObjectStore."""

    def __init__(self, store: GuardedStore, decoder: Decoder) -> None:
        self._store = store
        self._decoder = decoder

    async def page(
        self,
        wanted: Filter,
        limit: int = 0,
        continue_: str = "",
        after: bytes | None = None,
        *,
        revision: int = 0,
        exact: bool = False,
    ) -> RawPage:
        """At most `limit` objects (0: all).

        continue_: continues a list at its revision. after: starts after this key, at the newest revision.
        revision: the page is not older than this one, or with `exact` of this one.
        Raises: BadRequest for an invalid token; Expired when the revision is compacted; what `reach` raises.
        """
        if limit < 0:
            raise BadRequest(f"limit must not be negative: {limit}")
        wanted.check()
        prefix, end = wanted.keys()
        start = prefix if after is None else after + b"\0"
        if not continue_:
            await reach(self._store, revision)
            if exact and revision:
                return await self._read(wanted, prefix, start, end, revision, limit)
            return await self._read_newest(wanted, prefix, start, end, limit)
        revision, start = read_token(continue_, prefix)
        try:
            return await self._read(wanted, prefix, start, end, revision, limit)
        except Expired as error:
            raise Expired(
                "The provided continue parameter is too old to display a consistent list result. "
                "You can start a new list without the continue parameter."
            ) from error

    async def current(self, wanted: Filter) -> tuple[list[ApiObject], Compare]:
        """All objects, and a comparison that holds until one is created or changed."""
        page = await self.page(wanted)
        return await self.decoded(wanted.kind, page.kvs), wanted.unwritten_since(page.revision)

    async def _read_newest(
        self, wanted: Filter, prefix: bytes, start: bytes, end: bytes, limit: int
    ) -> RawPage:
        """Reads at the newest revision; again at a newer one if it is compacted while a long list is read."""
        for _ in range(READ_TRIES - 1):
            try:
                return await self._read(wanted, prefix, start, end, 0, limit)
            except Expired:
                continue
        return await self._read(wanted, prefix, start, end, 0, limit)

    async def _read(
        self, wanted: Filter, prefix: bytes, start: bytes, end: bytes, revision: int, limit: int
    ) -> RawPage:
        """Reads a page in chunks, an unlimited list at once: a local store returns references, not copies."""
        taken: list[KeyValue] = []
        while True:
            keys = 0
            if limit:
                keys = min(CHUNK_KEYS, limit - len(taken)) if wanted.everything else CHUNK_KEYS
            result = await self._store.range(Range(start, end, limit=keys, revision=revision))
            revision = revision or result.revision
            if wanted.everything:
                taken.extend(result.kvs)
            else:
                await self._select(wanted, result.kvs, taken, limit)
            if limit and len(taken) >= limit:
                return self._cut(wanted, taken[:limit], result, revision, prefix)
            if len(result.kvs) == result.count:
                return RawPage(taken, revision, "", None)
            start = result.kvs[-1].key + b"\0"

    async def _select(
        self, wanted: Filter, kvs: Sequence[KeyValue], taken: list[KeyValue], limit: int
    ) -> None:
        """Adds the matching keys to `taken`, until it has `limit`."""
        decode = self._decoder.decode
        for position, kv in enumerate(kvs, 1):
            if wanted.matches(decode(wanted.kind, kv)):
                taken.append(kv)
                if len(taken) == limit:
                    return
            if position % CHUNK_KEYS == 0:
                await asyncio.sleep(0)

    @staticmethod
    def _cut(
        wanted: Filter, taken: list[KeyValue], result: RangeResult, revision: int, prefix: bytes
    ) -> RawPage:
        """A full page, with a continue token unless the range ends with it."""
        last = taken[-1].key
        if len(result.kvs) == result.count and result.kvs[-1].key == last:
            return RawPage(taken, revision, "", None)
        remaining = result.count - len(result.kvs) if wanted.everything else None
        return RawPage(taken, revision, make_token(revision, prefix, last + b"\0"), remaining)

    async def decoded(self, kind: Kind, kvs: Sequence[KeyValue]) -> list[ApiObject]:
        """Decodes the objects of a page, in chunks between which other tasks run."""
        decode = self._decoder.decode
        objects: list[ApiObject] = []
        for first in range(0, len(kvs), CHUNK_KEYS):
            if first:
                await asyncio.sleep(0)
            objects.extend(decode(kind, kv) for kv in kvs[first : first + CHUNK_KEYS])
        return objects


async def reach(store: GuardedStore, revision: int) -> None:
    """Returns once the store has reached a revision.

    Raises: DeadlineExceeded after FUTURE_SECONDS, with the cause that makes clients list anew.
    """
    if revision <= store.unguarded.revision:
        return
    for look in range(_FUTURE_LOOKS + 1):
        if look:
            await asyncio.sleep(FUTURE_SECONDS / _FUTURE_LOOKS)
        newest = (await store.range(Range(REGISTRY.encode(), count_only=True))).revision
        if revision <= newest:
            return
    raise DeadlineExceeded(
        f"Timeout: Too large resource version: {revision}, current: {newest}",
        violations=[Violation("", "Too large resource version", "ResourceVersionTooLarge")],
        retry_after_ms=1000,
        not_done=True,
    )


def make_token(revision: int, prefix: bytes, start: bytes) -> str:
    """An opaque continue token: the revision and the key to continue at."""
    fields = {
        "v": _TOKEN_VERSION,
        "rv": revision,
        "of": prefix.decode(),
        "start": start[len(prefix) :].decode(),
    }
    return base64.urlsafe_b64encode(json.dumps(fields, separators=(",", ":")).encode()).decode().rstrip("=")


def read_token(token: str, prefix: bytes) -> tuple[int, bytes]:
    """The revision and the start key of a token for the same list.

    Raises: BadRequest.
    """
    try:
        raw = base64.b64decode(token + "=" * (-len(token) % 4), altchars=b"-_", validate=True)
        fields = json.loads(raw)
        revision, of, start = fields["rv"], fields["of"], fields["start"].encode()
        valid = fields["v"] == _TOKEN_VERSION and type(revision) is int and revision > 0 and start != b""
    except (binascii.Error, ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise BadRequest("continue key is not valid: use the token of the page before unchanged") from error
    if not valid:
        raise BadRequest("continue key is not valid: use the token of the page before unchanged")
    if of != prefix.decode():
        raise BadRequest("continue key is not valid: it belongs to a list of another kind or namespace")
    return revision, prefix + start

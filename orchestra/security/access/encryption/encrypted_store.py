"""Encrypts Secrets on their way into the store: its log, its snapshots and etcd's API never show them.

So it does with the further resources of `encrypted`. A value says itself whether it is sealed, so a master
reads it also before it has heard that its resource is encrypted.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from typing import Final, Self

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.log import get_logger
from orchestra.objects.kinds import REGISTRY, Kind
from orchestra.pb import trust_v1_pb2 as pb
from orchestra.security.access.encryption import encrypted_resources
from orchestra.security.access.keyring.master_keys import WAIT_SECONDS, MasterKeys
from orchestra.security.pki.encryption import seal, unseal
from orchestra.store.kv.contract import NotProposed, Store, StoreUnavailable, Watch, WatchBatch
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import (
    Compare,
    CompareResult,
    CompareTarget,
    Event,
    KeyValue,
    Put,
    Range,
    RangeResult,
    Txn,
    TxnResult,
)

log = get_logger("access")

_OBJECTS: Final = REGISTRY.encode()
# No message begins with a zero. Two bytes with the number of the key follow.
_MARK: Final = b"\0sealed1"
_HEAD_BYTES: Final = len(_MARK) + 2
_PAGE_KEYS: Final = 16
_STEP_KEYS: Final = 2000
_RETRY_SECONDS: Final = 1.0


def key_number(value: bytes) -> int:
    """Which of Keyring.secret_keys has sealed a value, counted from 1; 0 for plain text."""
    return int.from_bytes(value[len(_MARK) : _HEAD_BYTES]) if value.startswith(_MARK) else 0


def unsealed(kv: KeyValue, key: bytes) -> bytes:
    """The plain text of a sealed value. Raises: ValueError."""
    return unseal(key, kv.value[_HEAD_BYTES:], kv.key)


def is_plain(value: bytes) -> bool:
    """Whether it begins like an object, with metadata. What other programs keep there is left alone."""
    return value.startswith(b"\x0a")


def _has_sealed(kvs: Sequence[KeyValue]) -> bool:
    return any(kv.value.startswith(_MARK) and kv.key.startswith(_OBJECTS) for kv in kvs)


class SealedStore:
    """A Store for the ObjectStore, whose transactions write only in a `success` that reads nothing."""

    def __init__(self, store: Store, keys: MasterKeys) -> None:
        self._store = store
        self._keys = keys
        self.lease_grant = store.lease_grant
        self.lease_revoke = store.lease_revoke
        self.lease_keep_alive = store.lease_keep_alive
        self.compact = store.compact
        # How many further resources are encrypted, and the prefixes of all.
        self._known = 0, encrypted_resources.prefixes(pb.Trust())

    @property
    def revision(self) -> int:
        """The revision of the underlying store."""
        return self._store.revision

    def encrypts(self, kind: Kind) -> bool:
        """Whether the objects of a kind are encrypted, unless the cluster is open."""
        return kind.prefix.encode().startswith(self._prefixes())

    def _prefixes(self) -> tuple[bytes, ...]:
        if self._known[0] != (count := len(self._keys.trust.encrypted)):
            self._known = count, encrypted_resources.prefixes(self._keys.trust)
        return self._known[1]

    async def range(self, request: Range) -> RangeResult:
        """Reads a range of keys, and decrypts the objects that are sealed."""
        result = await self._store.range(request)
        for first in range(0, len(result.kvs), _STEP_KEYS):
            if first:
                await yield_if_due(for_response=True)
            if _has_sealed(result.kvs[first : first + _STEP_KEYS]):
                return await self._opened_all(result)
        return result

    async def txn(self, request: Txn) -> TxnResult:
        """Runs a transaction. It seals the objects of encrypted resources, and opens what it reads."""
        prefixes = self._prefixes()
        if any(isinstance(op, Put) and op.key.startswith(prefixes) for op in request.success):
            success = [await self.sealed(op) if isinstance(op, Put) else op for op in request.success]
            request = replace(request, success=success)
        result = await self._store.txn(request)
        if not (result.responses and isinstance(result.responses[0], RangeResult)):
            return result
        responses = [
            await self._opened_all(each) if isinstance(each, RangeResult) else each
            for each in result.responses
        ]
        return replace(result, responses=responses)

    def watch(
        self, key: bytes, range_end: bytes = b"", *, start_revision: int = 0, prev_kv: bool = False
    ) -> Watch:
        """Watches a range of keys, and decrypts the objects that are sealed."""
        watch = self._store.watch(key, range_end, start_revision=start_revision, prev_kv=prev_kv)
        return _OpeningWatch(watch, self) if key.startswith(_OBJECTS) else watch

    async def _key(self, number: int) -> bytes:
        keys = self._keys
        try:
            async with asyncio.timeout(WAIT_SECONDS):
                await keys.until(lambda: len(keys.keyring.secret_keys) >= number)
        except TimeoutError:
            raise NotProposed("this master does not have the key for Secrets: start one that has") from None
        return keys.keyring.secret_keys[number - 1]

    async def sealed(self, put: Put) -> Put:
        """The put as the store gets it. Raises: NotProposed."""
        if self._keys.trust.stage < pb.MOVING or not put.key.startswith(self._prefixes()):
            return put
        number = max(len(self._keys.keyring.secret_keys), 1)
        return replace(
            put, value=_MARK + number.to_bytes(2) + seal(await self._key(number), put.value, put.key)
        )

    async def opened(self, kv: KeyValue) -> KeyValue:
        """A damaged value stays as it is: its reader reports it like any value that holds no object."""
        number = key_number(kv.value)
        if not number:
            return kv
        try:
            return replace(kv, value=unsealed(kv, await self._key(number)))
        except ValueError as error:
            log.warning("cannot decrypt an object", key=kv.key, why=error)
            return kv

    async def _opened_all(self, result: RangeResult) -> RangeResult:
        return replace(result, kvs=[await self.opened(kv) for kv in result.kvs])

    async def behind(self) -> AsyncIterator[Sequence[KeyValue]]:
        """The objects that the newest key has yet to seal, page by page. Raises: StoreUnavailable."""
        for prefix in self._prefixes():
            start: bytes | None = prefix
            while start is not None:
                page = await self._store.range(Range(start, prefix_end(prefix), limit=_PAGE_KEYS))
                yield [
                    kv
                    for kv in page.kvs
                    if is_plain(kv.value) or 0 < key_number(kv.value) < len(self._keys.keyring.secret_keys)
                ]
                start = page.kvs[-1].key + b"\0" if page.more else None

    async def reseal(self) -> None:
        """Seals all with the newest key, and again when a master has confirmed a change. Endless."""
        keys = self._keys
        await keys.until(lambda: keys.trust.stage >= pb.MOVING and keys.has_keyring)
        while True:
            version = keys.trust.version
            try:
                await self.seal_all()
            except StoreUnavailable as error:
                log.info("cannot encrypt the Secrets yet", why=error)
                await asyncio.sleep(_RETRY_SECONDS)
            else:
                await keys.newer_than(version)

    async def seal_all(self) -> None:
        """One pass. Raises: StoreUnavailable."""
        async for page in self.behind():
            await asyncio.gather(*map(self._rewrite, page))

    async def _rewrite(self, kv: KeyValue) -> None:
        unchanged = Compare(kv.key, CompareTarget.MOD, CompareResult.EQUAL, kv.mod_revision)
        if is_plain(value := (await self.opened(kv)).value):
            await self.txn(Txn([unchanged], [Put(kv.key, value, kv.lease)]))


class _OpeningWatch:
    def __init__(self, watch: Watch, store: SealedStore) -> None:
        self._watch = watch
        self._opened = store.opened
        self.request_progress = watch.request_progress
        self.close = watch.close
        self._is_opening = False

    @property
    def read_revision(self) -> int:
        return 0 if self._is_opening else self._watch.read_revision

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchBatch:
        batch = await anext(self._watch)
        opened = self._opened
        if not any(
            each.kv.value.startswith(_MARK) or (each.prev_kv and each.prev_kv.value.startswith(_MARK))
            for each in batch.events
        ):
            return batch
        self._is_opening = True
        events = [
            Event(each.type, await opened(each.kv), each.prev_kv and await opened(each.prev_kv))
            for each in batch.events
        ]
        self._is_opening = False
        return WatchBatch(batch.revision, events)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

"""Encrypts Secrets on their way into the store: its log, its snapshots and etcd's API never show them."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from typing import Final, Self

from orchestra.base.log import get_logger
from orchestra.objects.kinds import SECRET
from orchestra.pb import trust_v1_pb2 as pb
from orchestra.security.access.keys import WAIT_SECONDS, MasterKeys
from orchestra.security.pki.sealing import seal, unseal
from orchestra.store.kv.contract import NotProposed, Store, StoreUnavailable, Watch, WatchBatch
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import (
    Compare,
    Event,
    KeyValue,
    Put,
    Range,
    RangeResult,
    Result,
    Target,
    Txn,
    TxnResult,
)

log = get_logger("access")

SECRETS: Final = SECRET.prefix.encode()
# No message begins with a zero. Two bytes with the number of the key follow.
_MARK: Final = b"\0sealed1"
_HEAD_BYTES: Final = len(_MARK) + 2
_PAGE_KEYS: Final = 16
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


class SealedStore:
    """A Store for the ObjectStore, whose requests stay within one kind and write only in `success`."""

    def __init__(self, store: Store, keys: MasterKeys) -> None:
        self._store = store
        self._keys = keys
        self.lease_grant = store.lease_grant
        self.lease_revoke = store.lease_revoke
        self.lease_keep_alive = store.lease_keep_alive
        self.compact = store.compact

    @property
    def revision(self) -> int:
        """The revision of the underlying store."""
        return self._store.revision

    async def range(self, request: Range) -> RangeResult:
        """Reads a range of keys, and decrypts the values if they are Secrets."""
        result = await self._store.range(request)
        return await self._opened_all(result) if request.key.startswith(SECRETS) else result

    async def txn(self, request: Txn) -> TxnResult:
        """Runs a transaction. If it touches Secrets, it encrypts those written and decrypts those read."""
        if not any(not isinstance(op, Txn) and op.key.startswith(SECRETS) for op in request.success):
            return await self._store.txn(request)
        success = [await self.sealed(op) if isinstance(op, Put) else op for op in request.success]
        result = await self._store.txn(replace(request, success=success))
        responses = [
            await self._opened_all(each) if isinstance(each, RangeResult) else each
            for each in result.responses
        ]
        return replace(result, responses=responses)

    def watch(
        self, key: bytes, range_end: bytes = b"", *, start_revision: int = 0, prev_kv: bool = False
    ) -> Watch:
        """Watches a range of keys, and decrypts the events if they are about Secrets."""
        watch = self._store.watch(key, range_end, start_revision=start_revision, prev_kv=prev_kv)
        return _SecretsWatch(watch, self) if key.startswith(SECRETS) else watch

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
        if self._keys.trust.stage < pb.MOVING or not put.key.startswith(SECRETS):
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
            log.warning("cannot decrypt a Secret", key=kv.key, why=error)
            return kv

    async def _opened_all(self, result: RangeResult) -> RangeResult:
        return replace(result, kvs=[await self.opened(kv) for kv in result.kvs])

    async def behind(self) -> AsyncIterator[Sequence[KeyValue]]:
        """The Secrets that the newest key has not sealed, page by page. Raises: StoreUnavailable."""
        start = SECRETS
        while True:
            page = await self._store.range(Range(start, prefix_end(SECRETS), limit=_PAGE_KEYS))
            yield [
                kv
                for kv in page.kvs
                if is_plain(kv.value) or 0 < key_number(kv.value) < len(self._keys.keyring.secret_keys)
            ]
            if not page.more:
                return
            start = page.kvs[-1].key + b"\0"

    async def reseal(self) -> None:
        """Seals all Secrets with the newest key, and again when another master has taken it up. Endless."""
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
        unchanged = Compare(kv.key, Target.MOD, Result.EQUAL, kv.mod_revision)
        if is_plain(value := (await self.opened(kv)).value):
            await self.txn(Txn([unchanged], [Put(kv.key, value, kv.lease)]))


class _SecretsWatch:
    def __init__(self, watch: Watch, store: SealedStore) -> None:
        self._watch = watch
        self._opened = store.opened
        self.request_progress = watch.request_progress
        self.close = watch.close

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchBatch:
        batch, opened = await anext(self._watch), self._opened
        events = [
            Event(each.type, await opened(each.kv), each.prev_kv and await opened(each.prev_kv))
            for each in batch.events
        ]
        return WatchBatch(batch.revision, events)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

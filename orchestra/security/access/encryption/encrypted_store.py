"""Encryption at rest: a wrapper of the key-value store that encrypts Secrets on write and decrypts on read.

The Raft log, snapshots and etcd's API therefore never contain their plain text. The same applies to the
resources that `orchestra cluster encrypt` has added.

An encrypted value consists of `_MARKER`, the number of the encryption key in two bytes, and the ciphertext.
So reads recognize it by `_MARKER`, whatever its resource is. The encryption keys are the list `secret_keys`
in the cluster's keyring, and new values use the newest one. The entry's key in the store, such as
/registry/secrets/default/db, is the associated data. Writes are encrypted from the stage MOVING on.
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

_OBJECT_PREFIX: Final = REGISTRY.encode()
# No protobuf message begins with a zero byte, so an unencrypted object never has this prefix.
_MARKER: Final = b"\0sealed1"
_HEAD_BYTES: Final = len(_MARKER) + 2
# How many objects are read and rewritten at once when existing objects are encrypted.
_OBJECTS_PER_PAGE: Final = 16
# How many values of a result are scanned before yielding to the event loop.
_VALUES_PER_STEP: Final = 2000
_RETRY_SECONDS: Final = 1.0


def key_number(value: bytes) -> int:
    """Returns the position of a value's encryption key in the keyring, from 1, or 0 for plain text."""
    return int.from_bytes(value[len(_MARKER) : _HEAD_BYTES]) if value.startswith(_MARKER) else 0


def decrypt_value(kv: KeyValue, encryption_key: bytes) -> bytes:
    """Returns the plain text of an encrypted value. Raises: ValueError."""
    return unseal(encryption_key, kv.value[_HEAD_BYTES:], kv.key)


def is_plaintext_object(value: bytes) -> bool:
    """Whether a value is an unencrypted API object, as opposed to ciphertext or any other data."""
    # A serialized API object begins with the protobuf tag of its field 1, `metadata`.
    return value.startswith(b"\x0a")


def _has_encrypted(kvs: Sequence[KeyValue]) -> bool:
    return any(kv.value.startswith(_MARKER) and kv.key.startswith(_OBJECT_PREFIX) for kv in kvs)


class EncryptedStore:
    """A `Store` that encrypts.

    It supports only transactions like those of the ObjectStore: all puts are in the `success` branch, and no
    branch has both reads and writes.
    """

    def __init__(self, store: Store, keys: MasterKeys) -> None:
        self._store = store
        self._keys = keys
        self.lease_grant = store.lease_grant
        self.lease_revoke = store.lease_revoke
        self.lease_keep_alive = store.lease_keep_alive
        self.compact = store.compact
        # The key prefixes of all encrypted resources, and the length of `Trust.encrypted` when they were
        # computed. That list only grows, so its length shows whether they are current. An empty `Trust` gives
        # the prefix of Secrets alone.
        self._encrypted_prefixes = encrypted_resources.prefixes(pb.Trust())
        self._added_resource_count = 0

    @property
    def revision(self) -> int:
        return self._store.revision

    def encrypts(self, kind: Kind) -> bool:
        """Whether a kind is configured for encryption, even if the stage MOVING has not been reached yet."""
        return kind.prefix.encode().startswith(self._prefixes())

    def _prefixes(self) -> tuple[bytes, ...]:
        count = len(self._keys.trust.encrypted)
        if count != self._added_resource_count:
            self._encrypted_prefixes = encrypted_resources.prefixes(self._keys.trust)
            self._added_resource_count = count
        return self._encrypted_prefixes

    async def range(self, request: Range) -> RangeResult:
        result = await self._store.range(request)
        for first in range(0, len(result.kvs), _VALUES_PER_STEP):
            if first:
                await yield_if_due(for_response=True)
            if _has_encrypted(result.kvs[first : first + _VALUES_PER_STEP]):
                return await self._decrypt_all(result)
        return result

    async def txn(self, request: Txn) -> TxnResult:
        """Runs a transaction. It encrypts the objects that need it, and decrypts those that it reads."""
        prefixes = self._prefixes()
        if any(isinstance(op, Put) and op.key.startswith(prefixes) for op in request.success):
            success = [await self.encrypt_put(op) if isinstance(op, Put) else op for op in request.success]
            request = replace(request, success=success)
        result = await self._store.txn(request)
        if not (result.responses and isinstance(result.responses[0], RangeResult)):
            return result
        responses = [
            await self._decrypt_all(each) if isinstance(each, RangeResult) else each
            for each in result.responses
        ]
        return replace(result, responses=responses)

    def watch(
        self, key: bytes, range_end: bytes = b"", *, start_revision: int = 0, prev_kv: bool = False
    ) -> Watch:
        watch = self._store.watch(key, range_end, start_revision=start_revision, prev_kv=prev_kv)
        return _DecryptingWatch(watch, self) if key.startswith(_OBJECT_PREFIX) else watch

    async def _encryption_key(self, number: int) -> bytes:
        """Returns an encryption key. Waits up to WAIT_SECONDS if this master has not received it yet."""
        keys = self._keys
        try:
            async with asyncio.timeout(WAIT_SECONDS):
                await keys.wait_until(lambda: len(keys.keyring.secret_keys) >= number)
        except TimeoutError:
            raise NotProposed("this master does not have the key for Secrets: start one that has") from None
        return keys.keyring.secret_keys[number - 1]

    async def encrypt_put(self, put: Put) -> Put:
        """Returns the put with its value encrypted, if its resource needs that. Raises: NotProposed."""
        if self._keys.trust.stage < pb.MOVING or not put.key.startswith(self._prefixes()):
            return put
        # Use the newest encryption key. If the keyring has none yet, wait for the first.
        number = max(len(self._keys.keyring.secret_keys), 1)
        ciphertext = seal(await self._encryption_key(number), put.value, put.key)
        return replace(put, value=_MARKER + number.to_bytes(2) + ciphertext)

    async def decrypt(self, kv: KeyValue) -> KeyValue:
        """Returns a key-value pair with its value decrypted.

        A damaged value is returned unchanged, and its reader reports it like any other undecodable value.
        """
        number = key_number(kv.value)
        if not number:
            return kv
        try:
            return replace(kv, value=decrypt_value(kv, await self._encryption_key(number)))
        except ValueError as error:
            log.warning("cannot decrypt an object", key=kv.key, why=error)
            return kv

    async def _decrypt_all(self, result: RangeResult) -> RangeResult:
        return replace(result, kvs=[await self.decrypt(kv) for kv in result.kvs])

    async def pages_to_encrypt(self) -> AsyncIterator[Sequence[KeyValue]]:
        """Yields pages of the objects that are unencrypted, or have an old encryption key.

        Raises: StoreUnavailable.
        """
        for prefix in self._prefixes():
            start: bytes | None = prefix
            while start is not None:
                page = await self._store.range(Range(start, prefix_end(prefix), limit=_OBJECTS_PER_PAGE))
                yield [
                    kv
                    for kv in page.kvs
                    if is_plaintext_object(kv.value)
                    or 0 < key_number(kv.value) < len(self._keys.keyring.secret_keys)
                ]
                start = page.kvs[-1].key + b"\0" if page.more else None

    async def keep_encrypted(self) -> None:
        """Runs `encrypt_all` after each change of the cluster's keys or settings, until it is cancelled."""
        keys = self._keys
        await keys.wait_until(lambda: keys.trust.stage >= pb.MOVING and keys.has_keyring)
        while True:
            version = keys.trust.version
            try:
                await self.encrypt_all()
            except StoreUnavailable as error:
                log.info("cannot encrypt the Secrets yet", why=error)
                await asyncio.sleep(_RETRY_SECONDS)
            else:
                await keys.wait_for_newer(version)

    async def encrypt_all(self) -> None:
        """Encrypts all objects of the encrypted resources with the newest key. Raises: StoreUnavailable."""
        async for page in self.pages_to_encrypt():
            await asyncio.gather(*map(self._rewrite, page))

    async def _rewrite(self, kv: KeyValue) -> None:
        unchanged = Compare(kv.key, CompareTarget.MOD, CompareResult.EQUAL, kv.mod_revision)
        value = (await self.decrypt(kv)).value
        if is_plaintext_object(value):
            await self.txn(Txn([unchanged], [Put(kv.key, value, kv.lease)]))


class _DecryptingWatch:
    """A `Watch` that decrypts the values in its events."""

    def __init__(self, watch: Watch, store: EncryptedStore) -> None:
        self._watch = watch
        self._decrypt = store.decrypt
        self.request_progress = watch.request_progress
        self.close = watch.close
        self._is_decrypting = False

    @property
    def read_revision(self) -> int:
        """The revision up to which all events have been delivered."""
        # The inner watch counts a batch as delivered while we are still decrypting it. Return 0 meanwhile, so
        # that the caller does not believe that it has seen those events.
        return 0 if self._is_decrypting else self._watch.read_revision

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchBatch:
        batch = await anext(self._watch)
        decrypt = self._decrypt
        if not any(
            each.kv.value.startswith(_MARKER) or (each.prev_kv and each.prev_kv.value.startswith(_MARKER))
            for each in batch.events
        ):
            return batch
        self._is_decrypting = True
        events = [
            Event(each.type, await decrypt(each.kv), await decrypt(each.prev_kv) if each.prev_kv else None)
            for each in batch.events
        ]
        self._is_decrypting = False
        return WatchBatch(batch.revision, events)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

"""Each master's cache of the stored credentials and of the Trust record, and all writes to them.

Credentials are written by optimistic concurrency. A caller supplies a plan: a function that reads the cache
and returns the credentials to write and to remove. The transaction succeeds only if no master has written
since the cache was read, and otherwise the plan runs again. To detect that, every write also updates the key
`store_layout.CHANGES`.
"""

import asyncio
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError, BadRequest, Conflict, OrchestraError, Unavailable
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.copying import copy_of
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import trust_v1_pb2 as pb
from orchestra.security.access.keyring import store_layout
from orchestra.security.access.keyring import trust as trust_record
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.store.kv.contract import Store, StoreUnavailable
from orchestra.store.mvcc.errors import Compacted
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    KeyValue,
    Op,
    Put,
    Range,
)

log = get_logger("access")

_RANGE_END: Final = prefix_end(store_layout.PREFIX)
# The first and the longest delay before a retry.
_RETRY_MS: Final = (50, 2000)
# The attempts for one write. Each conflict means that another master has written, so there is progress.
_ATTEMPTS_MAX: Final = 64

# The credentials to write, and those to remove.
CredentialChange = tuple[Sequence[pb.Credential], Sequence[pb.Credential]]
# The limit on the credentials in one transaction. A transaction has at most 128 operations, and one of them
# writes the key `store_layout.CHANGES`.
_CHANGED_MAX: Final = 127


@dataclass(slots=True, eq=False)
class _PendingChange:
    """A caller's change that waits to be written."""

    plan: Callable[[], CredentialChange]
    # What the plan returned or raised when it last ran.
    outcome: CredentialChange | OrchestraError = ((), ())
    # Whether `outcome` is final, so that the plan must not run again.
    is_finished: bool = False


class CredentialCache:
    """The cache. It reads this master's own copy of the store, so authentication works without a quorum.

    `members` returns the names of the masters that replicate the store with Raft. The result is empty if the
    cluster uses an external etcd as its store instead. `keys` is about cryptographic keys, not store keys.
    """

    def __init__(
        self, store: Store, keys: MasterKeys, clock: Clock, members: Callable[[], Collection[str]]
    ) -> None:
        self.keys = keys
        self.members = members
        # The credentials by their ID, and those with a certificate also by their public key.
        self.by_id: dict[str, pb.Credential] = {}
        self.by_key: dict[bytes, pb.Credential] = {}
        # The IDs of the credentials for each node name. There are several only if an administrator has added
        # a node under a name that already had one.
        self.by_node: dict[str, tuple[str, ...]] = {}
        # The IDs of the records of providers' users who have ever been revoked, by each of their accounts.
        self.revoked_by_account: dict[str, set[str]] = {}
        # Called when a credential has been removed. The master then authenticates all connected nodes again.
        self.on_removal: Callable[[], None] = lambda: None
        # Called in place of `on_removal` if the credential was a dashboard session. Checking all nodes at
        # every logout would be too much work.
        self.on_session_end: Callable[[], None] = lambda: None
        self._store = GuardedStore(store)
        self._clock = clock
        self._revision = 0
        # Whenever `_revision` advances, this event is set to wake its waiters, and a new one takes its place.
        self._advanced = asyncio.Event()
        self._writing = asyncio.Lock()
        # The changes that wait to be written, as an ordered set.
        self._pending: dict[_PendingChange, None] = {}
        # Whether this process has registered the master's public key in the Trust record.
        self._is_registered = False

    def now_seconds(self) -> int:
        return self._clock.wall_ns() // NS_PER_SECOND

    async def load(self) -> None:
        """Fills the cache. Raises: StoreUnavailable."""
        result = await self._store.unguarded.range(Range(store_layout.PREFIX, _RANGE_END, serializable=True))
        self.by_id.clear()
        self.by_key.clear()
        self.by_node.clear()
        self.revoked_by_account.clear()
        self._apply(result.kvs, result.revision)
        # Credentials may have been removed while no watch was running.
        self.on_removal()

    async def follow(self) -> None:
        """Keeps the cache current after `load`. It runs until it is cancelled."""
        backoff = Backoff(*_RETRY_MS)
        is_loaded = True
        while True:
            try:
                if not is_loaded:
                    await self.load()
                with self._store.unguarded.watch(
                    store_layout.PREFIX, _RANGE_END, start_revision=self._revision + 1
                ) as watch:
                    async for batch in watch:
                        backoff.reset()
                        self._apply([event.kv for event in batch.events], batch.revision)
            except (Compacted, StoreUnavailable) as error:
                log.debug("cannot follow the credentials", why=error)
            is_loaded = False
            await asyncio.sleep(backoff.next_ms() / 1000)

    def _apply(self, kvs: Sequence[KeyValue], revision: int) -> None:
        for kv in kvs:
            try:
                if kv.key == store_layout.TRUST:
                    self.keys.adopt(pb.Trust.FromString(kv.value))
                elif kv.key.startswith(store_layout.CREDENTIALS):
                    self._apply_credential(kv)
            except (*PARSE_ERRORS, BadRequest) as error:
                log.warning("ignored a key that no master has written", key=kv.key, why=error)
        self._revision = revision
        self._advanced.set()
        self._advanced = asyncio.Event()

    def _apply_credential(self, kv: KeyValue) -> None:
        id_ = kv.key.removeprefix(store_layout.CREDENTIALS).decode(errors="replace")
        old = self.by_id.get(id_, pb.Credential())
        self._set(id_, None)
        # The watch event of a deletion has an empty value.
        if kv.value:
            new = pb.Credential.FromString(kv.value)
            self._set(id_, new)
            if new.session.provider.next_renewal_seconds or new.provider_user.HasField("revocation"):
                # Connections have cached a session's expiry and groups, and that an ID token is valid.
                self.on_session_end()
        elif old.HasField("session"):
            self.on_session_end()
        elif old.type != pb.Credential.PROVIDER_USER:
            self.on_removal()

    def _set(self, id_: str, new: pb.Credential | None) -> None:
        """Replaces a credential in all indexes, or removes it if `new` is None."""
        if (old := self.by_id.pop(id_, None)) is not None:
            self.by_key.pop(old.public_key, None)
            if others := tuple(each for each in self.by_node.pop(old.name, ()) if each != id_):
                self.by_node[old.name] = others
            for account in old.provider_user.accounts:
                self.revoked_by_account.get(account, set()).discard(id_)
        if new is None:
            return
        self.by_id[id_] = new
        if new.public_key:
            self.by_key[new.public_key] = new
        if new.type == pb.Credential.NODE:
            self.by_node[new.name] = (*self.by_node.get(new.name, ()), id_)
        if new.provider_user.HasField("revocation"):
            for account in new.provider_user.accounts:
                self.revoked_by_account.setdefault(account, set()).add(id_)

    async def catch_up(self) -> int:
        """Waits until the cache has every change so far, and returns the last one's revision.

        Raises: ApiError.
        """
        last = await self._store.get(store_layout.CHANGES)
        revision = 0 if last is None else last.mod_revision
        await self._wait_for_revision(revision)
        return revision

    async def wait_until_current(self) -> None:
        """Like `catch_up`, but retries until the store answers."""
        backoff = Backoff(*_RETRY_MS)
        while True:
            try:
                await self.catch_up()
            except ApiError as error:
                log.debug("cannot tell yet whether the cached credentials are current", why=error)
                await asyncio.sleep(backoff.next_ms() / 1000)
            else:
                return

    @property
    def revision(self) -> int:
        """The store revision that the cache reflects."""
        return self._revision

    async def wait_for_change(self, revision: int) -> None:
        """Waits until the cache is newer than `revision`."""
        await self._wait_for_revision(revision + 1)

    async def wait_ready(self) -> None:
        """Waits until this master has the newest keyring, and so can issue credentials. Raises: ApiError."""
        await self.catch_up()
        await self.keys.wait_ready()

    async def _wait_for_revision(self, revision: int) -> None:
        while self._revision < revision:
            await self._advanced.wait()

    async def change_credentials(self, plan: Callable[[], CredentialChange]) -> CredentialChange:
        """Runs `plan`, atomically writes the change that it returns, and returns it. Raises: ApiError.

        Concurrent calls share a transaction, so that thousands of machines can join at once.
        """
        pending = _PendingChange(plan)
        self._pending[pending] = None
        try:
            async with self._writing:
                for _ in range(_ATTEMPTS_MAX):
                    if pending.is_finished:
                        break
                    await self._write_pending()
        finally:
            self._pending.pop(pending, None)
        if not pending.is_finished:
            raise Conflict("other masters keep changing the credentials: try again")
        if isinstance(pending.outcome, OrchestraError):
            raise pending.outcome
        return pending.outcome

    async def _write_pending(self) -> None:
        """Tries once to write the oldest pending changes in one transaction."""
        unchanged = Compare(
            store_layout.CHANGES, CompareTarget.MOD, CompareResult.EQUAL, await self.catch_up()
        )
        planned, changed = self._plan_together()
        ops: list[Op] = [
            Put(_key(id_), new.SerializeToString()) if new is not None else DeleteRange(_key(id_))
            for id_, new in changed.items()
        ]
        try:
            if ops and not await self._commit(unchanged, ops):
                return
        except BaseException:
            # The transaction may have been applied, so none of its plans may run again.
            for each in planned:
                each.outcome = Unavailable("the master cannot tell whether the credentials were stored")
            self._finish(planned)
            raise
        self._finish(planned)

    def _finish(self, planned: Sequence[_PendingChange]) -> None:
        for each in planned:
            each.is_finished = True
            self._pending.pop(each, None)

    def _plan_together(self) -> tuple[list[_PendingChange], dict[str, pb.Credential | None]]:
        """Runs pending plans in order, each on the cache as the earlier plans would leave it.

        Returns the changes that fit into one transaction, and the new credentials by ID (None to delete one).
        The cache is restored afterwards.
        """
        planned: list[_PendingChange] = []
        changed: dict[str, pb.Credential | None] = {}
        before: dict[str, pb.Credential | None] = {}
        try:
            for pending in islice(self._pending, _CHANGED_MAX):
                written: Sequence[pb.Credential] = ()
                removed: Sequence[pb.Credential] = ()
                try:
                    pending.outcome = written, removed = pending.plan()
                except OrchestraError as error:
                    pending.outcome = error
                if planned and len(changed) + len(written) + len(removed) > _CHANGED_MAX:
                    break
                planned.append(pending)
                for id_, new in [
                    *((each.id, each) for each in written),
                    *((each.id, None) for each in removed),
                ]:
                    before.setdefault(id_, self.by_id.get(id_))
                    changed[id_] = new
                    self._set(id_, new)
        finally:
            for id_ in before:
                self._set(id_, None)
            for id_, old in before.items():
                self._set(id_, old)
        return planned, changed

    async def change_trust(self, change: Callable[[pb.Trust, pb.Keyring], None]) -> None:
        """Lets `change` edit copies of the newest Trust record and of the keyring, and stores the record.

        `change` runs again after a conflict. Raises: ApiError.
        """
        keys = self.keys
        for _ in range(_ATTEMPTS_MAX):
            kv = await self._store.get(store_layout.TRUST)
            stored = pb.Trust.FromString(kv.value if kv else b"")
            keys.adopt(stored)
            # `keys.trust` is now the newest record. Unlike `stored`, it has content even if the record is
            # missing from the store, so this write can create it again.
            trust = copy_of(keys.trust)
            if keys.path is None and not trust.keyring_version:
                # The first keyring is yet to be created. Without a key file, this master loses its private
                # key at a restart, so the record will hold the keyring unencrypted, in `clear_keyring`.
                trust.clear_keyring.SetInParent()
            change(trust, copy_of(keys.keyring))
            if trust == stored:
                return
            trust.version += 1
            unchanged = Compare(
                store_layout.TRUST, CompareTarget.MOD, CompareResult.EQUAL, kv.mod_revision if kv else 0
            )
            if await self._commit(unchanged, [Put(store_layout.TRUST, trust.SerializeToString())]):
                return
        raise Conflict("other masters keep changing the cluster's keys: try again")

    async def bump_revision(self) -> None:
        """Makes a dummy write, which advances the store's revision. Raises: ApiError.

        It helps to purge old, unencrypted data after encryption at rest is turned on. A compaction discards
        only the history before a revision, and Raft takes a new snapshot only if its log has grown.
        """
        await self._wait_for_revision(
            (await self._store.commit((), [Put(store_layout.CHANGES, b"")])).revision
        )

    async def _commit(self, unchanged: Compare, ops: Sequence[Op]) -> bool:
        commit = await self._store.commit([unchanged], [*ops, Put(store_layout.CHANGES, b"")])
        if commit.succeeded:
            await self._wait_for_revision(commit.revision)
        return commit.succeeded

    async def maintain_trust(self) -> None:
        """Runs `_confirm_trust` after each change of the Trust record, until it is cancelled."""
        keys = self.keys
        backoff = Backoff(*_RETRY_MS)
        last_logged_error = ""
        await keys.wait_until(lambda: keys.trust.stage != pb.OPEN)
        while True:
            version = keys.trust.version
            try:
                await self._confirm_trust()
            except OrchestraError as error:
                if str(error) != last_logged_error:
                    last_logged_error = str(error)
                    log.info("cannot confirm the cluster's keys yet", why=last_logged_error)
                await asyncio.sleep(backoff.next_ms() / 1000)
            else:
                backoff.reset()
                await keys.wait_for_newer(version)

    async def _confirm_trust(self) -> None:
        """Saves this master's key file, reports its progress in the Trust record, and shares the keyring.

        The progress goes into this master's entry in `trust.masters`: the stage, the keyring version, and the
        length of `trust.encrypted`, each as saved in the key file. Commands such as `orchestra cluster
        secure` wait until the entries of all masters are up to date.
        """
        keys = self.keys
        stage = keys.trust.stage
        keyring_version = keys.keyring.version
        # `trust.encrypted` lists the resource types that are encrypted at rest. Items are never removed, so
        # the length identifies the version of the list.
        encrypted = len(keys.trust.encrypted)
        # A master reports these values only after it has saved them.
        await keys.save()

        def change(trust: pb.Trust, keyring: pb.Keyring) -> None:
            members = self.members()
            if members and keys.name not in members:
                return
            # Write this master's public key only once per process, unless its entry is gone. With an external
            # etcd, two masters may have the same name, and would then keep replacing each other's public key.
            if not self._is_registered or keys.name not in trust.masters:
                trust_record.register_master(trust, keys.name, keys.public_key)
                trust.masters[keys.name].hosts[:] = sorted(
                    {*keys.hosts, trust_record.ENFORCES_USER_REVOCATION}
                )
            own = trust.masters[keys.name]
            if own.public_key == keys.public_key:
                # `stage_max` is normally SECURE. It is OPEN if one of this master's ports cannot switch to
                # TLS. The master then reports the stage OPEN, so `orchestra cluster secure` does not proceed.
                own.stage = min(stage, keys.stage_max)
                own.keyring_version = keyring_version
                own.encrypted = encrypted
            trust_record.distribute_keys(trust, keyring, members, self.now_seconds())

        await self.change_trust(change)
        self._is_registered = True


def _key(id_: str) -> bytes:
    return store_layout.CREDENTIALS + id_.encode()

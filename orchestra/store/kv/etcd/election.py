"""Elects the leader among the masters, when the store is an external etcd.

As in etcd's own elections, a master becomes the leader by creating LEADER_KEY, which etcd deletes when the
master's etcd lease expires. Each write of the leader is a transaction with the conditions `EtcdTerm.guards`:
LEADER_KEY must still have the same create revision. So etcd refuses the writes of a former leader.
"""

import asyncio
from collections.abc import Sequence
from types import TracebackType
from typing import Final, Self

from orchestra.aio.backoff import Backoff
from orchestra.aio.supervisor import Supervisor
from orchestra.base.clock import Clock, SystemClock
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.election import LEADER_KEY, Leader, decode_leader, encode_leader
from orchestra.store.kv.etcd.store import EtcdStore
from orchestra.store.mvcc.errors import CommandRefused, Compacted, LeaseNotFound
from orchestra.store.mvcc.model import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    KeyValue,
    Put,
    Range,
    RangeResult,
    Txn,
)

log = get_logger("store.etcd.election")

TTL_SECONDS: Final = 5
RESIGN_SECONDS: Final = 1.0
# The first and the longest pause before a failed request to etcd is retried.
RETRY_MS: Final = 50
RETRY_MS_MAX: Final = 1000
# The leader steps down after 9/10 of the TTL without a renewal, since etcd's clock may run faster.
_SAFE_TENTHS: Final = 9


class EtcdTerm:
    """One term as leader; implements `LeaderTerm`. `revision` is the create revision of LEADER_KEY."""

    __slots__ = ("_over", "guards", "revision")

    def __init__(self, revision: int) -> None:
        self.revision = revision
        self.guards: Sequence[Compare] = (
            Compare(LEADER_KEY, CompareTarget.CREATE, CompareResult.EQUAL, revision),
        )
        self._over = asyncio.Event()

    @property
    def is_over(self) -> bool:
        """Whether this master has stopped leading. etcd may still have its key."""
        return self._over.is_set()

    def end(self) -> None:
        self._over.set()

    async def over(self) -> None:
        """Waits until `is_over` is true. The master must then stop its controllers."""
        await self._over.wait()


class EtcdElection:
    """Implements `LeaderElection`. The master is a candidate inside `async with`.

    `close` gives up the leadership, so that another master takes over immediately. It needs `store` for that,
    so close `store` only afterwards.

    name, address: this master's name and API address, which the other masters see while it leads.
    ttl_seconds: the lease's TTL, and so how long LEADER_KEY can outlast a crashed leader; at least 2.
    """

    def __init__(
        self,
        store: EtcdStore,
        name: str,
        address: str,
        *,
        ttl_seconds: int = TTL_SECONDS,
        clock: Clock | None = None,
    ) -> None:
        self._store = store
        self._me = Leader(name, address)
        self._ttl_seconds = max(ttl_seconds, 2)
        self._clock = clock or SystemClock()
        self.supervisor = Supervisor("election", rng=store.rng)
        self._backoff = Backoff(RETRY_MS, RETRY_MS_MAX, rng=store.rng)
        self._leader: Leader | None = None
        # The current term, while this master leads.
        self._term: EtcdTerm | None = None
        # Set, and then replaced by a new event, at each change of the leader.
        self._changed = asyncio.Event()
        # Wakes the callers of `won`. It is set when a term begins, and when the election is closed.
        self._won = asyncio.Event()
        self._closed = False
        # The id of this master's lease, or 0 if it has none.
        self._lease = 0
        # The monotonic time just before the last successful grant or renewal was requested.
        self._renewed_ns = 0
        # The create revision of LEADER_KEY in this master's latest term, or 0 if it has never led.
        self._last_term_revision = 0

    async def __aenter__(self) -> Self:
        self.supervisor.start("campaign", self._campaign)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Leaves the election. A leader resigns, for which it waits at most RESIGN_SECONDS."""
        self._closed = True
        self._end_term()
        self._won.set()
        await self.supervisor.stop()
        if self._lease:
            try:
                async with asyncio.timeout(RESIGN_SECONDS):
                    await self._store.lease_revoke(self._lease)
            except (StoreUnavailable, CommandRefused, TimeoutError) as error:
                log.info("could not resign: the lease will expire", why=error)
            self._lease = 0
        self._set_leader(None)

    @property
    def leader(self) -> Leader | None:
        """The current leader, which may be this master, or None if it is unknown."""
        return self._leader

    async def won(self) -> EtcdTerm:
        """Waits until this master leads. Raises: StoreUnavailable once closed."""
        while True:
            if self._closed:
                raise StoreUnavailable("the leader election is closed")
            if self._term is not None:
                return self._term
            await self._won.wait()

    async def changed(self) -> None:
        """Waits until `leader` changes."""
        await self._changed.wait()

    async def depose(self, address: str) -> None:
        """Ends the term of the master at this address, if it leads. Raises: StoreUnavailable."""
        key, _ = await self._find_key()
        leader = None if key is None else decode_leader(key.value)
        if key is not None and leader is not None and leader.address == address:
            await self._store.txn(Txn(EtcdTerm(key.create_revision).guards, [DeleteRange(LEADER_KEY)]))

    def _set_leader(self, leader: Leader | None) -> None:
        if leader != self._leader:
            self._leader = leader
            self._changed.set()
            self._changed = asyncio.Event()

    async def _campaign(self) -> None:
        while True:
            try:
                key, revision = await self._find_key()
                if key is None:
                    self._set_leader(None)
                    await self._create_key(revision)
                elif self._lease and key.lease == self._lease:
                    await self._handle_own_key(key.create_revision)
                else:
                    self._set_leader(_decode_key(key))
                    await self._wait_changed(revision)
                self._backoff.reset()
            except (StoreUnavailable, LeaseNotFound, Compacted) as error:
                if self._store.closed:
                    self._closed = True
                    self._won.set()
                    return
                wait_ms = self._backoff.next_ms()
                log.info("cannot stand for election now", why=error, wait_ms=wait_ms)
                await asyncio.sleep(wait_ms / 1000)

    async def _find_key(self) -> tuple[KeyValue | None, int]:
        """Returns LEADER_KEY if it exists, and etcd's current revision."""
        result = await self._store.range(Range(LEADER_KEY))
        return (result.kvs[0] if result.kvs else None), result.revision

    async def _create_key(self, revision: int) -> None:
        """Tries to create the key, which was absent at etcd's `revision`, and leads if that works."""
        if self._lease:
            await self._renew()
        else:
            requested_ns = self._clock.monotonic_ns()
            self._lease = await self._store.lease_grant(self._ttl_seconds)
            self._renewed_ns = requested_ns
        absent = Compare(LEADER_KEY, CompareTarget.CREATE, CompareResult.EQUAL, 0)
        put = Put(LEADER_KEY, encode_leader(self._me, term=revision), self._lease)
        # If this succeeds but the response is lost, `_campaign` later recognizes the key by its lease.
        result = await self._store.txn(Txn(compare=(absent,), success=(put,), failure=(Range(LEADER_KEY),)))
        if result.succeeded:
            await self._lead(result.revision)
            return
        existing = result.responses[0]
        if isinstance(existing, RangeResult) and existing.kvs:
            self._set_leader(_decode_key(existing.kvs[0]))

    async def _handle_own_key(self, create_revision: int) -> None:
        """Handles a leader key that has this master's lease, although this master does not lead.

        Either the response to the key's creation was lost, and the term starts now. Or this master has ended
        the term while the lease was still valid, and now revokes the lease to delete the key. If it led again
        with the same key, etcd would accept writes from the ended term that are still in flight.
        """
        if create_revision == self._last_term_revision:
            lease = self._lease
            self._lease = 0
            await self._store.lease_revoke(lease)
        else:
            await self._renew()
            await self._lead(create_revision)

    async def _renew(self) -> None:
        """Renews the lease. Raises: LeaseNotFound, StoreUnavailable.

        It records the time before the request, so that this master never overestimates the remaining TTL.
        """
        requested_ns = self._clock.monotonic_ns()
        try:
            await self._store.lease_keep_alive(self._lease)
        except LeaseNotFound:
            self._lease = 0
            raise
        self._renewed_ns = requested_ns

    async def _lead(self, create_revision: int) -> None:
        """Leads until the lease may have expired, LEADER_KEY has changed, or `EtcdTerm.end` is called."""
        self._last_term_revision = create_revision
        term = self._term = EtcdTerm(create_revision)
        self._set_leader(self._me)
        self._won.set()
        log.info("elected leader", name=self._me.name, revision=create_revision)
        tasks = [
            asyncio.ensure_future(self._keep_lease_alive()),
            asyncio.ensure_future(self._wait_changed(create_revision)),
            asyncio.ensure_future(term.over()),
        ]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._end_term()
            log.info("stopped leading", name=self._me.name, revision=create_revision)
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        for task in done:
            task.result()

    def _end_term(self) -> None:
        if self._term is not None:
            self._term.end()
            self._term = None
            self._won = asyncio.Event()
            self._set_leader(None)

    async def _keep_lease_alive(self) -> None:
        """Renews the lease after each third of its TTL. Returns when it may have expired."""
        ttl_ns = self._ttl_seconds * NS_PER_SECOND
        while True:
            left_ns = self._renewed_ns + ttl_ns * _SAFE_TENTHS // 10 - self._clock.monotonic_ns()
            if left_ns <= 0:
                return
            due_ns = self._renewed_ns + ttl_ns // 3 - self._clock.monotonic_ns()
            if due_ns > 0:
                await asyncio.sleep(due_ns / NS_PER_SECOND)
                continue
            try:
                async with asyncio.timeout(left_ns / NS_PER_SECOND):
                    await self._renew()
            except TimeoutError:
                continue
            except StoreUnavailable as error:
                log.warning("the leader's lease could not be renewed", why=error)
                await asyncio.sleep(min(self._backoff.next_ms() / 1000, left_ns / NS_PER_SECOND))
                continue
            except LeaseNotFound:
                return
            self._backoff.reset()

    async def _wait_changed(self, revision: int) -> None:
        """Waits until LEADER_KEY is written or deleted at a revision later than `revision`."""
        with self._store.watch(LEADER_KEY, start_revision=revision + 1) as watch:
            async for batch in watch:
                if batch.events:
                    return


def _decode_key(key: KeyValue) -> Leader | None:
    leader = decode_leader(key.value)
    if leader is None:
        log.warning("the leader's key is not readable", value=key.value)
    return leader

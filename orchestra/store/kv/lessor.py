"""Expires the key-value store's leases by the Raft leader's clock. The model is etcd's "lessor".

A lease is a time to live that keys can be attached to, as in etcd; it is not a Kubernetes Lease object. Only
the leader runs a lessor. It sleeps until a lease runs out, and then proposes the expiry to the Raft log.

Deadlines exist only in the leader's memory. A new leader starts each lease's countdown from the
`remaining_seconds` in the lease's replicated record. A "checkpoint" is a log entry that sets this field, so
that a restart or failover does not extend a long lease by much. The leader lowers the field only after some
lease has been granted or has expired, and when it shuts down. It uses no timer for that, so that an idle
store writes nothing. Renewing a lease whose field was lowered writes a checkpoint that restores the full time
to live.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence

from orchestra.aio.backoff import Backoff
from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_SECOND
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.mvcc.commands import LeaseCheckpoint, LeaseExpire, encode
from orchestra.store.mvcc.errors import LeaseNotFound
from orchestra.store.mvcc.leases import Lease, LeaseDeadlines
from orchestra.store.mvcc.machine import CommandResult, KvStateMachine

# The most leases that are expired, or checkpointed, at once.
BATCH_LEASES = 512
# `checkpoint` writes only the leases whose record overstates their remaining time by at least this much.
CHECKPOINT_SECONDS = 60
_RETRY_MS = 100
_RETRY_MS_MAX = 5000

# Appends an encoded command to the log, and returns its result once it is applied.
Propose = Callable[[bytes], Awaitable[CommandResult]]


class Lessor:
    """Keeps the deadlines of a state machine's leases, renews them, and proposes their expiry."""

    def __init__(
        self,
        machine: KvStateMachine,
        clock: Clock,
        propose: Propose,
        rng: random.Random | None = None,
        grace_ns: int = 0,
    ) -> None:
        """Starts the deadlines of the leases that exist already, each with `grace_ns` of extra time.

        The previous leader may have kept accepting renewals briefly before it noticed that it no longer led.
        The extra time keeps those leases from expiring early.
        """
        self._rng = rng
        self._machine = machine
        self._clock = clock
        self._propose = propose
        self._deadlines = LeaseDeadlines()
        self._changed = asyncio.Event()
        # Leases whose checkpoint has been proposed but not confirmed. It may yet be applied.
        self._checkpointing: set[int] = set()
        now_ns = clock.monotonic_ns()
        # When `checkpoint` last ran, and whether a grant has asked for the next one.
        self._checkpointed_ns = now_ns
        self._is_checkpoint_due = False
        for lease in machine.leases.values():
            self._deadlines.start(lease.lease, lease.remaining_seconds, now_ns + grace_ns)

    def granted(self, lease: Lease) -> None:
        """Starts the countdown of a lease. Call it after a grant has been applied."""
        now_ns = self._clock.monotonic_ns()
        self._deadlines.start(lease.lease, lease.ttl_seconds, now_ns)
        # If no leader lasts an hour, no lease of Events would otherwise ever expire, and they would pile up.
        if now_ns - self._checkpointed_ns >= CHECKPOINT_SECONDS * NS_PER_SECOND:
            self._is_checkpoint_due = True
        self._changed.set()

    def revoked(self, lease: int) -> None:
        """Drops the deadline of a lease. Call it after a revocation has been applied."""
        self._deadlines.forget(lease)

    def has_lease(self, lease: int) -> bool:
        return lease in self._machine.leases

    async def keep_alive(self, lease: int) -> int:
        """Renews a lease; returns its time to live in seconds. Raises: LeaseNotFound."""
        record = self._machine.leases.get(lease)
        if record is None:
            raise LeaseNotFound(lease)
        # A deadline only moves later, so `run` need not wake.
        self._deadlines.renew(lease, record.ttl_seconds, self._clock.monotonic_ns())
        if record.remaining_seconds < record.ttl_seconds or lease in self._checkpointing:
            # A checkpoint has lowered the record's remaining time, or is about to. Restore the full time to
            # live, so that the next leader does not end the lease early.
            await self._propose(encode(LeaseCheckpoint(((lease, record.ttl_seconds),))))
            # No checkpoint that was proposed earlier can be applied after this one.
            self._checkpointing.discard(lease)
        return record.ttl_seconds

    def remaining_seconds(self, lease: int) -> int:
        """The remaining time of a lease, in whole seconds. Raises: LeaseNotFound."""
        return self._deadlines.remaining_ns(lease, self._clock.monotonic_ns()) // NS_PER_SECOND

    async def expire_due(self) -> int:
        """Proposes the expiry of every lease that has run out; returns their number.

        Each lease with attached keys gets its own log entry, so its keys are deleted in a revision of their
        own, as in etcd. It then writes a checkpoint, if one is due.

        Raises: StoreUnavailable. The leases then stay due.
        """
        ended = 0
        while taken := self._deadlines.take_due(self._clock.monotonic_ns(), BATCH_LEASES):
            due = [lease for lease in taken if lease in self._machine.leases]
            for lease in set(taken).difference(due):
                self._deadlines.forget(lease)
            entries = [[lease] for lease in due if self._machine.leases[lease].keys]
            if without_keys := [lease for lease in due if not self._machine.leases[lease].keys]:
                entries.append(without_keys)
            outcomes = await asyncio.gather(*map(self._expire, entries), return_exceptions=True)
            for outcome in outcomes:
                if isinstance(outcome, BaseException):
                    raise outcome
            ended += len(due)
        if ended or self._is_checkpoint_due:
            await self.checkpoint()
        return ended

    async def _expire(self, leases: Sequence[int]) -> None:
        try:
            await self._propose(encode(LeaseExpire(leases)))
        except BaseException:
            self._deadlines.mark_due_again(leases)
            raise
        for lease in leases:
            # If the id exists, a client has granted it again since the expiry, and it has a new deadline.
            if lease not in self._machine.leases:
                self._deadlines.forget(lease)

    async def checkpoint(self) -> None:
        """Writes the remaining time of each lease whose record overstates it (see CHECKPOINT_SECONDS)."""
        self._checkpointed_ns = self._clock.monotonic_ns()
        self._is_checkpoint_due = False
        leases = self._deadlines.leases()
        for start in range(0, len(leases), BATCH_LEASES):
            # Computed for each batch, because leases may be renewed while the previous batch is written.
            remaining = self._outdated(leases[start : start + BATCH_LEASES])
            if not remaining:
                continue
            added = {lease for lease, _ in remaining} - self._checkpointing
            self._checkpointing |= added
            # If this raises, the proposal may still be applied later: the leases stay in the set.
            await self._propose(encode(LeaseCheckpoint(remaining)))
            self._checkpointing -= added

    def _outdated(self, leases: Sequence[int]) -> list[tuple[int, int]]:
        """Returns (lease, remaining seconds) for those of the leases that need a checkpoint."""
        now_ns = self._clock.monotonic_ns()
        outdated = []
        for lease in leases:
            record = self._machine.leases.get(lease)
            if record is None:
                continue
            seconds_left = self._deadlines.remaining_seconds(lease, now_ns)
            if record.remaining_seconds - seconds_left >= CHECKPOINT_SECONDS:
                outdated.append((lease, seconds_left))
        return outdated

    async def run(self) -> None:
        """Expires leases as they run out, until cancelled."""
        backoff = Backoff(_RETRY_MS, _RETRY_MS_MAX, rng=self._rng)
        while True:
            self._changed.clear()
            deadline_ns = self._deadlines.next_deadline_ns()
            wait_seconds = None
            if deadline_ns is not None:
                wait_seconds = max(deadline_ns - self._clock.monotonic_ns(), 0) / NS_PER_SECOND
            if wait_seconds != 0 and not self._is_checkpoint_due:
                try:
                    async with asyncio.timeout(wait_seconds):
                        await self._changed.wait()
                except TimeoutError:
                    pass
                continue
            try:
                await self.expire_due()
                backoff.reset()
            except StoreUnavailable:
                await asyncio.sleep(backoff.next_ms() / 1000)

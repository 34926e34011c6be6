"""The lessor: expires leases by the leader's clock. Its model is etcd's lessor.

Only the leader runs one. It proposes an expiry to the log when a lease runs out, and sleeps until then. It
checkpoints the remaining time of long leases only along with writes that happen anyway (an expiry, an orderly
stop), so that an idle store writes nothing and a restart still extends leases little.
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
from orchestra.store.mvcc.machine import CommandResult, Machine

EXPIRE_LEASES = 512
CHECKPOINT_SECONDS = 60
_RETRY_MS = 100
_RETRY_MS_MAX = 5000

Propose = Callable[[bytes], Awaitable[CommandResult]]


class Lessor:
    """Keeps the deadlines of a machine's leases, which start with the remaining time that it has recorded."""

    def __init__(
        self,
        machine: Machine,
        clock: Clock,
        propose: Propose,
        rng: random.Random | None = None,
        grace_ns: int = 0,
    ) -> None:
        """Starts the deadlines of the leases that exist already, each with `grace_ns` of extra time."""
        self._rng = rng
        self._machine = machine
        self._clock = clock
        self._propose = propose
        self._deadlines = LeaseDeadlines()
        self._changed = asyncio.Event()
        # Leases with a checkpoint that was proposed and may be applied yet.
        self._checkpointing: set[int] = set()
        now_ns = clock.monotonic_ns()
        for lease in machine.leases.values():
            self._deadlines.start(lease.lease, lease.remaining_seconds, now_ns + grace_ns)

    def granted(self, lease: Lease) -> None:
        """Starts the time of a lease that was granted."""
        self._deadlines.start(lease.lease, lease.ttl_seconds, self._clock.monotonic_ns())
        self._changed.set()

    def revoked(self, lease: int) -> None:
        """Drops a lease that was revoked."""
        self._deadlines.forget(lease)

    def knows(self, lease: int) -> bool:
        """Whether the machine has this lease."""
        return lease in self._machine.leases

    async def keep_alive(self, lease: int) -> int:
        """Renews a lease; returns its time to live in seconds. Raises: LeaseNotFound."""
        record = self._machine.leases.get(lease)
        if record is None:
            raise LeaseNotFound(lease)
        # A deadline only moves later, so `run` need not wake.
        self._deadlines.renew(lease, record.ttl_seconds, self._clock.monotonic_ns())
        if record.remaining_seconds < record.ttl_seconds or lease in self._checkpointing:
            # A checkpoint has, or soon will have, less time than this renewal gives: replace it, so that the
            # next leader does not end the lease early.
            await self._propose(encode(LeaseCheckpoint(((lease, record.ttl_seconds),))))
            # Earlier checkpoints are before this one in the log, or were dropped.
            self._checkpointing.discard(lease)
        return record.ttl_seconds

    def remaining_seconds(self, lease: int) -> int:
        """The remaining time of a lease, in whole seconds. Raises: LeaseNotFound."""
        return self._deadlines.remaining_ns(lease, self._clock.monotonic_ns()) // NS_PER_SECOND

    async def expire_due(self) -> int:
        """Proposes the expiry of every lease that has run out; returns their number.

        Each lease with keys gets a log entry, and so a revision, of its own, as in etcd. (Version 0.3.0 wrote
        entries with several leases; the machine still applies those in one revision.)
        Bound: EXPIRE_LEASES at once. Raises: StoreUnavailable; the leases stay due.
        """
        ended = 0
        while taken := self._deadlines.take_due(self._clock.monotonic_ns(), EXPIRE_LEASES):
            due = [lease for lease in taken if lease in self._machine.leases]
            for lease in set(taken).difference(due):
                self._deadlines.forget(lease)
            entries = [[lease] for lease in due if self._machine.leases[lease].keys]
            if empty := [lease for lease in due if not self._machine.leases[lease].keys]:
                entries.append(empty)
            outcomes = await asyncio.gather(*map(self._expire, entries), return_exceptions=True)
            for outcome in outcomes:
                if isinstance(outcome, BaseException):
                    raise outcome
            ended += len(due)
        if ended:
            await self.checkpoint()
        return ended

    async def _expire(self, leases: Sequence[int]) -> None:
        try:
            await self._propose(encode(LeaseExpire(leases)))
        except BaseException:
            self._deadlines.give_back(leases)
            raise
        for lease in leases:
            self._deadlines.forget(lease)

    async def checkpoint(self) -> None:
        """Writes the remaining time of leases whose record is off by CHECKPOINT_SECONDS or more."""
        leases = self._deadlines.leases()
        for at in range(0, len(leases), EXPIRE_LEASES):
            # Computed for each batch: leases may be renewed while the batch before is written.
            remaining = self._outdated(leases[at : at + EXPIRE_LEASES])
            if not remaining:
                continue
            added = {lease for lease, _ in remaining} - self._checkpointing
            self._checkpointing |= added
            # If this raises, the proposal may still be applied later: the leases stay in the set.
            await self._propose(encode(LeaseCheckpoint(remaining)))
            self._checkpointing -= added

    def _outdated(self, leases: Sequence[int]) -> list[tuple[int, int]]:
        """The leases, with their remaining seconds, whose record has CHECKPOINT_SECONDS too many or more."""
        now_ns = self._clock.monotonic_ns()
        found = []
        for lease in leases:
            record = self._machine.leases.get(lease)
            if record is None:
                continue
            left = self._deadlines.remaining_seconds(lease, now_ns)
            if record.remaining_seconds - left >= CHECKPOINT_SECONDS:
                found.append((lease, left))
        return found

    async def run(self) -> None:
        """Expires leases as they run out, until cancelled."""
        backoff = Backoff(_RETRY_MS, _RETRY_MS_MAX, rng=self._rng)
        while True:
            self._changed.clear()
            deadline_ns = self._deadlines.next_deadline_ns()
            wait = None
            if deadline_ns is not None:
                wait = max(deadline_ns - self._clock.monotonic_ns(), 0) / NS_PER_SECOND
            if wait != 0:
                try:
                    async with asyncio.timeout(wait):
                        await self._changed.wait()
                except TimeoutError:
                    pass
                continue
            try:
                await self.expire_due()
                backoff.reset()
            except StoreUnavailable:
                await asyncio.sleep(backoff.next_ms() / 1000)

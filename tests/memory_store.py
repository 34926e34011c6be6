"""An in-memory key-value `Store` without Raft or disk.

Writes are applied immediately, and are lost with the process. The state machine, the watches and the leases
are the same code that a member of the Raft group runs.
"""

from orchestra.base.clock import Clock, SystemClock
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.lessor import Lessor
from orchestra.store.kv.local import LocalStore
from orchestra.store.mvcc.commands import Command, LeaseGrant, LeaseRevoke, decode, encode
from orchestra.store.mvcc.leases import Lease
from orchestra.store.mvcc.machine import CommandResult, KvStateMachine
from orchestra.store.mvcc.retention import Retention, plan_compaction


class MemoryStore(LocalStore):
    """A Store in memory. Its base class reads from the state machine, and hands writes to `_ImmediateLog`.

    Leases expire when the caller advances the clock and calls `expire_due`, or automatically during `run`.
    retention: how much history compaction keeps.
    machine: the initial state, for instance from a backup; None for an empty store.
    """

    def __init__(
        self,
        *,
        clock: Clock | None = None,
        retention: Retention | None = None,
        machine: KvStateMachine | None = None,
    ) -> None:
        machine = machine or KvStateMachine()
        self._log = _ImmediateLog(self, machine, clock or SystemClock(), retention or Retention())
        super().__init__(machine, self._log)

    async def expire_due(self) -> int:
        """Ends the leases that have expired by the clock; returns their number."""
        return await self._log.leases.expire_due()

    async def run(self) -> None:
        """Ends leases as they expire, until cancelled."""
        await self._log.leases.run()

    async def close(self) -> None:
        self._log.closed = True
        self.fail("the store is closed")


class _ImmediateLog:
    """Replaces the Raft log: it applies each command at once, then compacts the history if that is due."""

    def __init__(
        self, store: LocalStore, machine: KvStateMachine, clock: Clock, retention: Retention
    ) -> None:
        self.closed = False
        self.leases = Lessor(machine, clock, self.propose)
        self._store = store
        self._machine = machine
        self._retention = retention

    async def propose(self, command: bytes, decoded: Command | None = None) -> CommandResult:
        """Applies the command. Raises: CommandRefused, and StoreUnavailable once closed."""
        await self.read_barrier()
        # The caller may pass `decoded` to save the decoding. Ignore it, so that tests cover the encoding too.
        decoded = decode(command)
        result = self._machine.apply(self._machine.applied_index + 1, decoded)
        if isinstance(decoded, LeaseGrant):
            assert isinstance(result, Lease)
            self.leases.granted(result)
        elif isinstance(decoded, LeaseRevoke):
            self.leases.revoked(decoded.lease)
        self._store.applied()
        compact = plan_compaction(self._machine, self._retention)
        if compact is not None:
            self._machine.apply(self._machine.applied_index + 1, encode(compact))
        return result

    async def read_barrier(self) -> None:
        """Returns at once, since every write is applied already. Raises: StoreUnavailable once closed."""
        if self.closed:
            raise StoreUnavailable("the store is closed")

    async def keep_alive(self, lease: int) -> int:
        """Renews the lease, and returns its time to live in seconds. Raises: LeaseNotFound."""
        await self.read_barrier()
        return await self.leases.keep_alive(lease)

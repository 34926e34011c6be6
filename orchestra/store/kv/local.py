"""Implements `Store` on the state machine in this process.

Reads and watches are served from the state machine. Writes go through a `CommandProposer`, which appends them
to the Raft log and waits until they are applied. Leases, alarms, revisions and serializable reads work as in
etcd.
"""

from collections.abc import Awaitable, Callable
from typing import Protocol

from orchestra.store.kv.watch_hub import HistoryWatch, WatchHub
from orchestra.store.mvcc.alarms import AlarmResult
from orchestra.store.mvcc.checks import check_command_size, check_lease_ttl, check_range, check_txn
from orchestra.store.mvcc.commands import (
    AlarmActivate,
    AlarmDeactivate,
    Command,
    Compact,
    LeaseGrant,
    LeaseRevoke,
    encode,
)
from orchestra.store.mvcc.errors import EmptyKey
from orchestra.store.mvcc.leases import Lease
from orchestra.store.mvcc.machine import CommandResult, KvStateMachine
from orchestra.store.mvcc.model import Put, Range, RangeResult, Txn, TxnResult


class CommandProposer(Protocol):
    """Appends commands to the Raft log. The one for tests applies them immediately instead."""

    def propose(self, command: bytes, decoded: Command | None = None) -> Awaitable[CommandResult]:
        """Returns the command's result once it is durable and applied to the state machine.

        decoded: the decoded `command`, if the caller has it; saves decoding it again.
        Raises: CommandRefused, StoreUnavailable, NoSpace.
        """
        ...

    async def read_barrier(self) -> None:
        """Returns when every write acknowledged before the call, by any member, is applied here.

        Raises: StoreUnavailable.
        """
        ...

    def keep_alive(self, lease: int) -> Awaitable[int]:
        """Renews a lease at the Raft leader, and returns its TTL. Raises: LeaseNotFound, StoreUnavailable."""
        ...


class LocalStore:
    """A `Store` on a local state machine.

    The code that applies commands to the state machine must call `applied()` afterwards.
    """

    def __init__(self, machine: KvStateMachine, proposer: CommandProposer) -> None:
        self._machine = machine
        self._proposer = proposer
        self._watches = WatchHub(machine)

    @property
    def revision(self) -> int:
        """The newest revision applied here."""
        return self._machine.revision

    @property
    def machine(self) -> KvStateMachine:
        """The state machine, for reading what `Store` does not offer, such as the leases and the alarms."""
        return self._machine

    @property
    def notified_revision(self) -> int:
        """The newest revision that watches were notified of. It lags `revision` until `applied` is called."""
        return self._watches.revision

    @property
    def compact_revision(self) -> int:
        """The oldest revision that can be read; 0 before any compaction."""
        return self._machine.compact_revision

    async def range(self, request: Range) -> RangeResult:
        """Reads keys from the state machine, after a read barrier unless the request is serializable.

        Raises: Compacted, FutureRevision, EmptyKey, StoreUnavailable.
        """
        check_range(request)
        if not request.serializable:
            await self._proposer.read_barrier()
        return self._machine.range(request)

    async def txn(self, request: Txn) -> TxnResult:
        """Runs a transaction. One that only reads does not go through the log.

        Raises: CommandRefused, StoreUnavailable, NoSpace.
        """
        check_txn(request)
        if reads_only(request):
            await self._proposer.read_barrier()
            return self._machine.read_txn(request)
        result = await self._propose(request)
        assert isinstance(result, TxnResult)
        return result

    async def put(self, put: Put, command: bytes) -> TxnResult:
        """Writes one key, with less work than `txn`: the caller has validated `put`, and encoded it.

        `command` is that encoding, which is appended to the Raft log.
        Raises: CommandRefused, StoreUnavailable, NoSpace.
        """
        # The decoded form is a transaction with no comparisons, and with the put as its only operation.
        result = await self._proposer.propose(command, Txn((), (put,)))
        assert isinstance(result, TxnResult)
        return result

    def watch(
        self,
        key: bytes,
        range_end: bytes = b"",
        *,
        start_revision: int = 0,
        prev_kv: bool = False,
        ready: Callable[[], None] | None = None,
    ) -> HistoryWatch:
        """Watches a range from start_revision on (0: from the next one). Raises: EmptyKey.

        The caller either iterates over the returned watch, or passes the callback `ready`. That is called
        when events are waiting, and the caller then fetches them with the watch's `take` method.
        """
        if not key:
            raise EmptyKey
        return self._watches.watch(key, range_end, start_revision, prev_kv, ready)

    async def lease_grant(self, ttl_seconds: int, lease: int = 0) -> int:
        """Grants a lease, and returns its id. `lease` is the id to use, or 0 for a new one.

        Raises: LeaseExists, LeaseTtlTooLarge, StoreUnavailable, NoSpace.
        """
        check_lease_ttl(ttl_seconds)
        result = await self._propose(LeaseGrant(lease, ttl_seconds))
        assert isinstance(result, Lease)
        return result.lease

    async def lease_revoke(self, lease: int) -> None:
        """Ends a lease, and deletes its keys. Raises: LeaseNotFound, StoreUnavailable, NoSpace."""
        await self._propose(LeaseRevoke(lease))

    async def lease_keep_alive(self, lease: int) -> int:
        """Renews the lease; returns its time to live in seconds. Raises: LeaseNotFound."""
        return await self._proposer.keep_alive(lease)

    async def compact(self, revision: int) -> None:
        """Drops the history before a revision.

        Raises: Compacted, FutureRevision, StoreUnavailable, NoSpace.
        """
        await self._propose(Compact(revision))

    async def alarm(self, command: AlarmActivate | AlarmDeactivate) -> AlarmResult:
        """Activates or deactivates an alarm. Raises: StoreUnavailable, NoSpace."""
        result = await self._propose(command)
        assert isinstance(result, AlarmResult)
        return result

    async def read_barrier(self) -> None:
        """Returns when every write acknowledged before the call, by any member, is applied here.

        Raises: StoreUnavailable.
        """
        await self._proposer.read_barrier()

    async def _propose(self, command: Command) -> CommandResult:
        data = encode(command)
        check_command_size(data)
        return await self._proposer.propose(data, command)

    # Called by the code that applies commands.

    def applied(self) -> None:
        """Notifies the watches that the state machine has applied commands."""
        self._watches.advance()

    def replace(self, machine: KvStateMachine) -> None:
        """Switches to the state machine that was built from a newly installed Raft snapshot."""
        self._machine = machine
        self._watches.replace(machine)

    def fail(self, reason: str) -> None:
        """Ends every watch with StoreUnavailable, when this member fails or shuts down."""
        self._watches.fail(reason)


def reads_only(txn: Txn) -> bool:
    """Whether a transaction has no write in either branch, nested ones included."""
    for branch in (txn.success, txn.failure):
        for op in branch:
            if not (type(op) is Range or (type(op) is Txn and reads_only(op))):
                return False
    return True

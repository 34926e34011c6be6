"""The key-value state machine: applies the Raft log's commands, and answers reads, with etcd's semantics.

Its state is the current keys, the leases, the alarms, and the history of changes since the last compaction.
Each command increments the revision once if it changes any key. A refused command changes nothing but the
applied index.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from operator import attrgetter, eq, gt, lt, ne

from orchestra.store.mvcc.alarms import AlarmResult, Alarms
from orchestra.store.mvcc.checks import check_lease_ttl
from orchestra.store.mvcc.commands import (
    AlarmActivate,
    AlarmDeactivate,
    Command,
    Compact,
    LeaseCheckpoint,
    LeaseExpire,
    LeaseGrant,
    LeaseRevoke,
    decode,
)
from orchestra.store.mvcc.errors import Compacted, FutureRevision, KeyNotFound, LeaseExists, LeaseNotFound
from orchestra.store.mvcc.history import EventHistory
from orchestra.store.mvcc.keyindex import KeyIndex
from orchestra.store.mvcc.leases import Lease
from orchestra.store.mvcc.model import (
    Compare,
    CompareTarget,
    DeleteRange,
    DeleteResult,
    Event,
    EventType,
    KeyValue,
    Op,
    OpResult,
    Put,
    PutResult,
    Range,
    RangeResult,
    Txn,
    TxnResult,
)
from orchestra.store.mvcc.revision_index import RevisionIndex
from orchestra.store.mvcc.selection import build_range_result

FIRST_REVISION = 1
# A shorter TTL is raised to this.
MIN_LEASE_TTL_SECONDS = 1

# About how many events one step of `dismantle` frees.
_DISMANTLE_EVENTS = 500
# The operators, indexed by the enum value of `Compare.result`: EQUAL, GREATER, LESS, NOT_EQUAL.
_OPERATORS = (eq, gt, lt, ne)
# The getters of the compared field, indexed by the enum value of `Compare.target`.
_TARGETS = tuple(map(attrgetter, ("version", "create_revision", "mod_revision", "value", "lease")))
_PUT = EventType.PUT
_DELETE = EventType.DELETE

# A granted Lease for LeaseGrant, and the store's revision (an int) for commands without another result.
CommandResult = TxnResult | Lease | AlarmResult | int


@dataclass(slots=True)
class _Branch:
    """The operations of a transaction that will run. A nested transaction appears as its own branch."""

    succeeded: bool
    steps: "list[Put | Range | DeleteRange | _Branch]"


class KvStateMachine:
    """The state at `revision`, after the log's entries up to `applied_index`."""

    def __init__(self) -> None:
        self.applied_index = 0
        self.revision = FIRST_REVISION
        # The oldest revision that can be read or watched from; 0 before any compaction.
        self.compact_revision = 0
        self.history = EventHistory()
        self.leases: dict[int, Lease] = {}
        self.alarms = Alarms()
        # Events of the current command that are not in the history yet.
        self._pending_events: list[Event] = []
        # The newest version of every existing key.
        self._current: KeyIndex[KeyValue] = KeyIndex()
        # Indexes the events of `history` after `compact_revision`, for reads at older revisions.
        self._revision_index = RevisionIndex()

    def __len__(self) -> int:
        """The number of keys."""
        return len(self._current)

    # Applying the log.

    def apply(self, index: int, command: bytes | Command) -> CommandResult:
        """Applies the command of the log's next entry, and returns its result.

        Raises: CommandRefused. The entry then still counts as applied.
        """
        if isinstance(command, bytes):
            command = decode(command)
        self.skip(index)
        if self.alarms:
            self.alarms.check(command)
        if isinstance(command, Txn):
            return self._write_txn(command)
        match command:
            case LeaseGrant():
                return self._grant(index, command)
            case LeaseRevoke():
                if command.lease not in self.leases:
                    raise LeaseNotFound(command.lease)
                self._end_leases((command.lease,))
            case LeaseExpire():
                self._end_leases([lease for lease in command.leases if lease in self.leases])
            case LeaseCheckpoint():
                for lease, seconds in command.remaining:
                    if lease in self.leases:
                        record = self.leases[lease]
                        record.remaining_seconds = min(max(seconds, 0), record.ttl_seconds)
            case Compact():
                self._compact(command.revision)
            case AlarmActivate():
                return AlarmResult(self.revision, self.alarms.activate(command.alarm))
            case AlarmDeactivate():
                return AlarmResult(self.revision, self.alarms.deactivate(command.alarm))
        return self.revision

    def skip(self, index: int) -> None:
        """Advances `applied_index` to the next entry. Call it directly for an entry without a command."""
        if index != self.applied_index + 1:
            raise ValueError(f"entry {index} does not follow {self.applied_index}, the last one applied")
        self.applied_index = index

    # Reading.

    def range(self, request: Range) -> RangeResult:
        """Reads a range. Raises: Compacted, FutureRevision."""
        self._check_revision(request.revision)
        return self._range(request, self.revision)

    def read_txn(self, txn: Txn) -> TxnResult:
        """Executes a transaction that contains no writes. Raises: Compacted, FutureRevision."""
        return self._execute(self._plan(txn), self.revision)

    def events_since(
        self, revision: int, key: bytes, range_end: bytes = b"", limit: int = 0
    ) -> tuple[list[Event], int | None]:
        """Returns a key range's events from `revision` on, and the revision to continue at.

        That revision is None at the end of the history. The list ends after about `limit` events (0: no
        limit), but never in the middle of a revision. Raises: Compacted.
        """
        if revision < self.compact_revision:
            raise Compacted(self.compact_revision)
        return self.history.since(revision, key, range_end, limit)

    def lease_ids(self) -> Sequence[int]:
        """The ids of all leases, ascending."""
        return sorted(self.leases)

    def lease_keys(self, lease: int) -> Sequence[bytes]:
        """The keys attached to a lease, ascending. Raises: LeaseNotFound."""
        if lease not in self.leases:
            raise LeaseNotFound(lease)
        return sorted(self.leases[lease].keys)

    def _check_revision(self, revision: int) -> None:
        if revision > self.revision:
            raise FutureRevision(revision, self.revision)
        if 0 < revision < self.compact_revision:
            raise Compacted(self.compact_revision)

    def _range(self, request: Range, current_revision: int) -> RangeResult:
        """Reads a range. `current_revision` includes the writes so far of a running transaction."""
        key = request.key
        range_end = request.range_end
        revision = request.revision
        kvs: Iterable[KeyValue]
        is_past = 0 < revision < current_revision
        if is_past:
            # A read at an older revision takes the current keys, and reverts the later changes that
            # `_revision_index` lists. So that index must also list the running transaction's writes.
            self._flush_events()
        if not range_end:
            found = self._current.get(key)
            if is_past:
                found = self._revision_index.version_at(key, revision, current=found)
            kvs, count = ((found,), 1) if found else ((), 0)
        else:
            kvs = self._current.scan(key, range_end)
            count = self._current.count(key, range_end)
            if is_past:
                kvs = self._revision_index.range_at(revision, key, range_end, kvs)
                count -= self._revision_index.count_added_since(revision, key, range_end)
        return build_range_result(request, kvs, count, current_revision)

    def keys(self) -> KeyIndex[KeyValue]:
        """Returns a copy-on-write copy of all keys, which later commands do not affect. It is cheap."""
        return self._current.copy()

    # Writing.

    def _write_txn(self, txn: Txn) -> TxnResult:
        if len(txn.success) == 1 and not txn.compare:
            op = txn.success[0]
            if type(op) is Put:
                return self._write_put(op)
        new_revision = self.revision + 1
        result = self._execute(self._plan(txn), new_revision)
        self._flush_events()
        if self.history.newest_revision == new_revision:
            self.revision = new_revision
            return result
        # Nothing was written, so the revision stays the same.
        return TxnResult(self.revision, result.succeeded, result.responses)

    def _write_put(self, put: Put) -> TxnResult:
        """The fast path for a transaction of one put."""
        self._check_put(put)
        new_revision = self.revision + 1
        previous = self._put(put, new_revision)
        self._flush_events()
        self.revision = new_revision
        response = PutResult(new_revision, previous if put.prev_kv else None)
        return TxnResult(new_revision, succeeded=True, responses=[response])

    def _flush_events(self) -> None:
        """Moves the current command's events to the history."""
        events = self._pending_events
        for event in events:
            self._revision_index.add(event)
        if len(events) == 1:
            self.history.append(self.revision + 1, events.pop())
        elif events:
            self.history.extend(self.revision + 1, events)
            events.clear()

    def _plan(self, txn: Txn) -> _Branch:
        """Decides what a transaction will do, so that it is refused before it writes anything.

        All comparisons see the state before the transaction. As in etcd, errors of puts take precedence over
        those of reads.
        """
        reads: list[Range] = []
        branch = self._choose_branch(txn, reads)
        for read in reads:
            self._check_revision(read.revision)
        return branch

    def _choose_branch(self, txn: Txn, reads: list[Range]) -> _Branch:
        """Returns the branch that the comparisons select. Checks its puts, and adds its reads to `reads`."""
        branch = _Branch(all(map(self._holds, txn.compare)), [])
        for op in txn.success if branch.succeeded else txn.failure:
            if type(op) is Put:
                if op.lease or op.ignore_value or op.ignore_lease:
                    self._check_put(op)
            elif type(op) is Range:
                reads.append(op)
            branch.steps.append(self._choose_branch(op, reads) if isinstance(op, Txn) else op)
        return branch

    def _check_put(self, put: Put) -> None:
        if (put.ignore_value or put.ignore_lease) and self._current.get(put.key) is None:
            raise KeyNotFound(put.key)
        if put.lease and put.lease not in self.leases:
            raise LeaseNotFound(put.lease)

    def _holds(self, compare: Compare) -> bool:
        target = _TARGETS[compare.target]
        holds = _OPERATORS[compare.result]
        if not compare.range_end:
            if (found := self._current.get(compare.key)) is not None:
                return bool(holds(target(found), compare.value))
        elif self._current.count(compare.key, compare.range_end):
            kvs = self._current.scan(compare.key, compare.range_end)
            return all(holds(target(kv), compare.value) for kv in kvs)
        # A missing key has no value to compare, not even with NOT_EQUAL; its revisions and version are 0.
        return compare.target != CompareTarget.VALUE and bool(holds(0, compare.value))

    def _execute(self, branch: _Branch, new_revision: int) -> TxnResult:
        """Runs a branch. Writes get `new_revision`."""
        responses: list[OpResult] = []
        # Shared by all puts that return no previous value.
        plain_result = PutResult(new_revision)
        for op in branch.steps:
            if type(op) is Put:
                previous = self._put(op, new_revision)
                responses.append(
                    PutResult(new_revision, previous) if op.prev_kv and previous else plain_result
                )
            else:
                responses.append(self._execute_op(op, new_revision))
        return TxnResult(new_revision, branch.succeeded, responses)

    def _execute_op(self, op: Op | _Branch, new_revision: int) -> OpResult:
        if isinstance(op, Range):
            return self._range(op, self._visible_revision(new_revision))
        if isinstance(op, DeleteRange):
            deleted = self._delete_range(op.key, op.range_end, new_revision)
            return DeleteResult(
                self._visible_revision(new_revision), len(deleted), deleted if op.prev_kv else ()
            )
        assert isinstance(op, _Branch)
        result = self._execute(op, new_revision)
        return TxnResult(self._visible_revision(new_revision), result.succeeded, result.responses)

    def _visible_revision(self, new_revision: int) -> int:
        """The revision of reads within a transaction: the new one once the transaction has written."""
        return (
            new_revision
            if self._pending_events or self.history.newest_revision == new_revision
            else self.revision
        )

    def _put(self, put: Put, new_revision: int) -> KeyValue | None:
        key = put.key
        value = put.value
        lease = put.lease
        previous = self._current.get(key)
        if previous is None:
            kv = KeyValue(key, value, new_revision, new_revision, 1, lease)  # A new key has version 1.
        else:
            # Share one bytes object among all revisions of a key.
            key = previous.key
            if put.ignore_value:
                value = previous.value
            if put.ignore_lease:
                lease = previous.lease
            kv = KeyValue(key, value, previous.create_revision, new_revision, previous.version + 1, lease)
            if previous.lease and previous.lease != lease:
                self.leases[previous.lease].keys.discard(key)
        if lease:
            self.leases[lease].keys.add(key)
        self._current.put(key, kv)
        self._pending_events.append(Event(_PUT, kv, previous))
        return previous

    def _delete_range(self, key: bytes, range_end: bytes, new_revision: int) -> list[KeyValue]:
        if not range_end:
            return [self._delete(key, new_revision)] if self._current.get(key) else []
        return [self._delete(kv.key, new_revision) for kv in tuple(self._current.scan(key, range_end))]

    def _delete(self, key: bytes, new_revision: int) -> KeyValue:
        deleted = self._current.pop(key)
        assert deleted is not None
        if deleted.lease:
            self.leases[deleted.lease].keys.discard(key)
        tombstone = KeyValue(deleted.key, b"", create_revision=0, mod_revision=new_revision, version=0)
        self._pending_events.append(Event(_DELETE, tombstone, deleted))
        return deleted

    def _grant(self, index: int, command: LeaseGrant) -> Lease:
        check_lease_ttl(command.ttl_seconds)
        lease = command.lease
        if not lease:
            # The log index is the same on every member, and unlikely to be in use as an id.
            lease = index
            while lease in self.leases:
                lease += 1
        elif lease in self.leases:
            raise LeaseExists(lease)
        seconds = max(command.ttl_seconds, MIN_LEASE_TTL_SECONDS)
        granted = Lease(lease, ttl_seconds=seconds, remaining_seconds=seconds)
        self.leases[lease] = granted
        return granted

    def _end_leases(self, leases: Sequence[int]) -> None:
        """Ends leases and deletes their keys, in one revision."""
        keys = sorted({key for lease in leases for key in self.leases[lease].keys})
        for key in keys:
            self._delete(key, self.revision + 1)
        for lease in leases:
            del self.leases[lease]
        if keys:
            self._flush_events()
            self.revision += 1

    def _compact(self, revision: int) -> None:
        if revision <= self.compact_revision:
            raise Compacted(self.compact_revision)
        if revision > self.revision:
            raise FutureRevision(revision, self.revision)
        compacted_events = self.history.after(self.compact_revision, until=revision)
        self._revision_index.drop(compacted_events, revision)
        self.compact_revision = revision
        self.history.compact(revision)

    def dismantle(self) -> Iterator[None]:
        """Frees the memory of a state machine that a snapshot has replaced.

        Each iteration frees a little, so that the caller can yield to the event loop in between.
        """
        while len(self.history):
            revision = self.history.revision_of(position=_DISMANTLE_EVENTS)
            self._revision_index.drop(self.history.after(self.compact_revision, until=revision), revision)
            self.compact_revision = revision
            # `compact` keeps the events of the revision that it is given, so pass the next one.
            self.history.compact(revision + 1)
            yield
        keys, self._current = self._current, KeyIndex()
        for _ in keys.drain():
            yield

    # Loading a snapshot.

    def load(self, base: Iterable[KeyValue], history: Iterable[KeyValue]) -> None:
        """Adds one chunk of a snapshot. Raises: ValueError.

        base: keys as they were before the oldest event of the history.
        history: the next changes, in order. A `version` of 0 means a deletion.
        """
        current = self._current
        for kv in base:
            current.put(kv.key, kv)
        for kv in history:
            if kv.mod_revision < self.history.newest_revision:
                raise ValueError("the changes are not in the order of their revisions")
            previous = current.get(kv.key) if kv.version else current.pop(kv.key)
            if previous is not None and kv.key is not previous.key:
                # Share one bytes object among all revisions of a key.
                kv = KeyValue(
                    previous.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease
                )
            if kv.version:
                current.put(kv.key, kv)
            event = Event(_PUT if kv.version else _DELETE, kv, previous)
            self.history.append(kv.mod_revision, event)
            if kv.mod_revision > self.compact_revision:
                self._revision_index.add(event)

    def attach_leases(self) -> None:
        """Rebuilds each lease's set of keys after a snapshot has been loaded. Raises: ValueError."""
        # As in etcd, this range means all keys.
        for kv in self._current.scan(b"", range_end=b"\0"):
            if kv.lease:
                if kv.lease not in self.leases:
                    raise ValueError(f"a key has the lease {kv.lease:x}, which is missing")
                self.leases[kv.lease].keys.add(kv.key)

"""Applies committed Raft entries to the key-value state machine, and completes the writes that wait for them.

The Raft loop passes one "slice" of entries at a time, and yields to the event loop between slices.
"""

from collections.abc import Callable, Sequence

from orchestra.store.kv.lessor import Lessor
from orchestra.store.kv.local import LocalStore
from orchestra.store.mvcc.commands import Compact, LeaseRevoke
from orchestra.store.mvcc.errors import CommandRefused
from orchestra.store.mvcc.leases import Lease
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.raft.model import Entry, EntryKind, SnapshotMetadata
from orchestra.store.replication.entries import decode_command, unpack_entry_header
from orchestra.store.replication.requests.proposals import ProposalQueue

# The most entries that the Raft loop passes to `apply_slice`. Applying them takes a few milliseconds.
SLICE_ENTRIES = 128
# A slice also ends once the history of events that is kept for watches has grown or shrunk by this many. One
# entry can be enough: revoking a lease adds an event for each of its keys, and a compaction drops many.
_SLICE_EVENTS = 1000


class EntryApplier:
    """Applies entries in log order. Nothing else changes the state machine."""

    def __init__(
        self,
        own_id: int,
        machine: KvStateMachine,
        metadata: SnapshotMetadata,
        store: LocalStore,
        proposals: ProposalQueue,
        lessor: Callable[[], Lessor | None],
    ) -> None:
        """Starts from `machine`, which was restored from the snapshot that `metadata` describes.

        `lessor` returns the object that expires leases, or None while this member does not lead.
        """
        self.machine = machine
        # The term of the last applied entry.
        self.applied_term = metadata.term
        self._own_id = own_id
        self._store = store
        self._proposals = proposals
        self._lessor = lessor

    def apply_slice(self, entries: Sequence[Entry]) -> None:
        """Applies entries, and notifies watches. It stops early at the limit _SLICE_EVENTS.

        `machine.applied_index` shows how far it got. Raises: WrongIdentity for a command that only a newer
        version of Orchestra knows.
        """
        machine = self.machine
        proposals = self._proposals
        history = self.machine.history
        events_before = len(history)
        for entry in entries:
            if abs(len(history) - events_before) >= _SLICE_EVENTS:
                break
            if entry.term != self.applied_term:
                self.applied_term = entry.term
                # A proposal that was sent in an earlier term and is not applied by now will never be
                # committed. This call queues such proposals to be sent again.
                proposals.on_term_applied(entry.term)
            if entry.kind is not EntryKind.NORMAL or not entry.data:
                machine.skip(entry.index)
                continue
            proposer, sequence = unpack_entry_header(entry.data)
            proposal = proposals.pop(sequence) if proposer == self._own_id else None
            if proposal is not None and proposal.decoded is not None:
                command = proposal.decoded
            else:
                command = decode_command(entry)
            if type(command) is Compact:
                # Notifies watches now, so that they get the events that the compaction is about to remove.
                self._store.applied()
            try:
                result = machine.apply(entry.index, command)
            except CommandRefused as refusal:
                if proposal is not None:
                    proposal.fail(refusal)
                continue
            # Only the command LeaseGrant has a Lease as its result.
            if type(result) is Lease:
                if (lessor := self._lessor()) is not None:
                    lessor.granted(result)
            elif type(command) is LeaseRevoke:
                lessor = self._lessor()
                if lessor is not None:
                    lessor.revoked(command.lease)
            if proposal is not None:
                proposal.succeed(result)
        self._store.applied()

    def replace_machine(self, machine: KvStateMachine, metadata: SnapshotMetadata) -> None:
        """Switches to the machine that was restored from the leader's snapshot."""
        self.machine = machine
        self.applied_term = metadata.term
        # A waiting proposal that was already sent to a leader may or may not be included in the snapshot.
        # Its result is unknown, so this call fails it.
        self._proposals.on_snapshot_installed()
        self._store.replace(machine)

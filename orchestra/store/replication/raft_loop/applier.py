"""Applies committed entries to the machine, and answers the proposals of this member."""

from collections.abc import Callable, Sequence

from orchestra.store.kv.lessor import Lessor
from orchestra.store.kv.local import LocalStore
from orchestra.store.mvcc.commands import Command, Compact, LeaseRevoke, decode
from orchestra.store.mvcc.errors import Refused
from orchestra.store.mvcc.leases import Lease
from orchestra.store.mvcc.machine import Machine
from orchestra.store.persistence.errors import WrongIdentity
from orchestra.store.raft.model import Entry, EntryKind, SnapshotMark
from orchestra.store.replication.requests.proposals import STAMP_BYTES, Proposals, stamp_of

# Entries applied without a pause, which takes a few milliseconds.
SLICE_ENTRIES = 128
# A slice also ends when it has made or dropped so many events, as the ends of leases and compactions do.
_SLICE_EVENTS = 1000


class Applier:
    """The only writer of the machine. term: of the last applied entry."""

    def __init__(
        self,
        own: int,
        machine: Machine,
        mark: SnapshotMark,
        store: LocalStore,
        proposals: Proposals,
        lessor: Callable[[], Lessor | None],
    ) -> None:
        """Creates the applier. `lessor` returns None while this member does not lead."""
        self.machine = machine
        self.term = mark.term
        self._own = own
        self._store = store
        self._proposals = proposals
        self._lessor = lessor

    def apply(self, entries: Sequence[Entry]) -> None:
        """Applies the first of the entries, as many as make one slice, and notifies watches.

        Raises: WrongIdentity for a command of a newer version.
        """
        machine = self.machine
        proposals = self._proposals
        history = self.machine.history
        events = len(history)
        for entry in entries:
            if abs(len(history) - events) >= _SLICE_EVENTS:
                break
            if entry.term != self.term:
                self.term = entry.term
                proposals.term_applied(entry.term)
            if entry.kind is not EntryKind.NORMAL or not entry.data:
                machine.skip(entry.index)
                continue
            origin, sequence = stamp_of(entry.data)
            proposal = proposals.applied(sequence) if origin == self._own else None
            if proposal is not None and proposal.decoded is not None:
                command = proposal.decoded
            else:
                command = command_of(entry)
            if type(command) is Compact:
                # Watches get all events before they are compacted.
                self._store.applied()
            try:
                result = machine.apply(entry.index, command)
            except Refused as refusal:
                if proposal is not None:
                    proposal.failed(refusal)
                continue
            if type(result) is Lease:
                if (lessor := self._lessor()) is not None:
                    lessor.granted(result)
            elif type(command) is LeaseRevoke and (lessor := self._lessor()) is not None:
                lessor.revoked(command.lease)
            if proposal is not None:
                proposal.done(result)
        self._store.applied()

    def replace(self, machine: Machine, mark: SnapshotMark) -> None:
        """Replaces the machine with that of a snapshot."""
        self.machine = machine
        self.term = mark.term
        self._proposals.jumped()
        self._store.replace(machine)


def command_of(entry: Entry) -> Command:
    """The command of an entry. Raises: WrongIdentity for one of a newer version."""
    try:
        return decode(entry.data[STAMP_BYTES:])
    except ValueError as error:
        raise WrongIdentity(
            f"entry {entry.index} of the log is {error}; start the version that wrote it"
        ) from error

"""Proposals: the writes on their way into Raft's log, each applied exactly once across changes of leader.

A command (an encoded write) is sent to the leader of one term, and resent only to that leader, under the same
sequence number. Raft applies entries in the order of their terms. So once an entry of a later term has been
applied, a command that is still unapplied is certainly lost. Only then is it sent to the new leader. Callers
notice only a delay, up to their timeout.

`ProposalQueue` holds the commands, and the driver calls `ProposalForwarder` to move them into the leader's
log. A member's "incarnation" is a random number that is new each time its process starts.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice

from orchestra.base.log import get_logger
from orchestra.store.kv.contract import NoSpace, NotProposed, StoreUnavailable
from orchestra.store.mvcc.commands import Command, check_decodable
from orchestra.store.mvcc.machine import CommandResult
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.errors import NotLeader, TooManyPending
from orchestra.store.raft.model import RaftRole
from orchestra.store.replication.entries import ENTRY_HEADER_BYTES, pack_entry_header
from orchestra.store.replication.network.messages import PeerMessage, Propose, ProposeRefused

# The limits on the number and the total size of the proposals in one member's `ProposalQueue`.
MAX_WAITING = 8192
MAX_WAITING_BYTES = 64 * 1024 * 1024
# These limit one batch, which is applied without yielding to the event loop. That takes a few milliseconds.
BATCH_COMMANDS = 128
BATCH_BYTES = 512 * 1024
# The size of an incarnation. A member's 64-bit sequence numbers count up from its incarnation, so a restarted
# member is very unlikely to reuse one.
INCARNATION_BITS = 63

_WAIT_UNTIL_EMPTY_POLL_SECONDS = 0.005

# The leader appends up to this many batches at once, so that they share one disk sync.
_BATCHES_PER_SYNC = 4

log = get_logger("cluster.forwarding")


@dataclass(slots=True)
class PendingProposal:
    """A command that is not applied yet. Once sent, it may be applied even if its caller is cancelled."""

    sequence: int
    # The data of its log entry: the header and the command.
    entry: bytes
    answer: asyncio.Future[CommandResult]
    # The decoded command if the caller had it, which saves decoding it again.
    decoded: Command | None
    # The event loop's time at which it fails unless it has been applied.
    deadline: float
    # If true, it is accepted only while this member leads, and is never forwarded. After a change of leader
    # it fails instead of being retried. This is for decisions that may be outdated by then, such as deleting
    # keys whose time to live has run out: the next leader may have extended that time.
    once: bool
    # The term of the leader (perhaps this member) that it was sent to, or 0 while it is unsent.
    term: int = 0
    # When it was last sent to another member, or 0 if it was not.
    sent_at: float = 0.0

    def succeed(self, result: CommandResult) -> None:
        """Returns the result of the applied command to the caller, unless that was cancelled."""
        if not self.answer.done():
            self.answer.set_result(result)

    def fail(self, error: BaseException) -> None:
        """Raises `error` in the caller: the command was refused, or its outcome is unknown."""
        if not self.answer.done():
            self.answer.set_exception(error)


class ProposalQueue:
    """This member's proposals that are not applied yet. Times are the event loop's, in seconds.

    Invariants:

    - `_waiting` is ordered by sequence number, and so by deadline.
    - A waiting proposal is in `_unsent` exactly if its `term` is 0, except between `take_batch` and sending.
    - `_bytes` is the total size of the entries in `_waiting`.
    """

    def __init__(
        self, own_id: int, incarnation: int, timeout_seconds: Callable[[], float], resend_seconds: float
    ) -> None:
        """Creates an empty queue.

        `timeout_seconds` returns the timeout for a new proposal.
        A forwarded proposal that is not applied is resent when its `sent_at` is `resend_seconds` old.
        """
        # `resend_soon` backdates `sent_at` to this age, so that a resend is due in 20% of `resend_seconds`.
        self._backdate_seconds = resend_seconds * 0.8
        self._own_id = own_id
        self._incarnation = incarnation
        self._next_sequence = incarnation + 1
        self._timeout_seconds = timeout_seconds
        self._loop = asyncio.get_running_loop()
        # All proposals, by sequence number.
        self._waiting: dict[int, PendingProposal] = {}
        # The proposals to send next. It may also hold expired ones, which `take_batch` skips.
        self._unsent: deque[PendingProposal] = deque()
        self._bytes = 0
        # While either of these two is not None, new proposals are refused with it as the message.
        self._closed_reason: str | None = None
        self._disk_full_reason: str | None = None
        self._is_leader = False
        # How many proposals have failed because their deadline had passed.
        self.expired_count = 0

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def lowest_pending_sequence(self) -> int:
        """The lowest sequence number that this member may still send or resend."""
        return next(iter(self._waiting), self._next_sequence)

    @property
    def next_deadline(self) -> float | None:
        """The deadline of the oldest proposal."""
        for proposal in self._waiting.values():
            return proposal.deadline
        return None

    # For callers.

    def add(
        self, command: bytes, decoded: Command | None = None, *, once: bool = False
    ) -> asyncio.Future[CommandResult]:
        """Queues a command, and returns its future result.

        Raises: NotProposed if too many are waiting, after `close`, or with `once` on a member that does not
        lead; NoSpace if the disk is full.
        """
        self.check_open()
        if once and not self._is_leader:
            raise NotProposed("this master does not lead")
        if self._disk_full_reason is not None:
            raise NoSpace(self._disk_full_reason)
        if len(self._waiting) >= MAX_WAITING or self._bytes + len(command) > MAX_WAITING_BYTES:
            raise NotProposed(f"too many writes are waiting ({len(self._waiting)}): retry in a moment")
        answer: asyncio.Future[CommandResult] = self._loop.create_future()
        sequence = self._next_sequence
        self._next_sequence = sequence + 1
        entry = pack_entry_header(self._own_id, sequence) + command
        deadline = self._loop.time() + self._timeout_seconds()
        if self._waiting:
            # The deadlines must stay in order when the timeout becomes shorter.
            deadline = max(deadline, next(reversed(self._waiting.values())).deadline)
        proposal = PendingProposal(sequence, entry, answer, decoded, deadline, once)
        self._waiting[sequence] = proposal
        self._unsent.append(proposal)
        self._bytes += len(entry)
        return answer

    def check_open(self) -> None:
        """Raises NotProposed, with the reason, if `close` has been called."""
        if self._closed_reason is not None:
            raise NotProposed(self._closed_reason)

    # For the driver.

    @property
    def unsent_count(self) -> int:
        """How many proposals are still to be sent."""
        return len(self._unsent)

    @property
    def waiting_bytes(self) -> int:
        """The total size of all waiting proposals."""
        return self._bytes

    def take_batch(self) -> list[PendingProposal]:
        """Removes and returns the next batch to send. It drops proposals that were cancelled or expired."""
        batch: list[PendingProposal] = []
        size = 0
        while self._unsent and len(batch) < BATCH_COMMANDS and size < BATCH_BYTES:
            proposal = self._unsent.popleft()
            if proposal.answer.done():
                self._forget(proposal)
            else:
                batch.append(proposal)
                size += len(proposal.entry)
        return batch

    def requeue(self, batch: Sequence[PendingProposal]) -> None:
        """Puts proposals back at the front of the unsent queue."""
        self._unsent.extendleft(reversed(batch))

    def mark_sent(self, batch: Sequence[PendingProposal], leader: int, term: int) -> Propose:
        """Marks a batch as sent to the `leader` of `term`, and returns the message to send."""
        now = self._loop.time()
        for proposal in batch:
            proposal.term = term
            proposal.sent_at = now
        sequences = [proposal.sequence for proposal in batch]
        commands = [proposal.entry[ENTRY_HEADER_BYTES:] for proposal in batch]
        return Propose(
            self._own_id, leader, term, self.lowest_pending_sequence, sequences, commands, self._incarnation
        )

    def batches_to_resend(self, term: int, older_than: float) -> Iterator[list[PendingProposal]]:
        """Yields batches of the proposals that were last sent in `term`, at or before `older_than`."""
        batch: list[PendingProposal] = []
        size = 0
        for proposal in self._waiting.values():
            if proposal.term == term and proposal.sent_at <= older_than:
                batch.append(proposal)
                size += len(proposal.entry)
                if len(batch) == BATCH_COMMANDS or size >= BATCH_BYTES:
                    yield batch
                    batch = []
                    size = 0
        if batch:
            yield batch

    def resend_soon(self, sequences: Sequence[int], now: float) -> None:
        """Brings forward the resending of proposals that an overloaded leader has refused."""
        for sequence in sequences:
            proposal = self._waiting.get(sequence)
            if proposal is not None and proposal.sent_at:
                proposal.sent_at = min(proposal.sent_at, now - self._backdate_seconds)

    def oldest_sent_at(self) -> float | None:
        """Returns when the oldest forwarded proposal was last sent, or None.

        It looks only at the oldest BATCH_COMMANDS waiting proposals.
        """
        for proposal in islice(self._waiting.values(), BATCH_COMMANDS):
            if proposal.term and proposal.sent_at:
                return proposal.sent_at
        return None

    def pop(self, sequence: int) -> PendingProposal | None:
        """Removes and returns a sent proposal, or returns None if it is no longer waiting."""
        proposal = self._waiting.pop(sequence, None)
        if proposal is not None:
            self._bytes -= len(proposal.entry)
        return proposal

    def on_term_applied(self, term: int) -> None:
        """Requeues the proposals that were sent in earlier terms, when the first entry of `term` is applied.

        These are lost: had they been committed, they would have been applied before that entry.
        """
        lost = [proposal for proposal in self._waiting.values() if 0 < proposal.term < term]
        to_retry: list[PendingProposal] = []
        for proposal in lost:
            proposal.term = 0
            proposal.sent_at = 0.0
            if proposal.once:
                self._forget(proposal)
                proposal.fail(NotProposed("the leader has changed"))
            else:
                to_retry.append(proposal)
        self.requeue(to_retry)

    def on_snapshot_installed(self) -> None:
        """Fails all sent proposals, because it is unknown which of them the leader's snapshot includes."""
        for proposal in [each for each in self._waiting.values() if each.term]:
            self._forget(proposal)
            proposal.fail(
                StoreUnavailable(
                    "the write may or may not have been applied: this master was behind. Read, then retry"
                )
            )

    def fail_discarded(self, sequences: Sequence[int], error: BaseException) -> None:
        """Fails proposals whose entries could not be written to disk, and were never replicated."""
        for sequence in sequences:
            if (proposal := self.pop(sequence)) is not None:
                proposal.fail(error)

    def set_leading(self, leads: bool) -> None:
        """Records whether this member leads, and fails the unsent `once` proposals.

        It is called whenever the term changes, or this member gains or loses the leadership.
        """
        self._is_leader = leads
        for proposal in [each for each in self._unsent if each.once]:
            self._unsent.remove(proposal)
            self._forget(proposal)
            proposal.fail(NotProposed("this master has stopped leading"))

    def expire(self, now: float) -> None:
        """Fails proposals whose deadline has passed."""
        while self._waiting:
            proposal = next(iter(self._waiting.values()))
            if proposal.deadline > now:
                break
            self._forget(proposal)
            self.expired_count += 1
            if proposal.term:
                proposal.fail(
                    StoreUnavailable(
                        "the write may or may not have been applied: no majority of masters answers. Check "
                        "`orchestra cluster-info`, then retry"
                    )
                )
            else:
                proposal.fail(
                    NotProposed(
                        "the write was not applied: no master leads. Check `orchestra cluster-info`, then "
                        "retry"
                    )
                )
        while self._unsent and self._unsent[0].sequence not in self._waiting:
            self._unsent.popleft()

    def set_disk_full(self, reason: str | None) -> None:
        """Fails unsent and new proposals with NoSpace and `reason`. With None, it accepts new ones again."""
        self._disk_full_reason = reason
        if reason is not None:
            while self._unsent:
                proposal = self._unsent.popleft()
                self._forget(proposal)
                proposal.fail(NoSpace(reason))

    async def wait_until_empty(self) -> None:
        """Returns when no proposal waits."""
        while self._waiting:
            last = next(reversed(self._waiting.values()))
            await asyncio.wait((last.answer,))
            if last.sequence in self._waiting:
                # Its caller was cancelled, but it is not applied yet.
                await asyncio.sleep(_WAIT_UNTIL_EMPTY_POLL_SECONDS)

    def close(self, reason: str) -> None:
        """Refuses new proposals."""
        if self._closed_reason is None:
            self._closed_reason = reason

    def fail(self, reason: str) -> None:
        """Refuses new proposals, and fails the waiting ones."""
        self.close(reason)
        for proposal in self._waiting.values():
            if proposal.term:
                proposal.fail(StoreUnavailable(f"the write may or may not have been applied: {reason}"))
            else:
                proposal.fail(NotProposed(reason))
        self._waiting.clear()
        self._unsent.clear()
        self._bytes = 0

    def _forget(self, proposal: PendingProposal) -> None:
        if self._waiting.pop(proposal.sequence, None) is not None:
            self._bytes -= len(proposal.entry)


class ProposalDeduplicator:
    """The forwarded proposals that a leader has appended in its term, so that it appends none twice.

    Each message names the lowest sequence number that its sender may still resend. This class forgets lower
    numbers, so its size is limited by the number of proposals that can wait on all members.
    """

    def __init__(self) -> None:
        self.term = 0
        # The key is a sender's member id and incarnation. The value is its lowest pending sequence number,
        # and the appended sequence numbers from there on.
        self._appended: dict[tuple[int, int], tuple[int, set[int]]] = {}

    def set_term(self, term: int) -> None:
        """Forgets all proposals if `term` is a new term."""
        if term != self.term:
            self.term = term
            self._appended.clear()

    def new_positions(self, propose: Propose) -> list[int]:
        """Returns the positions in the message of the commands that have not been appended yet."""
        if not propose.sequences:
            return []
        sender = propose.frm, propose.incarnation
        lowest_pending, appended = self._appended.get(sender, (0, set()))
        if propose.lowest_pending_sequence > lowest_pending:
            lowest_pending = propose.lowest_pending_sequence
            appended = {sequence for sequence in appended if sequence >= lowest_pending}
            self._appended[sender] = lowest_pending, appended
        return [
            position
            for position, sequence in enumerate(propose.sequences)
            if sequence >= lowest_pending and sequence not in appended
        ]

    def record_appended(self, propose: Propose, positions: Sequence[int]) -> None:
        """Records that the commands at these positions in the message were appended to the log."""
        sender = propose.frm, propose.incarnation
        lowest_pending, appended = self._appended.get(sender, (0, set()))
        appended.update(propose.sequences[position] for position in positions)
        self._appended[sender] = lowest_pending, appended


class ProposalForwarder:
    """Moves this member's proposals to the leader. On the leader, it also appends those of other members."""

    def __init__(
        self,
        core: RaftCore,
        proposals: ProposalQueue,
        send: Callable[[Sequence[PeerMessage]], None],
        applied_term: Callable[[], int],
    ) -> None:
        """Creates the forwarder. `applied_term` returns the term of the last applied entry."""
        self._core = core
        self._applied_term = applied_term
        self._proposals = proposals
        self._send = send
        self._deduplicator = ProposalDeduplicator()

    def send_unsent(self) -> None:
        """Appends the unsent proposals if this member leads, or else sends them to the leader, if any."""
        core = self._core
        proposals = self._proposals
        if core.role is RaftRole.LEADER:
            for _ in range(_BATCHES_PER_SYNC):
                batch = proposals.take_batch()
                if not batch:
                    return
                try:
                    core.propose([proposal.entry for proposal in batch])
                except (NotLeader, TooManyPending):
                    proposals.requeue(batch)
                    return
                term = core.term
                for proposal in batch:
                    proposal.term = term
        elif core.leader and self._applied_term() == core.term:
            # A follower sends only once it has applied an entry of the current term. Before that it may still
            # need a snapshot from the leader, and installing one fails all sent proposals.
            while batch := proposals.take_batch():
                self._send((proposals.mark_sent(batch, core.leader, core.term),))

    def resend(self, older_than: float) -> None:
        """Resends the unapplied proposals that were last sent at or before the time `older_than`."""
        core = self._core
        proposals = self._proposals
        if core.role is RaftRole.LEADER or not core.leader:
            return
        oldest = proposals.oldest_sent_at()
        if oldest is not None and oldest <= older_than:
            for batch in proposals.batches_to_resend(core.term, older_than):
                self._send((proposals.mark_sent(batch, core.leader, core.term),))

    def handle_propose(self, propose: Propose) -> None:
        """Appends another member's proposals to the log, except those that it has appended before.

        It ignores the message unless this member leads in the message's term. The sender then requeues the
        proposals when it applies the first entry of a later term.
        """
        core = self._core
        if core.role is not RaftRole.LEADER or core.term != propose.term:
            return
        self._deduplicator.set_term(core.term)
        new = [at for at in self._deduplicator.new_positions(propose) if self._is_supported(propose, at)]
        if not new:
            return
        try:
            core.propose(
                [pack_entry_header(propose.frm, propose.sequences[at]) + propose.commands[at] for at in new]
            )
        except NotLeader:
            return
        except TooManyPending:
            # The leader is `busy`: too many entries are uncommitted, or leadership is being transferred. The
            # sender will resend.
            sequences = [propose.sequences[at] for at in new]
            self._send((ProposeRefused(core.node, propose.frm, core.term, sequences, busy=True),))
        else:
            self._deduplicator.record_appended(propose, new)

    def _is_supported(self, propose: Propose, position: int) -> bool:
        """Returns whether this version of Orchestra can apply a command of the message.

        In a rolling upgrade, a member with a newer version may propose a command that this one cannot decode.
        In the log, it would permanently stop every member of this version. So it is dropped, and times out.
        """
        try:
            check_decodable(propose.commands[position])
        except ValueError as error:
            log.error("dropped a command of a newer version", member=f"{propose.frm:x}", why=error)
            return False
        return True

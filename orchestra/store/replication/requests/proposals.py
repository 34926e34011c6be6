"""Proposals: the commands of this member's callers, each applied exactly once across changes of leader.

A command is sent to the leader of one term, and repeated to that leader only, under the same sequence number.
Once an entry of a later term is applied, the command is either applied too or lost for good; only then is it
sent to the new leader. Callers notice nothing but a delay, up to their timeout.

`Proposals` is the queue of waiting commands. The driver calls `Forwarding` to move them into the leader's
log. On the leader, `Forwarding` also appends the commands of other members, and drops repeated ones.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from struct import Struct

from orchestra.base.log import get_logger
from orchestra.base.records import dataclass
from orchestra.store.kv.contract import NoSpace, NotProposed, StoreUnavailable
from orchestra.store.mvcc.commands import Command, check_known
from orchestra.store.mvcc.machine import CommandResult
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.errors import NotLeader, TooManyPending
from orchestra.store.raft.model import RaftRole
from orchestra.store.replication.network.messages import PeerMessage, Propose, ProposeRefused

MAX_WAITING = 8192
MAX_WAITING_BYTES = 64 * 1024 * 1024
# A batch is applied without a pause, which takes a few milliseconds.
BATCH_COMMANDS = 128
BATCH_BYTES = 512 * 1024
# Each life of a member (a start) begins its sequence numbers at a random number of this many bits. So a
# number is used twice with a probability of about 10^-14 a start, and 2^63 numbers are left for each life.
LIFE_BITS = 63

_POLL_SECONDS = 0.005

# The header of an entry: the member that proposed the command, and its sequence number.
_STAMP = Struct("<QQ")
STAMP_BYTES = _STAMP.size
stamped = _STAMP.pack
stamp_of = _STAMP.unpack_from

# The leader appends up to this many batches at once: they share one sync.
_BATCHES = 4

log = get_logger("cluster.forwarding")


@dataclass(slots=True)
class Proposal:
    """A command that is not applied yet. It may still be applied if its caller is cancelled.

    entry: header and command. decoded: the command, if the caller has it. term: of the leader that it was
    sent to, 0 if none. once: to be proposed by this leader in its current term, or not at all.
    """

    sequence: int
    entry: bytes
    answer: asyncio.Future[CommandResult]
    decoded: Command | None
    deadline: float
    once: bool
    term: int = 0
    sent_at: float = 0.0

    def done(self, result: CommandResult) -> None:
        """It was applied."""
        if not self.answer.done():
            self.answer.set_result(result)

    def failed(self, error: BaseException) -> None:
        """It was refused, or its outcome is unknown."""
        if not self.answer.done():
            self.answer.set_exception(error)


class Proposals:
    """The waiting proposals, by sequence. Bound: MAX_WAITING, and MAX_WAITING_BYTES together.

    Times are the event loop's, in seconds.
    """

    def __init__(self, origin: int, life: int, timeout_seconds: float, resend_seconds: float) -> None:
        """Creates an empty queue. `life` is a random number of LIFE_BITS bits, new at each start."""
        # A proposal that a busy leader refused counts as sent this much earlier.
        self._busy_seconds = resend_seconds * 0.8
        self._origin = origin
        self._life = life
        self._next = life + 1
        self._timeout_seconds = timeout_seconds
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[int, Proposal] = {}
        self._unsent: deque[Proposal] = deque()
        self._bytes = 0
        self._closed: str | None = None
        self._full: str | None = None
        self._leading = False

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def settled(self) -> int:
        """The lowest sequence that may be sent again."""
        return next(iter(self._waiting), self._next)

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

        Raises: NotProposed if too many wait, after `close`, or with `once` on a member that does not lead;
        NoSpace.
        """
        self.check_open()
        if once and not self._leading:
            raise NotProposed("this master does not lead")
        if self._full is not None:
            raise NoSpace(self._full)
        if len(self._waiting) >= MAX_WAITING or self._bytes + len(command) > MAX_WAITING_BYTES:
            raise NotProposed(f"too many writes are waiting ({len(self._waiting)}): retry in a moment")
        answer: asyncio.Future[CommandResult] = self._loop.create_future()
        sequence = self._next
        self._next = sequence + 1
        entry = stamped(self._origin, sequence) + command
        deadline = self._loop.time() + self._timeout_seconds
        proposal = Proposal(sequence, entry, answer, decoded, deadline, once)
        self._waiting[sequence] = proposal
        self._unsent.append(proposal)
        self._bytes += len(entry)
        return answer

    def check_open(self) -> None:
        """Raises NotProposed, with the reason, if `close` has been called."""
        if self._closed is not None:
            raise NotProposed(self._closed)

    # For the driver.

    @property
    def unsent(self) -> int:
        """How many proposals are to be sent."""
        return len(self._unsent)

    @property
    def waiting_bytes(self) -> int:
        """The size of all waiting entries."""
        return self._bytes

    def take(self) -> list[Proposal]:
        """The next batch to send. Drops proposals whose caller was cancelled."""
        batch: list[Proposal] = []
        size = 0
        while self._unsent and len(batch) < BATCH_COMMANDS and size < BATCH_BYTES:
            proposal = self._unsent.popleft()
            if proposal.answer.done():
                self._forget(proposal)
            else:
                batch.append(proposal)
                size += len(proposal.entry)
        return batch

    def give_back(self, batch: Sequence[Proposal]) -> None:
        """Puts a batch that could not be sent back to the front."""
        self._unsent.extendleft(reversed(batch))

    def propose(self, batch: Sequence[Proposal], leader: int, term: int) -> Propose:
        """Marks a batch as sent to a leader, and returns the message."""
        now = self._loop.time()
        for proposal in batch:
            proposal.term = term
            proposal.sent_at = now
        sequences = [proposal.sequence for proposal in batch]
        commands = [proposal.entry[STAMP_BYTES:] for proposal in batch]
        return Propose(self._origin, leader, term, self.settled, sequences, commands, self._life)

    def to_resend(self, term: int, older_than: float) -> Iterator[list[Proposal]]:
        """Batches of what was sent to the leader of a term before a time and is not applied yet."""
        batch: list[Proposal] = []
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

    def busy(self, sequences: Sequence[int], now: float) -> None:
        """The leader had no capacity: sends them again soon."""
        for sequence in sequences:
            proposal = self._waiting.get(sequence)
            if proposal is not None and proposal.sent_at:
                proposal.sent_at = min(proposal.sent_at, now - self._busy_seconds)

    def oldest_sent_at(self) -> float | None:
        """When the oldest sent proposal was last sent."""
        for proposal in islice(self._waiting.values(), BATCH_COMMANDS):
            if proposal.term and proposal.sent_at:
                return proposal.sent_at
        return None

    def applied(self, sequence: int) -> Proposal | None:
        """Takes out the proposal whose entry is being applied; None if it is not waiting."""
        proposal = self._waiting.pop(sequence, None)
        if proposal is not None:
            self._bytes -= len(proposal.entry)
        return proposal

    def term_applied(self, term: int) -> None:
        """The first entry of a term is being applied: what was sent to earlier leaders is lost.

        Sends it again.
        """
        lost = [proposal for proposal in self._waiting.values() if 0 < proposal.term < term]
        again: list[Proposal] = []
        for proposal in lost:
            proposal.term = 0
            proposal.sent_at = 0.0
            if proposal.once:
                self._forget(proposal)
                proposal.failed(NotProposed("the leader has changed"))
            else:
                again.append(proposal)
        self.give_back(again)

    def jumped(self) -> None:
        """A snapshot was installed: it does not tell which of the sent proposals were applied."""
        for proposal in [each for each in self._waiting.values() if each.term]:
            self._forget(proposal)
            proposal.failed(
                StoreUnavailable(
                    "the write may or may not have been applied: this master was behind. Read, then retry"
                )
            )

    def refused(self, sequences: Sequence[int], error: BaseException) -> None:
        """They were removed from the log before any other member had them."""
        for sequence in sequences:
            if (proposal := self.applied(sequence)) is not None:
                proposal.failed(error)

    def leading(self, leads: bool) -> None:
        """Called in each new term of this member. Fails `once` proposals of the term before."""
        self._leading = leads
        for proposal in [each for each in self._unsent if each.once]:
            self._unsent.remove(proposal)
            self._forget(proposal)
            proposal.failed(NotProposed("this master has stopped leading"))

    def expire(self, now: float) -> None:
        """Fails proposals whose deadline has passed."""
        while (proposal := next(iter(self._waiting.values()), None)) and proposal.deadline <= now:
            self._forget(proposal)
            if proposal.term:
                proposal.failed(
                    StoreUnavailable(
                        "the write may or may not have been applied: no majority of masters answers. Check "
                        "`orchestra cluster-info`, then retry"
                    )
                )
            else:
                proposal.failed(
                    NotProposed(
                        "the write was not applied: no master leads. Check `orchestra cluster-info`, then "
                        "retry"
                    )
                )
        while self._unsent and self._unsent[0].sequence not in self._waiting:
            self._unsent.popleft()

    def full(self, reason: str | None) -> None:
        """Refuses new and unsent proposals because the disk is full; None: takes them again."""
        self._full = reason
        if reason is not None:
            while self._unsent:
                proposal = self._unsent.popleft()
                self._forget(proposal)
                proposal.failed(NoSpace(reason))

    async def drained(self) -> None:
        """Returns when no proposal waits."""
        while self._waiting:
            last = next(reversed(self._waiting.values()))
            await asyncio.wait((last.answer,))
            if last.sequence in self._waiting:
                # Its caller was cancelled, but it is not applied yet.
                await asyncio.sleep(_POLL_SECONDS)

    def close(self, reason: str) -> None:
        """Refuses new proposals."""
        if self._closed is None:
            self._closed = reason

    def fail(self, reason: str) -> None:
        """Refuses new proposals, and fails the waiting ones."""
        self.close(reason)
        for proposal in self._waiting.values():
            if proposal.term:
                proposal.failed(StoreUnavailable(f"the write may or may not have been applied: {reason}"))
            else:
                proposal.failed(NotProposed(reason))
        self._waiting.clear()
        self._unsent.clear()
        self._bytes = 0

    def _forget(self, proposal: Proposal) -> None:
        if self._waiting.pop(proposal.sequence, None) is not None:
            self._bytes -= len(proposal.entry)


class TakenSequences:
    """The proposals that a leader has taken from other members in its term, to take none twice.

    Members tell which sequences they will not send again (`settled`): those are dropped here. Bound: the
    proposals that may wait at all members.
    """

    def __init__(self) -> None:
        self.term = 0
        self._taken: dict[tuple[int, int], tuple[int, set[int]]] = {}

    def begin(self, term: int) -> None:
        """Starts a new term."""
        if term != self.term:
            self.term = term
            self._taken.clear()

    def new(self, propose: Propose) -> list[int]:
        """The positions of commands that were not taken yet."""
        if not propose.sequences:
            return []
        life = propose.frm, propose.life
        settled, taken = self._taken.get(life, (0, set()))
        if propose.settled > settled:
            settled = propose.settled
            taken = {sequence for sequence in taken if sequence >= settled}
            self._taken[life] = settled, taken
        return [
            at
            for at, sequence in enumerate(propose.sequences)
            if sequence >= settled and sequence not in taken
        ]

    def took(self, propose: Propose, positions: Sequence[int]) -> None:
        """Records commands that were appended to the log."""
        life = propose.frm, propose.life
        settled, taken = self._taken.get(life, (0, set()))
        taken.update(propose.sequences[at] for at in positions)
        self._taken[life] = settled, taken


class Forwarding:
    """Forwards proposals to the leader, and takes those of other members while this one leads."""

    def __init__(
        self,
        core: RaftCore,
        proposals: Proposals,
        send: Callable[[Sequence[PeerMessage]], None],
        applied_term: Callable[[], int],
    ) -> None:
        """Creates the forwarder. `applied_term` returns the term of the last applied entry."""
        self._core = core
        self._applied_term = applied_term
        self._proposals = proposals
        self._send = send
        self._taken = TakenSequences()

    def send(self) -> None:
        """Appends unsent proposals to this leader's log, or sends them to the leader. Without one
        they wait.
        """
        core = self._core
        proposals = self._proposals
        if core.role is RaftRole.LEADER:
            for _ in range(_BATCHES):
                batch = proposals.take()
                if not batch:
                    return
                try:
                    core.propose([proposal.entry for proposal in batch])
                except (NotLeader, TooManyPending):
                    proposals.give_back(batch)
                    return
                term = core.term
                for proposal in batch:
                    proposal.term = term
        elif core.leader and self._applied_term() == core.term:
            # A member that is behind does not send: a snapshot would hide what became of its proposals.
            while batch := proposals.take():
                self._send((proposals.propose(batch, core.leader, core.term),))

    def resend(self, older_than: float) -> None:
        """Sends proposals to the leader again that were sent before a time and are not applied yet."""
        core = self._core
        proposals = self._proposals
        if core.role is RaftRole.LEADER or not core.leader:
            return
        oldest = proposals.oldest_sent_at()
        if oldest is not None and oldest <= older_than:
            for batch in proposals.to_resend(core.term, older_than):
                self._send((proposals.propose(batch, core.leader, core.term),))

    def take(self, propose: Propose) -> None:
        """Appends another member's proposals, each once.

        No answer if this member does not lead that term: the first entry of a later term tells the sender.
        """
        core = self._core
        if core.role is not RaftRole.LEADER or core.term != propose.term:
            return
        self._taken.begin(core.term)
        new = [at for at in self._taken.new(propose) if self._is_known(propose, at)]
        if not new:
            return
        try:
            core.propose([stamped(propose.frm, propose.sequences[at]) + propose.commands[at] for at in new])
        except NotLeader:
            return
        except TooManyPending:
            sequences = [propose.sequences[at] for at in new]
            self._send((ProposeRefused(core.node, propose.frm, core.term, sequences, busy=True),))
        else:
            self._taken.took(propose, new)

    def _is_known(self, propose: Propose, at: int) -> bool:
        """Whether this version can apply a command.

        An unknown one in the log would stop every member of this version for good. So the proposal of a newer
        member times out, until that member leads.
        """
        try:
            check_known(propose.commands[at])
        except ValueError as error:
            log.error("dropped a command of a newer version", member=f"{propose.frm:x}", why=error)
            return False
        return True

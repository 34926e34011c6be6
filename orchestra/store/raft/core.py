"""RaftCore, the interface of this package. The algorithm is in the other modules."""

from collections.abc import Iterator, Sequence

from orchestra.store.raft import election, membership, output, reads, replication, snapshots, transfer
from orchestra.store.raft.errors import NotLeader, TooManyPending
from orchestra.store.raft.log import ENTRY_OVERHEAD_BYTES, RaftLog
from orchestra.store.raft.model import (
    NO_NODE,
    AppendRequest,
    AppendResponse,
    Configuration,
    Entry,
    EntryKind,
    FollowerProgress,
    HardState,
    Heartbeat,
    HeartbeatResponse,
    Message,
    RaftSettings,
    ReadRequest,
    ReadResponse,
    Ready,
    Role,
    SnapshotChunk,
    SnapshotMark,
    SnapshotResponse,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)
from orchestra.store.raft.progress import ProgressState
from orchestra.store.raft.quorum import decided
from orchestra.store.raft.roles import become_follower, restart_timer
from orchestra.store.raft.state import Restored, Rng, State

_FROM_LEADER = (AppendRequest, Heartbeat, SnapshotChunk)


class RaftCore:
    """A member of a Raft group, without I/O.

    The driver calls `ready`, does what the Ready says, in its order, and calls `advance`. In between it may
    call any other method. There is one Ready at a time. While the disk is busy with it, `interim` hands out
    what needs no disk, as etcd's asynchronous storage writes do.
    """

    def __init__(self, settings: RaftSettings, restored: Restored, rng: Rng) -> None:
        """Starts as a follower, with the state on disk. Raises: ValueError if the log has a gap."""
        log = RaftLog(restored.hard_state, restored.mark, restored.entries, restored.applied)
        hard_state = restored.hard_state
        self._state = State(settings, rng, log, hard_state.term, hard_state.vote, hard_state)
        if log.last_term > hard_state.term:
            raise ValueError(
                f"the log has an entry of term {log.last_term}, the hard state is of {hard_state.term}"
            )
        if settings.lease_reads and hard_state.term:
            self._state.no_vote_until = settings.election_ticks
        self._handed: Ready | None = None
        self._interim: Ready | None = None
        restart_timer(self._state)

    # Input.

    def step(self, message: Message) -> None:
        """Handles a message from another member. Messages may be late, repeated or reordered.

        Raises: AssertionError if a member has lost entries that it had acknowledged: stop this member then.
        """
        state = self._state
        if message.to != state.node:
            return
        if message.term > state.term:
            if not self._follow_newer_term(message):
                return
        elif message.term < state.term:
            self._answer_older_term(message)
            return
        self._dispatch(message)

    def _follow_newer_term(self, message: Message) -> bool:
        """Follows a newer term (paper §5.1). False: ignore the message."""
        state = self._state
        if isinstance(message, VoteRequest):
            if not message.transfer and election.is_loyal(state):
                return False
            if not message.pre:
                become_follower(state, message.term, NO_NODE, keep_timer=True)
        elif isinstance(message, VoteResponse) and message.pre and message.granted:
            # A granted pre-vote has the term that was asked about, which has not begun.
            pass
        else:
            become_follower(
                state, message.term, message.frm if isinstance(message, _FROM_LEADER) else NO_NODE
            )
        return True

    def _answer_older_term(self, message: Message) -> None:
        """Tells a deposed leader, or a candidate that cannot win, the current term (thesis §9.6)."""
        state = self._state
        if isinstance(message, _FROM_LEADER):
            state.out.append(AppendResponse(state.node, message.frm, state.term, 0, refused=True))
        elif isinstance(message, VoteRequest):
            election.answer_vote(state, message, granted=False)
        elif isinstance(message, ReadRequest):
            state.out.append(ReadResponse(state.node, message.frm, state.term, message.id, 0))

    def _dispatch(self, message: Message) -> None:
        state = self._state
        match message:
            case AppendRequest() | Heartbeat() | SnapshotChunk():
                self._heard_from_leader(message.frm)
                if isinstance(message, AppendRequest):
                    replication.handle_append(state, message)
                elif isinstance(message, Heartbeat):
                    replication.handle_heartbeat(state, message)
                else:
                    snapshots.handle_chunk(state, message)
            case AppendResponse() if state.is_leader:
                replication.handle_append_response(state, message)
                if state.transferee == message.frm:
                    transfer.send_timeout_now(state)
            case HeartbeatResponse() if state.is_leader:
                replication.handle_heartbeat_response(state, message)
                reads.handle_heartbeat_response(state, message)
                if state.transferee == message.frm:
                    transfer.send_timeout_now(state)
            case SnapshotResponse() if state.is_leader:
                snapshots.handle_snapshot_response(state, message)
            case VoteRequest():
                election.handle_vote_request(state, message)
            case VoteResponse():
                election.handle_vote_response(state, message)
            case ReadRequest():
                reads.handle_read_request(state, message)
            case ReadResponse():
                reads.handle_read_response(state, message)
            case TimeoutNow():
                election.handle_timeout_now(state, message)
            case _:
                # Responses to requests of an earlier role.
                pass

    def _heard_from_leader(self, leader: int) -> None:
        state = self._state
        if state.is_leader:
            raise AssertionError(f"{leader:016x} leads term {state.term}, which this member leads")
        state.elapsed = 0
        if state.role is not Role.FOLLOWER or state.leader != leader or state.fast_elections:
            state.fast_elections = 0
            become_follower(state, state.term, leader)

    def tick(self) -> None:
        """One tick of the driver's clock has passed."""
        state = self._state
        state.now += 1
        if not state.is_leader:
            election.tick_election(state)
            reads.tick_reads(state)
            return
        state.elapsed += 1
        if state.elapsed >= state.settings.election_ticks:
            state.elapsed = 0
            if state.settings.check_quorum and not self._has_quorum():
                # A leader that cannot reach a majority steps down, so that clients look for another one
                # (thesis §6.2).
                become_follower(state, state.term, NO_NODE)
                return
        transfer.tick_transfer(state)
        snapshots.tick_snapshots(state)
        state.heartbeat_elapsed += 1
        if state.heartbeat_elapsed >= state.settings.heartbeat_ticks:
            reads.broadcast_heartbeat(state)

    def _has_quorum(self) -> bool:
        state = self._state
        heard = {node: progress.active for node, progress in state.followers.items()}
        heard[state.node] = True
        for progress in state.followers.values():
            progress.was_active, progress.active = progress.active, False
        return decided(state.log.configuration, heard) is True

    def propose(self, datas: Sequence[bytes]) -> int:
        """Appends commands to the leader's log, all or none. Returns the index of the first.

        Raises: NotLeader; TooManyPending while too much is uncommitted, or during a leadership transfer.
        """
        state = self._state
        if state.role is not Role.LEADER:
            raise NotLeader(state.leader)
        if state.transferee != NO_NODE:
            raise TooManyPending("leadership is being transferred: try again in a moment")
        size = sum(map(len, datas)) + ENTRY_OVERHEAD_BYTES * len(datas)
        bound = state.settings.uncommitted_bytes_max
        if state.pending_bytes and state.pending_bytes + size > bound:
            raise TooManyPending(f"{state.pending_bytes} bytes are not committed yet: try again in a moment")
        state.pending_bytes += size
        first = state.log.last_index + 1
        term = state.term
        kind = EntryKind.NORMAL
        state.log.extend_normal([Entry(term, index, kind, data) for index, data in enumerate(datas, first)])
        return first

    def change(self, voters: frozenset[int], learners: frozenset[int], context: bytes) -> int:
        """Starts a membership change. It is done when a configuration that is not joint is committed.

        Returns the index of its first entry. Raises: NotLeader, ChangePending, NotCaughtUp if a learner that
        is to be a voter is too far behind, ValueError.
        """
        return membership.change(self._state, voters, learners, context)

    def read(self, id: int) -> None:
        """Requests the index at which a read sees every write acknowledged so far. `Ready.reads` has it."""
        reads.request_read(self._state, id)

    def transfer_leadership(self, to: int = NO_NODE) -> None:
        """Transfers leadership to `to`, 0 for the member with the newest log.

        Raises: NotLeader, NotCaughtUp.
        """
        transfer.transfer(self._state, to)

    def campaign(self) -> None:
        """Starts an election now, if this member may."""
        state = self._state
        if not state.is_leader and election.may_stand(state):
            election.campaign(state, pre=state.settings.pre_vote)

    def suspect(self, node: int) -> None:
        """The link from `node` broke. If it is the leader, an election starts soon."""
        election.suspect(self._state, node)

    def excuse(self, node: int, term: int) -> None:
        """Takes the news that `node` lives but is late, so that its silence does not end the term."""
        election.excuse(self._state, node, term)

    def unreachable(self, node: int) -> None:
        """The link to `node` broke: a leader goes back to probing."""
        progress = self._state.followers.get(node)
        if progress is not None and progress.state is ProgressState.REPLICATE:
            progress.probe()

    def reachable(self, node: int) -> None:
        """The link to `node` is open again: a leader sends a heartbeat at once."""
        state = self._state
        if state.is_leader and node in state.followers:
            reads.send_heartbeat(state, node)

    def offer_snapshot(self, node: int, mark: SnapshotMark, chunks: Iterator[bytes]) -> None:
        """Answers `Ready.snapshots_wanted`. `ready` takes the chunks as they can be sent.

        If the iterator raises an OSError or OrchestraError, this transfer ends, and a new snapshot is wanted
        later.
        """
        snapshots.offer(self._state, node, mark, chunks)

    def snapshot_failed(self, node: int) -> None:
        """There is no snapshot now: one is wanted again after an election timeout."""
        snapshots.failed(self._state, node)

    def set_stalled(self, stalled: bool) -> None:
        """Says whether the disk is full or hangs. Then this member follows in memory and does not stand."""
        self._state.stalled = stalled

    def set_cold(self, cold: bool) -> None:
        """Says whether other members are to be preferred as the next leader. Only timing depends on it."""
        self._state.cold = cold

    def abandon_incoming(self) -> Ready:
        """The disk is too full for the chunks of the current Ready, or to install the snapshot.

        Returns the Ready to do instead. The leader sends the snapshot again later.
        """
        self._handed = snapshots.abandon(self._state, self.current)
        return self._handed

    def compact(self, index: int) -> None:
        """Drops entries up to `index` from memory. Raises: ValueError if they are not applied."""
        self._state.log.compact(index)

    def discard_unpersisted(self) -> bool:
        """Called instead of `advance` if the entries of the Ready could not be written: removes them from the
        log.

        Works only in a cluster of one member, since no other one has seen them. False: they stay, and the
        Ready has to be done; also for the first entry of a term.
        """
        if self._handed is None or not output.take_back(self._state, self._handed):
            return False
        self._handed = None
        return True

    # Output.

    def ready(self) -> Ready | None:
        """What to do next, None if nothing. Raises: AssertionError before `advance` of the last Ready."""
        if self._handed is not None:
            raise AssertionError("call advance for the last Ready first")
        self._handed = output.make_ready(self._state)
        return self._handed

    @property
    def current(self) -> Ready:
        """The Ready that is being written, without what `interim` has taken over."""
        if self._handed is None:
            raise AssertionError("there is no current Ready")
        return self._handed

    @property
    def has_interim(self) -> bool:
        """Whether `interim` may be called for the Ready that was just handed out.

        Not so for the only member: it commits entries before they are durable, and nobody waits for it.
        """
        return not self._state.is_alone

    def interim(self) -> Ready | None:
        """What can be done while the current Ready is written: it has nothing to write. None if nothing.

        Call `advance` for it before the next one, and before that of `current`.
        """
        self._handed = output.only_writes(self._state, self.current)
        self._interim = output.make_interim(self._state)
        return self._interim

    def advance(self, ready: Ready) -> None:
        """The driver has done all of `ready`."""
        if ready is self._handed:
            self._handed = None
        elif ready is self._interim:
            self._interim = None
        else:
            raise AssertionError("this is not the current Ready")
        output.done(self._state, ready)

    # State.

    @property
    def node(self) -> int:
        """The id of this member."""
        return self._state.node

    @property
    def role(self) -> Role:
        """Its role in the current term."""
        return self._state.role

    @property
    def term(self) -> int:
        """The current term."""
        return self._state.term

    @property
    def leader(self) -> int:
        """The leader, 0 if unknown."""
        return self._state.leader

    @property
    def commit(self) -> int:
        """The last entry known to be committed."""
        return self._state.log.commit

    @property
    def durable(self) -> int:
        """The last entry on this member's disk. It may be lower than `applied`."""
        return self._state.log.durable

    @property
    def is_dispensable(self) -> bool:
        """Whether this member leads, and those of its followers that work are a majority without it."""
        working = {node: progress.is_working for node, progress in self._state.followers.items()}
        return decided(self._state.log.configuration, working) is True

    @property
    def applied(self) -> int:
        """The last entry that the driver has applied."""
        return self._state.log.applied

    @property
    def last_index(self) -> int:
        """The index of the last entry."""
        return self._state.log.last_index

    @property
    def first_index(self) -> int:
        """The index of the first entry in memory."""
        return self._state.log.first_index

    @property
    def configuration(self) -> Configuration:
        """The newest configuration in the log."""
        return self._state.log.configuration

    @property
    def hard_state(self) -> HardState:
        """Term, vote and commit index; they may not be durable yet."""
        return HardState(self._state.term, self._state.vote, self._state.log.commit)

    @property
    def pending_bytes(self) -> int:
        """The size of the leader's uncommitted entries."""
        return self._state.pending_bytes

    def configuration_at(self, index: int) -> Configuration:
        """The configuration at an index."""
        return self._state.log.configuration_at(index)

    def term_at(self, index: int) -> int | None:
        """The term of an entry, None if it is not in memory."""
        return self._state.log.term_at(index)

    def progress(self) -> Sequence[FollowerProgress]:
        """The progress of all followers; empty on any member but the leader."""
        learners = self._state.log.configuration.learners
        return [
            FollowerProgress(node, p.match, p.next, p.state.value, p.is_working, node in learners)
            for node, p in self._state.followers.items()
        ]

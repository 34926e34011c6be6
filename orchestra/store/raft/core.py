"""RaftCore: one member's Raft state machine, and the interface of this package. It is etcd's `RawNode`.

This module checks the term of each message and passes it on; the algorithm is in the other modules. A "node"
here is the id of a Raft member, and 0 (`NO_NODE`) means none.
"""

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
    RaftRole,
    RaftSettings,
    ReadRequest,
    ReadResponse,
    Ready,
    SnapshotChunk,
    SnapshotMetadata,
    SnapshotResponse,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)
from orchestra.store.raft.progress import ProgressState
from orchestra.store.raft.quorum import vote_result
from orchestra.store.raft.roles import become_follower, restart_election_timer
from orchestra.store.raft.state import RaftState, RandomSource, RestoredState

_FROM_LEADER = (AppendRequest, Heartbeat, SnapshotChunk)


class RaftCore:
    """A member of a Raft group, without I/O.

    The driver calls `ready` to get a Ready, which lists what to persist, send and apply. It does that work in
    order, and then calls `advance`. In between it may call any other method, except `ready`.

    While the driver waits for the disk to persist that Ready, it can get "interim" Readys from
    `interim_ready`. They contain only work that needs no disk, such as heartbeats. etcd's asynchronous
    storage writes serve the same purpose.
    """

    def __init__(self, settings: RaftSettings, restored: RestoredState, rng: RandomSource) -> None:
        """Starts as a follower, from the state that was read from disk.

        Raises: ValueError if the log has a gap, or an entry of a term after that of the hard state.
        """
        log = RaftLog(restored.hard_state, restored.snapshot_metadata, restored.entries, restored.applied)
        hard_state = restored.hard_state
        self._state = RaftState(
            settings, rng, log, term=hard_state.term, vote=hard_state.vote, saved_hard_state=hard_state
        )
        if log.last_term > hard_state.term:
            raise ValueError(
                f"the log has an entry of term {log.last_term}, the hard state is of {hard_state.term}"
            )
        if settings.lease_reads and hard_state.term:
            # With `lease_reads`, the leader answers reads without asking its followers, and relies on them
            # not to vote for one election timeout after hearing from it. A restarted member has forgotten
            # when it last heard from the leader, so it waits that long.
            self._state.no_vote_until_tick = settings.election_ticks
        # The results of `ready` and of `interim_ready`, each until `advance` is called for it.
        self._current_ready: Ready | None = None
        self._interim_ready: Ready | None = None
        restart_election_timer(self._state)

    # Input.

    def step(self, message: Message) -> None:
        """Handles a message from another member. Messages may be late, repeated or reordered.

        Raises: AssertionError if the message shows that this member or another has lost entries that it had
        acknowledged. The caller must then stop this member.
        """
        state = self._state
        if message.to != state.node:
            return
        if message.term > state.term:
            if not self._follow_newer_term(message):
                return
        elif message.term < state.term:
            self._reject_older_term(message)
            return
        self._dispatch(message)

    def _follow_newer_term(self, message: Message) -> bool:
        """Handles a term above this member's own (paper §5.1). Returns False to ignore the message."""
        state = self._state
        if isinstance(message, VoteRequest):
            # A request that is part of a leadership transfer is handled even while the leader is alive.
            if not message.transfer and election.has_live_leader(state):
                return False
            # `pre` marks a pre-vote (thesis §9.6), which does not change this member's term.
            if not message.pre:
                # The election timeout keeps running: only a leader's message or a granted vote restarts it.
                become_follower(state, message.term, NO_NODE, keep_timer=True)
        elif isinstance(message, VoteResponse) and message.pre and message.granted:
            # A granted pre-vote carries the term that this member proposed. That term has not begun yet.
            pass
        else:
            become_follower(
                state, message.term, message.frm if isinstance(message, _FROM_LEADER) else NO_NODE
            )
        return True

    def _reject_older_term(self, message: Message) -> None:
        """Rejects a request of an older term, so that its sender learns the current term (thesis §9.6)."""
        state = self._state
        if isinstance(message, _FROM_LEADER):
            refusal = AppendResponse(state.node, message.frm, state.term, index=0, refused=True)
            state.outbox.append(refusal)
        elif isinstance(message, VoteRequest):
            election.answer_vote(state, message, granted=False)
        elif isinstance(message, ReadRequest):
            # The index 0 means that the read has failed, and that the follower should request it again.
            state.outbox.append(ReadResponse(state.node, message.frm, state.term, message.id, index=0))

    def _dispatch(self, message: Message) -> None:
        state = self._state
        match message:
            case AppendRequest() | Heartbeat() | SnapshotChunk():
                self._handle_leader_contact(message.frm)
                if isinstance(message, AppendRequest):
                    replication.handle_append(state, message)
                elif isinstance(message, Heartbeat):
                    replication.handle_heartbeat(state, message)
                else:
                    snapshots.handle_chunk(state, message)
            case AppendResponse() if state.is_leader:
                replication.handle_append_response(state, message)
                # The transferee may have caught up now.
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
                # A response to a request that this member sent when it was still the leader.
                pass

    def _handle_leader_contact(self, leader: int) -> None:
        state = self._state
        if state.is_leader:
            raise AssertionError(f"{leader:016x} leads term {state.term}, which this member leads")
        state.election_elapsed = 0
        # `report_disconnected` may have scheduled an early election. Now that a leader is heard from, the
        # normal election timeout applies again.
        if state.role is not RaftRole.FOLLOWER or state.leader != leader or state.fast_elections_left:
            state.fast_elections_left = 0
            become_follower(state, state.term, leader)

    def tick(self) -> None:
        """Advances the logical clock by one tick, which drives elections, heartbeats and timeouts."""
        state = self._state
        state.now_tick += 1
        if not state.is_leader:
            election.tick_election(state)
            reads.tick_reads(state)
            return
        state.election_elapsed += 1
        if state.election_elapsed >= state.settings.election_ticks:
            state.election_elapsed = 0
            if state.settings.check_quorum and not self._check_quorum():
                # A leader that cannot reach a majority steps down, so that clients look for another one
                # (thesis §6.2).
                become_follower(state, state.term, NO_NODE)
                return
        transfer.tick_transfer(state)
        snapshots.tick_snapshots(state)
        state.heartbeat_elapsed += 1
        if state.heartbeat_elapsed >= state.settings.heartbeat_ticks:
            reads.broadcast_heartbeat(state)

    def _check_quorum(self) -> bool:
        """Returns whether a majority has been active since the last check, and begins the next period."""
        state = self._state
        is_active = {node: progress.recent_active for node, progress in state.followers.items()}
        is_active[state.node] = True
        for progress in state.followers.values():
            # `progress.is_healthy` also looks at the previous period. The quorum check does not.
            progress.previously_active = progress.recent_active
            progress.recent_active = False
        return vote_result(state.log.configuration, is_active) is True

    def propose(self, commands: Sequence[bytes]) -> int:
        """Appends commands to the leader's log, all or none. Returns the index of the first.

        Raises: NotLeader; TooManyPending while too much is uncommitted, or during a leadership transfer.
        """
        state = self._state
        if state.role is not RaftRole.LEADER:
            raise NotLeader(state.leader)
        if state.transferee != NO_NODE:
            raise TooManyPending("leadership is being transferred: try again in a moment")
        size = sum(map(len, commands)) + ENTRY_OVERHEAD_BYTES * len(commands)
        bound = state.settings.uncommitted_bytes_max
        if state.uncommitted_bytes and state.uncommitted_bytes + size > bound:
            raise TooManyPending(
                f"{state.uncommitted_bytes} bytes are not committed yet: try again in a moment"
            )
        state.uncommitted_bytes += size
        state.unwritten_bytes += size
        first = state.log.last_index + 1
        term = state.term
        kind = EntryKind.NORMAL
        state.log.extend_normal(
            [Entry(term, index, kind, data) for index, data in enumerate(commands, first)]
        )
        return first

    def change_membership(self, voters: frozenset[int], learners: frozenset[int], context: bytes) -> int:
        """Starts a membership change, and returns the index of its first log entry.

        The change is complete when a configuration that is not joint is committed. `context` is stored with
        the new configuration, and is opaque to Raft. Orchestra keeps the members' names and addresses in it.

        Raises: NotLeader; ChangePending; NotCaughtUp if a learner to be promoted is too far behind;
        ValueError if there would be no voter, or a member would be both voter and learner.
        """
        return membership.start_change(self._state, voters, learners, context)

    def read_index(self, id: int) -> None:
        """Requests the log index that a linearizable read has to wait for (ReadIndex, thesis §6.4).

        The result appears in `Ready.reads`, under the caller's `id`.
        """
        reads.request_read(self._state, id)

    def transfer_leadership(self, to: int = NO_NODE) -> None:
        """Starts a leadership transfer to member `to`, or with 0 to the best available follower.

        Raises: NotLeader, NotCaughtUp.
        """
        transfer.start_transfer(self._state, to)

    def campaign(self) -> None:
        """Starts an election now, unless this member is the leader or cannot be a candidate."""
        state = self._state
        if not state.is_leader and election.can_campaign(state):
            election.campaign(state, pre=state.settings.pre_vote)

    def report_disconnected(self, node: int) -> None:
        """Reports that the connection from `node` broke. If `node` is the leader, an election starts soon."""
        election.schedule_early_election(self._state, node)

    def report_busy(self, node: int, term: int) -> None:
        """Reports that `node`, whose current term is `term`, is alive but too overloaded to respond.

        A follower treats this like a heartbeat from its leader, and a leader like a follower's reply to one.
        """
        election.handle_busy_peer(self._state, node, term)

    def report_unreachable(self, node: int) -> None:
        """Reports that messages to `node` may have been lost. A leader then probes `node`'s log again."""
        progress = self._state.followers.get(node)
        if progress is not None and progress.state is ProgressState.REPLICATE:
            progress.become_probe()

    def report_reachable(self, node: int) -> None:
        """Reports that the connection to `node` is open again. A leader sends it a heartbeat at once."""
        state = self._state
        if state.is_leader and node in state.followers:
            reads.send_heartbeat(state, node)

    def offer_snapshot(self, node: int, metadata: SnapshotMetadata, chunks: Iterator[bytes]) -> None:
        """Provides the snapshot for a follower in `Ready.snapshots_wanted`.

        Later calls of `ready` read `chunks` as fast as the follower accepts them. If the iterator raises an
        OSError or OrchestraError, the sending is aborted, and the follower appears in
        `Ready.snapshots_wanted` again later.
        """
        snapshots.offer(self._state, node, metadata, chunks)

    def set_stalled(self, stalled: bool) -> None:
        """Sets whether the disk is full or hangs.

        A stalled member keeps new entries in memory only, and does not become a candidate.
        """
        self._state.stalled = stalled

    def set_cold(self, cold: bool) -> None:
        """Sets whether this member's process is still filling its informer caches.

        Other members are then preferred as the next leader. This does not affect Raft's safety.
        """
        self._state.cold = cold

    def abandon_incoming_snapshot(self) -> Ready:
        """Gives up the snapshot from the leader, because the disk is too full to store or install it.

        Returns the current Ready without the snapshot's chunks and installation. The driver must process that
        one instead. The leader sends the snapshot again later.
        """
        self._current_ready = snapshots.abandon_incoming(self._state, self.current_ready)
        return self._current_ready

    def compact(self, index: int) -> None:
        """Drops entries up to `index` from memory. Raises: ValueError if they are not applied."""
        self._state.log.compact(index)

    def discard_unpersisted(self) -> bool:
        """Removes the entries of the current Ready from the log, because they could not be written.

        Call it instead of `advance`. It works only if the cluster has just this member, so that no other has
        seen the entries, and if the current term and its first entry are on disk. Otherwise it returns False:
        the entries stay, and the driver still has to process the Ready.
        """
        if self._current_ready is None or not output.discard_unpersisted(self._state, self._current_ready):
            return False
        self._current_ready = None
        return True

    # Output.

    def ready(self) -> Ready | None:
        """Returns the driver's next work, or None if there is none.

        Raises: AssertionError if `advance` has not been called for the previous result.
        """
        if self._current_ready is not None:
            raise AssertionError("call advance for the last Ready first")
        self._current_ready = output.make_ready(self._state)
        return self._current_ready

    @property
    def current_ready(self) -> Ready:
        """The Ready that is being persisted, less any work that `interim_ready` has returned since."""
        if self._current_ready is None:
            raise AssertionError("there is no current Ready")
        return self._current_ready

    @property
    def allows_interim_ready(self) -> bool:
        """Whether `interim_ready` may be called while the current Ready is persisted.

        It may not in a cluster of one member. There, a Ready lists the same entries both to persist and to
        apply, so an interim Ready would apply them before they are on disk.
        """
        return not self._state.is_alone

    def interim_ready(self) -> Ready | None:
        """Returns the work that needs no disk while the current Ready is persisted, or None if there is none.

        Call `advance` for the result before the next call, and before `advance` for `current_ready`.
        """
        self._current_ready = output.split_off_interim_work(self._state, self.current_ready)
        self._interim_ready = output.make_interim_ready(self._state)
        return self._interim_ready

    def advance(self, ready: Ready) -> None:
        """Records that the driver has done all the work of `ready`."""
        if ready is self._current_ready:
            self._current_ready = None
        elif ready is self._interim_ready:
            self._interim_ready = None
        else:
            raise AssertionError("this is not the current Ready")
        output.advance(self._state, ready)

    # State.

    @property
    def node(self) -> int:
        return self._state.node

    @property
    def role(self) -> RaftRole:
        return self._state.role

    @property
    def term(self) -> int:
        return self._state.term

    @property
    def leader(self) -> int:
        """The id of the leader, or 0 if it is unknown."""
        return self._state.leader

    @property
    def commit(self) -> int:
        """The index of the last entry that is known to be committed."""
        return self._state.log.commit

    @property
    def durable(self) -> int:
        """The index of the last entry on this member's disk.

        It may be lower than `applied`, because a majority can persist an entry before this member does.
        """
        return self._state.log.durable

    @property
    def is_disk_far_behind(self) -> bool:
        """Whether more entries wait for the disk than a member should keep in memory."""
        return self._state.unwritten_bytes > self._state.settings.unwritten_bytes_max

    @property
    def is_only_member(self) -> bool:
        """Whether the cluster has no other members, not even learners."""
        return self._state.is_alone

    @property
    def has_followers(self) -> bool:
        """Whether this member is the leader and has followers.

        A member that was removed from the group remains a follower until the leader has told it of the
        removal, or has given up trying.
        """
        return bool(self._state.followers)

    @property
    def has_quorum_without_self(self) -> bool:
        """Whether this member is the leader, and its healthy followers form a majority without it.

        A follower is healthy if it has been active lately, and its disk accepts writes.
        """
        is_healthy = {node: progress.is_healthy for node, progress in self._state.followers.items()}
        return vote_result(self._state.log.configuration, is_healthy) is True

    @property
    def applied(self) -> int:
        """The index of the last entry that the driver has applied."""
        return self._state.log.applied

    @property
    def last_index(self) -> int:
        return self._state.log.last_index

    @property
    def first_index(self) -> int:
        """The index of the first entry in memory."""
        return self._state.log.first_index

    @property
    def configuration(self) -> Configuration:
        """The newest configuration (set of members) in the log, committed or not."""
        return self._state.log.configuration

    @property
    def hard_state(self) -> HardState:
        """Term, vote and commit index; they may not be durable yet."""
        return HardState(self._state.term, self._state.vote, self._state.log.commit)

    @property
    def uncommitted_bytes(self) -> int:
        """The size of the leader's uncommitted entries."""
        return self._state.uncommitted_bytes

    def configuration_at(self, index: int) -> Configuration:
        """Returns the configuration that is in effect at a log index."""
        return self._state.log.configuration_at(index)

    def term_at(self, index: int) -> int | None:
        """The term of an entry, None if it is not in memory."""
        return self._state.log.term_at(index)

    def progress(self) -> Sequence[FollowerProgress]:
        """The progress of all followers; empty on any member but the leader."""
        learners = self._state.log.configuration.learners
        return [
            FollowerProgress(
                node,
                progress.match,
                progress.next,
                progress.state.value,
                progress.is_healthy,
                node in learners,
            )
            for node, progress in self._state.followers.items()
        ]

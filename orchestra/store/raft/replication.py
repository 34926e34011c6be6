"""Raft's log replication: the leader sends entries and advances the commit index, and followers append them.

Nothing is sent here: messages are queued in `state.outbox`.

Sources: the Raft paper, §5.3 and §5.4.2; Ongaro's thesis, §10.2 (pipelining).
"""

from orchestra.store.raft.log import UNLIMITED_BYTES, size_of
from orchestra.store.raft.membership import leave_joint_if_committed
from orchestra.store.raft.model import AppendRequest, AppendResponse, Heartbeat, HeartbeatResponse
from orchestra.store.raft.progress import Progress, ProgressState
from orchestra.store.raft.quorum import reached_by_majority
from orchestra.store.raft.state import RaftState

# The follower.


def handle_append(state: RaftState, message: AppendRequest) -> None:
    """Appends the leader's entries if this log has the entry before them, replacing any that conflict."""
    if state.pending_snapshot is not None or state.unwritten_bytes > state.settings.unwritten_bytes_max:
        # The disk is behind: a received snapshot is not installed yet, or too many entries wait to be
        # written. The leader will send these entries again.
        return
    log = state.log
    prev_index = message.prev_index
    if prev_index < log.commit:
        # Committed entries are equal in all logs, so the leader can continue after the commit index.
        _accept(state, message, log.commit)
        return
    if log.term_at(prev_index) != message.prev_term:
        # The hint is the last entry up to `prev_index` whose term is at most `prev_term`. No later entry can
        # match the leader's log.
        index, term = log.find_conflict_by_term(prev_index, message.prev_term)
        state.outbox.append(
            AppendResponse(
                state.node,
                message.frm,
                state.term,
                prev_index,
                refused=True,
                hint_index=index,
                hint_term=term,
            )
        )
        return
    entries = message.entries
    if prev_index != log.last_index:
        already_present = 0
        for entry in entries:
            if log.term_at(entry.index) != entry.term:
                break
            already_present += 1
        entries = entries[already_present:] if already_present else entries
        if entries and entries[0].index <= log.last_index:
            log.truncate(entries[0].index)
    if entries:
        log.extend(entries)
        state.unwritten_bytes += size_of(entries)
    last = prev_index + len(message.entries)
    # Entries after `last` may be from another leader, and must not be committed (paper, figure 2, step 5).
    log.commit_to(min(message.commit, last))
    _accept(state, message, last)


def _accept(state: RaftState, message: AppendRequest, index: int) -> None:
    """Queues the acknowledgement that this log matches the leader's up to `index`.

    `output.py` holds the message back until the entries are on disk.
    """
    state.received = max(state.received, index)
    state.outbox.append(AppendResponse(state.node, message.frm, state.term, index))


def handle_heartbeat(state: RaftState, message: Heartbeat) -> None:
    """Advances the commit index to that of the heartbeat, and responds with this follower's condition."""
    if state.pending_snapshot is None:
        state.log.commit_to(message.commit)
    received = state.received if state.received > state.log.durable else 0
    state.outbox.append(
        HeartbeatResponse(
            state.node, message.frm, state.term, message.round, received, state.stalled, state.cold
        )
    )


# The leader.


def handle_append_response(state: RaftState, message: AppendResponse) -> None:
    """Updates the follower's progress, and commits what a majority has."""
    progress = state.followers.get(message.frm)
    if progress is None:
        return
    if message.refused:
        _handle_refusal(state, progress, message)
        return
    progress.recent_active = True
    match_advanced = progress.update_match(message.index)
    if progress.state is ProgressState.REPLICATE:
        progress.free_inflight_through(message.index)
    elif progress.state is ProgressState.PROBE:
        # The last common entry is known now.
        if match_advanced or message.index == progress.match:
            progress.become_replicate()
    elif progress.match + 1 >= state.log.first_index:
        # The follower is in state SNAPSHOT, but the log in memory has all that it lacks.
        progress.become_replicate()
    if match_advanced:
        advance_commit(state)


def _handle_refusal(state: RaftState, progress: Progress, message: AppendResponse) -> None:
    """Moves `progress.next` back after a refusal, by a whole term at a time (paper, end of §5.3)."""
    progress.recent_active = True
    if message.index <= progress.match or progress.state is ProgressState.SNAPSHOT:
        return
    if progress.state is ProgressState.REPLICATE:
        progress.become_probe()
        return
    if message.index != progress.next - 1:
        # This refuses an older probe.
        return
    # The follower may have lost the entries that it had only in memory, for example in a restart.
    progress.received = 0
    last_common = message.hint_index
    if message.hint_term:
        last_common, _ = state.log.find_conflict_by_term(message.hint_index, message.hint_term)
    progress.next = max(min(message.index, last_common + 1), progress.match + 1)
    progress.probe_sent = False
    progress.must_send = True


def handle_heartbeat_response(state: RaftState, message: HeartbeatResponse) -> None:
    """Records that the follower is alive, and resumes sending in case append messages were lost."""
    progress = state.followers.get(message.frm)
    if progress is None:
        return
    progress.recent_active = True
    progress.probe_sent = False
    progress.received = message.received
    progress.stalled = message.stalled
    progress.cold = message.cold
    if message.received > progress.match:
        # The follower has unacknowledged entries in memory. Keep sending, without waiting for its disk.
        if progress.state is ProgressState.PROBE and message.received + 1 >= state.log.first_index:
            progress.become_replicate()
        progress.free_inflight_through(message.received)
    settings = state.settings
    if progress.state is ProgressState.REPLICATE and progress.is_inflight_full(
        settings.inflight_max, settings.inflight_bytes_max
    ):
        # The oldest unanswered message may be lost. Stop counting it, so that one more can be sent.
        progress.free_oldest_inflight()
    if progress.match < state.log.last_index or progress.state is ProgressState.PROBE:
        # This also probes a follower that has the whole log, so that it reaches state REPLICATE. Only in that
        # state can it be promoted to a voter, or take over the leadership.
        progress.must_send = True


def advance_commit(state: RaftState) -> None:
    """Commits up to the last entry that a majority has on disk, if it is of this term (paper §5.4.2)."""
    log = state.log
    reached = {node: progress.match for node, progress in state.followers.items()}
    reached[state.node] = log.durable
    index = reached_by_majority(log.configuration, reached)
    if index > log.commit and log.term_at(index) == state.term:
        commit_through(state, index)


def commit_through(state: RaftState, index: int) -> None:
    """Advances the leader's commit index, and continues a membership change that waited for that.

    It also lowers `state.uncommitted_bytes`.
    """
    log = state.log
    old_commit = log.commit
    if log.commit_to(index):
        newly_committed = log.slice(old_commit + 1, bytes_max=UNLIMITED_BYTES, last=index)
        state.uncommitted_bytes -= size_of(newly_committed)
        leave_joint_if_committed(state)


def send_entries(state: RaftState) -> None:
    """Sends followers the entries that they lack, within the limits of flow control."""
    for node, progress in state.followers.items():
        if progress.state is ProgressState.REPLICATE:
            _pipeline_entries(state, node, progress)
        elif progress.state is ProgressState.PROBE and not progress.probe_sent:
            has_work = progress.next <= state.log.last_index or progress.must_send
            if has_work:
                progress.probe_sent = _send_append(state, node, progress)
        progress.must_send = False


def _pipeline_entries(state: RaftState, node: int, progress: Progress) -> None:
    """Sends entries to a follower in state REPLICATE until it has all, or too many are unanswered.

    If it sends none, it may send an empty message: for a new commit index, or to detect lost entries.
    """
    settings = state.settings
    log = state.log
    sent = False
    while progress.next <= log.last_index and not progress.is_inflight_full(
        settings.inflight_max, settings.inflight_bytes_max
    ):
        if not _send_append(state, node, progress):
            return
        sent = True
    if not sent and (
        progress.commit_sent < min(log.commit, progress.next - 1)
        or (progress.must_send and progress.match < log.last_index)
    ):
        _send_append(state, node, progress, empty=True)


def _send_append(state: RaftState, node: int, progress: Progress, *, empty: bool = False) -> bool:
    """Sends one AppendRequest.

    Returns False instead if the entries were compacted, so that the follower needs a snapshot (paper §7).
    """
    log = state.log
    prev_index = progress.next - 1
    prev_term = log.term_at(prev_index)
    if prev_term is None:
        if progress.is_active and state.now_tick >= progress.snapshot_after_tick:
            progress.become_snapshot()
            state.snapshots_wanted.append(node)
        return False
    entries = [] if empty else log.slice(progress.next, state.settings.append_bytes_max)
    state.outbox.append(
        AppendRequest(state.node, node, state.term, prev_index, prev_term, entries, log.commit)
    )
    progress.commit_sent = min(log.commit, prev_index + len(entries))
    if entries and progress.state is ProgressState.REPLICATE:
        progress.next = entries[-1].index + 1
        progress.add_inflight(entries[-1].index, size_of(entries))
    return True

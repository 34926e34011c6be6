"""Log replication. Source: paper §5.3, §5.4.2; thesis §10.2.1 (pipelining)."""

from orchestra.store.raft.log import size_of
from orchestra.store.raft.membership import after_commit
from orchestra.store.raft.model import AppendRequest, AppendResponse, Heartbeat, HeartbeatResponse
from orchestra.store.raft.progress import Progress, ProgressState
from orchestra.store.raft.quorum import reached_by_majority
from orchestra.store.raft.state import State

# The follower.


def handle_append(state: State, message: AppendRequest) -> None:
    """Appends the entries if the log has the one before them; replaces conflicting ones (paper §5.3)."""
    if state.install is not None or state.unwritten_bytes > state.settings.unwritten_bytes_max:
        # The leader sends again once the disk has caught up.
        return
    log = state.log
    prev_index = message.prev_index
    if prev_index < log.commit:
        # Committed entries match.
        _accept(state, message, log.commit)
        return
    if log.term_at(prev_index) != message.prev_term:
        index, term = log.newest_not_above(prev_index, message.prev_term)
        state.out.append(AppendResponse(state.node, message.frm, state.term, prev_index, True, index, term))
        return
    entries = message.entries
    if prev_index != log.last_index:
        known = 0
        for entry in entries:
            if log.term_at(entry.index) != entry.term:
                break
            known += 1
        entries = entries[known:] if known else entries
        if entries and entries[0].index <= log.last_index:
            log.truncate(entries[0].index)
    if entries:
        log.extend(entries)
        state.unwritten_bytes += size_of(entries)
    last = prev_index + len(message.entries)
    # Later entries of this log may be of another leader (paper figure 2, step 5).
    log.commit_to(min(message.commit, last))
    _accept(state, message, last)


def _accept(state: State, message: AppendRequest, index: int) -> None:
    state.received = max(state.received, index)
    state.out.append(AppendResponse(state.node, message.frm, state.term, index))


def handle_heartbeat(state: State, message: Heartbeat) -> None:
    """Commits up to the leader's commit index, and answers."""
    if state.install is None:
        state.log.commit_to(message.commit)
    received = state.received if state.received > state.log.durable else 0
    state.out.append(
        HeartbeatResponse(
            state.node, message.frm, state.term, message.round, received, state.stalled, state.cold
        )
    )


# The leader.


def handle_append_response(state: State, message: AppendResponse) -> None:
    """Updates the follower's progress, and commits what a majority has."""
    progress = state.followers.get(message.frm)
    if progress is None:
        return
    if message.refused:
        _go_back(state, progress, message)
        return
    progress.active = True
    is_news = progress.matched(message.index)
    if progress.state is ProgressState.REPLICATE:
        progress.arrived(message.index)
    elif progress.state is ProgressState.PROBE:
        # The last common entry is known now.
        if is_news or message.index == progress.match:
            progress.replicate()
    elif progress.match + 1 >= state.log.first_index:
        progress.replicate()
    if is_news:
        advance_commit(state)


def _go_back(state: State, progress: Progress, message: AppendResponse) -> None:
    """Tries an earlier entry: a term at a time, not an entry at a time (paper §5.3, the end)."""
    progress.active = True
    if message.index <= progress.match or progress.state is ProgressState.SNAPSHOT:
        return
    if progress.state is ProgressState.REPLICATE:
        progress.probe()
        return
    if message.index != progress.next - 1:
        # The answer to an older message.
        return
    progress.received = 0
    last_common = message.hint_index
    if message.hint_term:
        last_common, _ = state.log.newest_not_above(message.hint_index, message.hint_term)
    progress.next = max(min(message.index, last_common + 1), progress.match + 1)
    progress.paused = False
    progress.must_send = True


def handle_heartbeat_response(state: State, message: HeartbeatResponse) -> None:
    """The follower is alive: messages that it has not answered may be lost."""
    progress = state.followers.get(message.frm)
    if progress is None:
        return
    progress.active = True
    progress.paused = False
    progress.received = message.received
    progress.stalled = message.stalled
    progress.cold = message.cold
    if message.received > progress.match:
        if progress.state is ProgressState.PROBE and message.received + 1 >= state.log.first_index:
            progress.replicate()
        progress.arrived(message.received)
    settings = state.settings
    if progress.state is ProgressState.REPLICATE and progress.is_full(
        settings.inflight_max, settings.inflight_bytes_max
    ):
        progress.forget_oldest()
    if progress.match < state.log.last_index or progress.state is ProgressState.PROBE:
        # Probes a follower with the whole log too: only REPLICATE ones can take over, or become voters.
        progress.must_send = True


def advance_commit(state: State) -> None:
    """Commits what a majority has, if the last entry is of this term (paper §5.4.2)."""
    log = state.log
    reached = {node: progress.match for node, progress in state.followers.items()}
    reached[state.node] = log.durable
    index = reached_by_majority(log.configuration, reached)
    if index > log.commit and log.term_at(index) == state.term:
        commit(state, index)


def commit(state: State, index: int) -> None:
    """Raises the leader's commit index."""
    log = state.log
    before = log.commit
    if log.commit_to(index):
        state.pending_bytes -= size_of(log.slice(before + 1, 1 << 62, index))
        after_commit(state)


def send_entries(state: State) -> None:
    """Sends followers the entries that they lack, within the bounds."""
    for node, progress in state.followers.items():
        if progress.state is ProgressState.REPLICATE:
            _stream(state, node, progress)
        elif progress.state is ProgressState.PROBE and not progress.paused:
            has_work = progress.next <= state.log.last_index or progress.must_send
            progress.paused = has_work and _send(state, node, progress)
        progress.must_send = False


def _stream(state: State, node: int, progress: Progress) -> None:
    settings = state.settings
    log = state.log
    sent = False
    while progress.next <= log.last_index and not progress.is_full(
        settings.inflight_max, settings.inflight_bytes_max
    ):
        if not _send(state, node, progress):
            return
        sent = True
    if not sent and (
        progress.commit_sent < min(log.commit, progress.next - 1)
        or (progress.must_send and progress.match < log.last_index)
    ):
        _send(state, node, progress, empty=True)


def _send(state: State, node: int, progress: Progress, *, empty: bool = False) -> bool:
    """Sends one message. False: the entries were dropped, and the follower needs a snapshot (paper §7)."""
    log = state.log
    prev_index = progress.next - 1
    prev_term = log.term_at(prev_index)
    if prev_term is None:
        if progress.heard_lately and state.now >= progress.snapshot_after_tick:
            progress.want_snapshot()
            state.snapshots_wanted.append(node)
        return False
    entries = [] if empty else log.slice(progress.next, state.settings.append_bytes_max)
    state.out.append(AppendRequest(state.node, node, state.term, prev_index, prev_term, entries, log.commit))
    progress.commit_sent = min(log.commit, prev_index + len(entries))
    if entries and progress.state is ProgressState.REPLICATE:
        progress.next = entries[-1].index + 1
        progress.sent(entries[-1].index, size_of(entries))
    return True

"""Sends snapshots in chunks to followers whose next entry was dropped. Source: paper §7; thesis §5.

The leader has a window of unanswered chunks, and repeats them after a timeout. The follower takes chunks in
order, and starts again when a newer transfer begins.
"""

from collections.abc import Iterator
from dataclasses import replace

from orchestra.base.errors import OrchestraError
from orchestra.store.raft.model import (
    AppendResponse,
    Message,
    Ready,
    SnapshotChunk,
    SnapshotMark,
    SnapshotResponse,
)
from orchestra.store.raft.progress import Progress, ProgressState, Sending
from orchestra.store.raft.replication import advance_commit
from orchestra.store.raft.state import Incoming, State

# The timeout grows with each repetition, up to this many.
_ATTEMPTS_MAX = 4
# A follower with a full disk gets the next snapshot later, after a time that doubles up to this many times.
_REFUSALS_MAX = 4

# The follower.


def handle_chunk(state: State, message: SnapshotChunk) -> None:
    """Takes the next chunk. After the last one the snapshot is installed."""
    if state.install is not None or state.stalled:
        return
    log = state.log
    mark = message.mark
    if log.term_at(mark.index) == mark.term:
        # The log has all entries of the snapshot, and they are committed. Later entries stay (paper §7).
        log.commit_to(mark.index)
    if mark.index <= log.commit:
        state.incoming = None
        _respond(state, message, received=message.sequence, done=True)
        return
    place = (message.term, message.stream)
    incoming = state.incoming
    if message.sequence == 0 and (incoming is None or place > incoming.place):
        incoming = state.incoming = Incoming(place)
    if incoming is None or place > incoming.place:
        # The first chunks are missing.
        _respond(state, message, received=0, done=False)
        return
    if place < incoming.place:
        return
    if message.sequence == incoming.received:
        incoming.received += 1
        state.chunks.append(message)
        if message.last:
            log.install(mark)
            state.install = mark
            state.incoming = None
    _respond(state, message, received=incoming.received, done=state.install is not None)


def abandon(state: State, ready: Ready) -> Ready:
    """Gives up the incoming snapshot and returns the rest of the Ready, for `RaftCore.abandon_incoming`.

    Drops answers that may rely on the lost chunks; the leader asks again.
    """
    if not ready.chunks:
        raise AssertionError("this Ready has no chunks")
    newest = ready.chunks[-1]
    dropped: list[type[Message]] = [SnapshotResponse]
    hard_state = ready.hard_state
    # Also drops chunks that arrived later.
    state.incoming = None
    state.chunks = []
    state.out = [message for message in state.out if not isinstance(message, SnapshotResponse)]
    if state.install is not None:
        state.install = None
        state.log.not_installed()
        dropped.append(AppendResponse)
        if hard_state is not None:
            hard_state = replace(hard_state, commit=min(state.log.commit, state.log.durable))
    answers = [message for message in ready.send_after_sync if not isinstance(message, tuple(dropped))]
    index = newest.mark.index
    stream = newest.stream
    answers.append(
        SnapshotResponse(state.node, newest.frm, state.term, index, 0, stream=stream, refused=True)
    )
    return replace(
        ready,
        hard_state=hard_state,
        must_sync=bool(ready.entries) or hard_state is not None,
        chunks=(),
        install=None,
        send_after_sync=answers,
    )


def _respond(state: State, message: SnapshotChunk, *, received: int, done: bool) -> None:
    index = message.mark.index
    state.out.append(
        SnapshotResponse(state.node, message.frm, state.term, index, received, done, message.stream)
    )


# The leader.


def offer(state: State, node: int, mark: SnapshotMark, chunks: Iterator[bytes]) -> None:
    """Begins to send a snapshot to a follower that still needs one, for `RaftCore.offer_snapshot`."""
    progress = state.followers.get(node)
    if progress is None or progress.state is not ProgressState.SNAPSHOT:
        return
    state.streams += 1
    progress.sending = Sending(mark, chunks, state.streams)


def failed(state: State, node: int) -> None:
    """Postpones a follower's snapshot because there is none now, for `RaftCore.snapshot_failed`."""
    progress = state.followers.get(node)
    if progress is not None and progress.state is ProgressState.SNAPSHOT:
        _give_up(state, progress)


def _give_up(state: State, progress: Progress) -> None:
    progress.probe()
    progress.snapshot_after_tick = state.now + state.settings.election_ticks * (1 << progress.refusals)


def handle_snapshot_response(state: State, message: SnapshotResponse) -> None:
    """Moves the window. At the end continues with log entries."""
    progress = state.followers.get(message.frm)
    if progress is None:
        return
    progress.active = True
    if message.refused:
        if progress.sending is not None and progress.sending.stream == message.stream:
            _give_up(state, progress)
            progress.refusals = min(progress.refusals + 1, _REFUSALS_MAX)
        return
    if message.done:
        progress.refusals = 0
        # Valid for any transfer: the follower has all entries up to there.
        if progress.matched(message.index):
            advance_commit(state)
        if progress.state is ProgressState.SNAPSHOT and progress.match + 1 >= state.log.first_index:
            # The last common entry is known.
            progress.replicate()
        elif progress.sending is not None and progress.sending.stream == message.stream:
            # Entries after the snapshot were dropped since.
            progress.probe()
        return
    sending = progress.sending
    if sending is None or sending.stream != message.stream:
        return
    if message.received < sending.confirmed:
        if message.received == 0:
            # The follower has restarted and lost the chunks.
            progress.probe()
        return
    if message.received > sending.confirmed:
        while sending.window and sending.window[0][0] < message.received:
            sending.window.popleft()
        sending.confirmed = message.received
        sending.quiet_ticks = sending.attempts = 0


def send_chunks(state: State) -> None:
    """Sends chunks up to the window of each follower. Bound: snapshot_window."""
    for node, progress in state.followers.items():
        if progress.sending is None:
            continue
        try:
            _fill(state, node, progress.sending)
        except (OSError, OrchestraError):
            _give_up(state, progress)


def _fill(state: State, node: int, sending: Sending) -> None:
    while not sending.done and len(sending.window) < state.settings.snapshot_window:
        if sending.ahead is None:
            sending.ahead = next(sending.chunks, b"")
        following = next(sending.chunks, None)
        chunk = (sending.sequence, sending.ahead, following is None)
        sending.window.append(chunk)
        _send(state, node, sending, chunk)
        sending.sequence += 1
        sending.ahead = following
        sending.done = following is None


def _send(state: State, node: int, sending: Sending, chunk: tuple[int, bytes, bool]) -> None:
    sequence, data, last = chunk
    state.out.append(
        SnapshotChunk(state.node, node, state.term, sending.mark, sequence, data, last, sending.stream)
    )


def tick_snapshots(state: State) -> None:
    """Repeats unanswered chunks after an election timeout, then after longer ones."""
    for node, progress in state.followers.items():
        sending = progress.sending
        if sending is None:
            continue
        sending.quiet_ticks += 1
        if not progress.heard_lately or sending.quiet_ticks < state.settings.election_ticks * (
            1 + sending.attempts
        ):
            continue
        sending.quiet_ticks = 0
        sending.attempts = min(sending.attempts + 1, _ATTEMPTS_MAX)
        for chunk in sending.window:
            _send(state, node, sending, chunk)

"""Raft's InstallSnapshot: the leader sends a snapshot to a follower whose next entry was compacted.

The snapshot travels in numbered chunks. The leader keeps a window of unacknowledged chunks, and resends them
after a timeout. The follower accepts chunks only in order, and starts over when a newer "stream" begins,
which is one attempt to send a snapshot.

Sources: the Raft paper, §7; Ongaro's thesis, §5.
"""

from collections.abc import Iterator
from dataclasses import replace

from orchestra.base.errors import OrchestraError
from orchestra.store.raft.model import (
    AppendResponse,
    Message,
    Ready,
    SnapshotChunk,
    SnapshotMetadata,
    SnapshotResponse,
)
from orchestra.store.raft.progress import OutgoingSnapshot, Progress, ProgressState, SentChunk
from orchestra.store.raft.replication import advance_commit
from orchestra.store.raft.state import IncomingSnapshot, RaftState

# Each resend makes the wait before the next one an election timeout longer, up to this many times.
_RESEND_BACKOFF_MAX = 4
# Each refusal doubles the delay before the follower's next snapshot, up to this many times.
_REFUSAL_BACKOFF_MAX = 4
# The transfer to a follower that does not respond ends after this many election timeouts, because the leader
# has to keep the snapshot's data in memory for as long as the transfer lasts.
_SILENT_TIMEOUTS_MAX = 60

# The follower.


def handle_chunk(state: RaftState, message: SnapshotChunk) -> None:
    """Accepts the chunk if it is the next one expected. The last chunk starts the installation."""
    if state.pending_snapshot is not None or state.stalled:
        return
    log = state.log
    metadata = message.metadata
    if log.term_at(metadata.index) == metadata.term:
        # The log has all entries of the snapshot, and they are committed. Later entries stay (paper §7).
        log.commit_to(metadata.index)
    if metadata.index <= log.commit:
        state.incoming_snapshot = None
        _respond(state, message, received=message.sequence, done=True)
        return
    stream_id = (message.term, message.stream)
    incoming = state.incoming_snapshot
    if message.sequence == 0 and (incoming is None or stream_id > incoming.stream_id):
        incoming = state.incoming_snapshot = IncomingSnapshot(stream_id)
    if incoming is None or stream_id > incoming.stream_id:
        # The first chunks are missing.
        _respond(state, message, received=0, done=False)
        return
    if stream_id < incoming.stream_id:
        return
    if message.sequence == incoming.received:
        incoming.received += 1
        state.chunks.append(message)
        if message.last:
            log.begin_install(metadata)
            state.pending_snapshot = metadata
            state.incoming_snapshot = None
    _respond(state, message, received=incoming.received, done=state.pending_snapshot is not None)


def abandon_incoming(state: RaftState, ready: Ready) -> Ready:
    """Gives up the incoming snapshot because the disk is full.

    Returns `ready` without its chunks and without the installation. Unsent responses that could tell the
    leader that the snapshot has arrived are replaced by a refusal, and the leader tries again later.
    """
    if not ready.chunks:
        raise AssertionError("this Ready has no chunks")
    newest = ready.chunks[-1]
    dropped_types: list[type[Message]] = [SnapshotResponse]
    hard_state = ready.hard_state
    # This also drops the chunks that have arrived since `ready` was built.
    state.incoming_snapshot = None
    state.chunks = []
    state.outbox = [message for message in state.outbox if not isinstance(message, SnapshotResponse)]
    if state.pending_snapshot is not None:
        state.pending_snapshot = None
        state.log.undo_install()
        # An AppendResponse could acknowledge entries that this member had only through the snapshot.
        dropped_types.append(AppendResponse)
        if hard_state is not None:
            hard_state = replace(hard_state, commit=min(state.log.commit, state.log.durable))
    answers = [message for message in ready.send_after_sync if not isinstance(message, tuple(dropped_types))]
    index = newest.metadata.index
    stream = newest.stream
    answers.append(
        SnapshotResponse(state.node, newest.frm, state.term, index, received=0, stream=stream, refused=True)
    )
    return replace(
        ready,
        hard_state=hard_state,
        must_sync=bool(ready.entries) or hard_state is not None,
        chunks=(),
        install=None,
        send_after_sync=answers,
    )


def _respond(state: RaftState, message: SnapshotChunk, *, received: int, done: bool) -> None:
    index = message.metadata.index
    state.outbox.append(
        SnapshotResponse(state.node, message.frm, state.term, index, received, done, message.stream)
    )


# The leader.


def offer(state: RaftState, node: int, metadata: SnapshotMetadata, chunks: Iterator[bytes]) -> None:
    """Begins to send a snapshot to a follower that still needs one."""
    progress = state.followers.get(node)
    if progress is None or progress.state is not ProgressState.SNAPSHOT:
        return
    state.snapshot_stream_count += 1
    progress.outgoing_snapshot = OutgoingSnapshot(metadata, chunks, state.snapshot_stream_count)


def _abort_sending(state: RaftState, progress: Progress) -> None:
    """Ends the transfer, and delays the next by an election timeout, doubled for each earlier refusal."""
    progress.become_probe()
    progress.snapshot_after_tick = state.now_tick + state.settings.election_ticks * (
        1 << progress.snapshot_refusals
    )


def handle_snapshot_response(state: RaftState, message: SnapshotResponse) -> None:
    """Removes acknowledged chunks from the window, and resumes log replication after the installation."""
    progress = state.followers.get(message.frm)
    if progress is None:
        return
    progress.recent_active = True
    if message.refused:
        if progress.outgoing_snapshot is not None and progress.outgoing_snapshot.stream == message.stream:
            _abort_sending(state, progress)
            progress.snapshot_refusals = min(progress.snapshot_refusals + 1, _REFUSAL_BACKOFF_MAX)
        return
    if message.done:
        progress.snapshot_refusals = 0
        # Whichever stream this answers, the follower has all entries up to `message.index`.
        has_match_risen = progress.update_match(message.index)
        if has_match_risen:
            advance_commit(state)
        if progress.state is ProgressState.SNAPSHOT and progress.match + 1 >= state.log.first_index:
            # The leader's log has the entry after `match`, so replication can go on without probing.
            progress.become_replicate()
        elif progress.outgoing_snapshot is not None and progress.outgoing_snapshot.stream == message.stream:
            # The entries after the snapshot have been compacted meanwhile. The next probe will find them
            # missing from the leader's log, which starts the transfer of a newer snapshot.
            progress.become_probe()
        return
    outgoing = progress.outgoing_snapshot
    if outgoing is None or outgoing.stream != message.stream:
        return
    if message.received < outgoing.acknowledged:
        if message.received == 0:
            # The follower has restarted and lost the chunks.
            progress.become_probe()
        return
    if message.received > outgoing.acknowledged:
        while outgoing.window and outgoing.window[0].sequence < message.received:
            outgoing.window.popleft()
        outgoing.acknowledged = message.received
        outgoing.ticks_without_progress = outgoing.resends = 0


def send_chunks(state: RaftState) -> None:
    """Sends more chunks to each follower that is being sent a snapshot, until its window is full."""
    for node, progress in state.followers.items():
        if progress.outgoing_snapshot is None:
            continue
        try:
            _fill_window(state, node, progress.outgoing_snapshot)
        except (OSError, OrchestraError):
            _abort_sending(state, progress)


def _fill_window(state: RaftState, node: int, outgoing: OutgoingSnapshot) -> None:
    while not outgoing.all_sent and len(outgoing.window) < state.settings.snapshot_window:
        # The leader reads one chunk ahead, into `next_data`, because it has to flag the last chunk.
        if outgoing.next_data is None:
            outgoing.next_data = next(outgoing.chunks, b"")
        following = next(outgoing.chunks, None)
        chunk = SentChunk(outgoing.next_sequence, outgoing.next_data, is_last=following is None)
        outgoing.window.append(chunk)
        _send_chunk(state, node, outgoing, chunk)
        outgoing.next_sequence += 1
        outgoing.next_data = following
        outgoing.all_sent = following is None


def _send_chunk(state: RaftState, node: int, outgoing: OutgoingSnapshot, chunk: SentChunk) -> None:
    sequence, data, last = chunk
    state.outbox.append(
        SnapshotChunk(state.node, node, state.term, outgoing.metadata, sequence, data, last, outgoing.stream)
    )


def tick_snapshots(state: RaftState) -> None:
    """Resends unacknowledged chunks to active followers after an election timeout, then less often."""
    for node, progress in state.followers.items():
        outgoing = progress.outgoing_snapshot
        if outgoing is None:
            continue
        outgoing.ticks_without_progress += 1
        silent_ticks_max = state.settings.election_ticks * _SILENT_TIMEOUTS_MAX
        if not progress.is_active and outgoing.ticks_without_progress >= silent_ticks_max:
            _abort_sending(state, progress)
            continue
        timeout_ticks = state.settings.election_ticks * (1 + outgoing.resends)
        if not progress.is_active or outgoing.ticks_without_progress < timeout_ticks:
            continue
        outgoing.ticks_without_progress = 0
        outgoing.resends = min(outgoing.resends + 1, _RESEND_BACKOFF_MAX)
        for chunk in outgoing.window:
            _send_chunk(state, node, outgoing, chunk)

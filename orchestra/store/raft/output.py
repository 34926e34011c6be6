"""Builds Raft's output, the Ready, and updates `RaftState` once that work is done."""

from dataclasses import replace

from orchestra.store.raft.election import announce_term
from orchestra.store.raft.membership import prune_removed_followers, step_down_if_removed
from orchestra.store.raft.model import (
    AppendResponse,
    Entry,
    HardState,
    HeartbeatResponse,
    Message,
    ReadRequest,
    ReadState,
    Ready,
    SnapshotResponse,
    VoteRequest,
    VoteResponse,
)
from orchestra.store.raft.reads import flush_reads
from orchestra.store.raft.replication import advance_commit, commit_through, send_entries
from orchestra.store.raft.roles import update_followers
from orchestra.store.raft.snapshots import send_chunks
from orchestra.store.raft.state import RaftState

# Messages that rely on durable state. All others may be sent before the sync, unless the term or the vote has
# changed (thesis §10.2.1).
_NEED_SYNC = (AppendResponse, SnapshotResponse, VoteRequest, VoteResponse)
# The most messages that are held back until the next sync. Older ones are dropped. That is safe because Raft
# tolerates lost messages, and acknowledging an entry also acknowledges all entries before it.
_HELD_MESSAGES_MAX = 64


def make_ready(state: RaftState) -> Ready | None:
    """Collects what the driver has to do next, or returns None if there is nothing."""
    if state.is_leader:
        _do_leader_work(state)
    flush_reads(state)
    log = state.log
    is_vote_unsaved = state.is_vote_unsaved
    entries = log.begin_persist()
    state.unwritten_bytes = 0
    if entries and state.is_leader and state.is_alone:
        # In a cluster of one member, an entry is committed once it is on this disk. Committing it before the
        # write is safe, because the driver applies this Ready's committed entries only after syncing them.
        commit_through(state, log.last_index)
    # A new commit index alone causes no write. It is stored together with a new term or vote, and in a
    # cluster of several members also together with new entries.
    durable_commit = min(log.commit, log.durable)
    hard_state = None
    if is_vote_unsaved or (
        entries and durable_commit != state.saved_hard_state.commit and not state.is_alone
    ):
        hard_state = HardState(state.term, state.vote, durable_commit)
    committed = _entries_to_apply(state)
    if not (
        entries
        or committed
        or hard_state
        or state.outbox
        or state.reads.answers
        or state.chunks
        or state.pending_snapshot
        or state.snapshots_wanted
    ):
        return None
    send_now, send_after_sync = _split_by_sync(state.outbox, is_vote_unsaved)
    ready = Ready(
        send_now=send_now,
        hard_state=hard_state,
        entries=entries,
        must_sync=bool(entries or is_vote_unsaved or state.chunks or state.pending_snapshot),
        chunks=state.chunks,
        install=state.pending_snapshot,
        send_after_sync=send_after_sync,
        committed=committed,
        reads=state.reads.answers,
        snapshots_wanted=state.snapshots_wanted,
    )
    state.outbox = []
    state.chunks = []
    state.snapshots_wanted = []
    state.reads.answers = []
    return ready


def _entries_to_apply(state: RaftState) -> list[Entry]:
    log = state.log
    if log.commit > log.applied and state.pending_snapshot is None:
        return log.slice(log.applied + 1, state.settings.apply_bytes_max, log.commit)
    return []


def split_off_interim_work(state: RaftState, ready: Ready) -> Ready:
    """Returns `ready` without its work that needs no disk. That work is queued for an interim Ready."""
    if not (ready.committed or ready.reads or ready.snapshots_wanted):
        return ready
    state.reads.answers[:0] = ready.reads
    state.snapshots_wanted[:0] = ready.snapshots_wanted
    # Committed entries need no queue: they are offered again until they are applied.
    return replace(ready, committed=(), reads=(), snapshots_wanted=())


def make_interim_ready(state: RaftState) -> Ready | None:
    """Collects the work that need not wait for this member's disk.

    A committed entry is durable on a majority, so it may be applied before it is durable here (thesis
    §10.2.1).
    """
    if state.is_leader:
        _do_leader_work(state)
    flush_reads(state)
    # A candidate may request votes only once its new term is on disk. Until then, `announce_term` tells the
    # other voters that term, so that they do not time out and become candidates in the same term.
    announce_term(state)
    send_now: list[Message] = []
    held: list[Message] = []
    for message in state.outbox:
        if _waits_for_disk(state, message):
            held.append(message)
        else:
            send_now.append(message)
    state.outbox = held[-_HELD_MESSAGES_MAX:]
    committed = _entries_to_apply(state)
    reads = state.reads.answers
    snapshots_wanted = state.snapshots_wanted
    if not (send_now or committed or reads or snapshots_wanted):
        return None
    state.snapshots_wanted = []
    state.reads.answers = []
    return Ready(send_now=send_now, committed=committed, reads=reads, snapshots_wanted=snapshots_wanted)


def _waits_for_disk(state: RaftState, message: Message) -> bool:
    if isinstance(message, VoteResponse) and not message.granted:
        return False
    if isinstance(message, VoteRequest | VoteResponse):
        # A pre-vote changes no durable state, so it needs no sync. But it waits while this member's term or
        # vote is being written. Otherwise it could start the next election while the messages of the current
        # one are still held back.
        return not message.pre or state.is_vote_unsaved
    if isinstance(message, AppendResponse):
        return not message.refused
    if isinstance(message, SnapshotResponse):
        return True
    # Other messages wait until the term and the vote are on disk, except for a follower's heartbeat responses
    # and read requests, which depend on nothing on its disk.
    return state.is_vote_unsaved and not isinstance(message, HeartbeatResponse | ReadRequest)


def _do_leader_work(state: RaftState) -> None:
    """Queues the leader's entries and snapshot chunks for sending, and completes removals of members."""
    if state.followers:
        send_entries(state)
        send_chunks(state)
    if state.removed_followers:
        prune_removed_followers(state)
    step_down_if_removed(state)


def _split_by_sync(messages: list[Message], is_vote_unsaved: bool) -> tuple[list[Message], list[Message]]:
    """Returns the messages that may be sent before the sync, and those that have to wait for it."""
    if is_vote_unsaved:
        return [], messages
    if not messages:
        return messages, []
    after: list[Message] = [message for message in messages if isinstance(message, _NEED_SYNC)]
    if not after:
        return messages, after
    return [message for message in messages if not isinstance(message, _NEED_SYNC)], after


def advance(state: RaftState, ready: Ready) -> None:
    """Records that the driver has done all of a Ready."""
    log = state.log
    if ready.hard_state is not None:
        state.saved_hard_state = ready.hard_state
    if ready.install is not None:
        state.pending_snapshot = None
        log.finish_install()
    if ready.entries:
        log.finish_persist()
        if state.is_leader:
            advance_commit(state)
    if ready.committed:
        log.applied = max(log.applied, ready.committed[-1].index)


def _limit_read_index(read: ReadState, last_index: int) -> ReadState:
    """Lowers the index that a read waits for to `last_index`, after later entries were discarded."""
    if read.index is None or read.index <= last_index:
        return read
    return ReadState(read.id, last_index)


def discard_unpersisted(state: RaftState, ready: Ready) -> bool:
    """Removes entries that could not be written from the log.

    Returns False if they have to stay. Only the sole member of a cluster can discard entries, and only once
    its term and the first entry of that term are durable. The rest of `ready` is queued for the next Ready.
    """
    log = state.log
    if not (
        state.is_leader
        and state.is_alone
        and ready.hard_state is None
        and log.durable >= state.term_start_index
    ):
        return False
    # This must also be the only member in the configuration that applies once the entries are discarded.
    if log.configuration_at(log.durable).all_members != {state.node}:
        return False
    state.uncommitted_bytes = 0
    log.discard_unpersisted()
    # One of the discarded entries may have been a configuration, so rebuild the leader's list of followers.
    update_followers(state, next_index=log.last_index + 1)
    reads = [*ready.reads, *state.reads.answers]
    state.reads.answers = [_limit_read_index(read, log.last_index) for read in reads]
    state.outbox = [*ready.send_now, *ready.send_after_sync, *state.outbox]
    state.snapshots_wanted = [*ready.snapshots_wanted, *state.snapshots_wanted]
    return True

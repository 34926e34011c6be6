"""Makes each Ready, and handles its completion."""

from dataclasses import replace

from orchestra.base.records import dataclass
from orchestra.store.raft.election import announce_term
from orchestra.store.raft.membership import forget_leaving, leave_if_removed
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
from orchestra.store.raft.replication import advance_commit, commit, send_entries
from orchestra.store.raft.roles import track_members
from orchestra.store.raft.snapshots import send_chunks
from orchestra.store.raft.state import State

# Messages that rely on durable state. All others may be sent before the sync, unless the term has changed
# (thesis §10.2.1).
_NEED_SYNC = (AppendResponse, SnapshotResponse, VoteRequest, VoteResponse)
# The most messages that wait for the next sync. Later ones say all that earlier ones did.
_HELD_MAX = 64


def make_ready(state: State) -> Ready | None:
    """Collects what the driver has to do next, or returns None if there is nothing, for `RaftCore.ready`."""
    if state.is_leader:
        _lead(state)
    flush_reads(state)
    log = state.log
    changed = state.is_vote_unsaved
    entries = log.hand_out()
    state.unwritten_bytes = 0
    if entries and state.is_leader and state.is_alone:
        # They are applied after the sync, so the only member can commit them now.
        commit(state, log.last_index)
    # The commit index is written only along with something else.
    known = min(log.commit, log.durable)
    hard_state = None
    if changed or (entries and known != state.saved.commit and not state.is_alone):
        hard_state = HardState(state.term, state.vote, known)
    committed = _to_apply(state)
    if not (
        entries
        or committed
        or hard_state
        or state.out
        or state.reads.answers
        or state.chunks
        or state.install
        or state.snapshots_wanted
    ):
        return None
    now, after = _split(state.out, changed)
    ready = Ready(
        send_now=now,
        hard_state=hard_state,
        entries=entries,
        must_sync=bool(entries or changed or state.chunks or state.install),
        chunks=state.chunks,
        install=state.install,
        send_after_sync=after,
        committed=committed,
        reads=state.reads.answers,
        snapshots_wanted=state.snapshots_wanted,
    )
    state.out = []
    state.chunks = []
    state.snapshots_wanted = []
    state.reads.answers = []
    return ready


def _to_apply(state: State) -> list[Entry]:
    log = state.log
    if log.commit > log.applied and state.install is None:
        return log.slice(log.applied + 1, state.settings.apply_bytes_max, log.commit)
    return []


def only_writes(state: State, ready: Ready) -> Ready:
    """Takes back what need not wait for the disk, for `make_interim` to hand out. Returns the rest."""
    if not (ready.committed or ready.reads or ready.snapshots_wanted):
        return ready
    state.reads.answers[:0] = ready.reads
    state.snapshots_wanted[:0] = ready.snapshots_wanted
    return replace(ready, committed=(), reads=(), snapshots_wanted=())


def make_interim(state: State) -> Ready | None:
    """Collects what relies on no write of this member, for `RaftCore.interim`.

    A committed entry is durable on a majority, so it may be applied before it is durable here (thesis
    §10.2.1).
    """
    if state.is_leader:
        _lead(state)
    flush_reads(state)
    announce_term(state)
    now: list[Message] = []
    held: list[Message] = []
    for message in state.out:
        (held if _waits_for_disk(state, message) else now).append(message)
    state.out = held[-_HELD_MAX:]
    committed = _to_apply(state)
    reads = state.reads.answers
    wanted = state.snapshots_wanted
    if not (now or committed or reads or wanted):
        return None
    state.snapshots_wanted = []
    state.reads.answers = []
    return Ready(send_now=now, committed=committed, reads=reads, snapshots_wanted=wanted)


def _waits_for_disk(state: State, message: Message) -> bool:
    if isinstance(message, VoteResponse) and not message.granted:
        return False
    if isinstance(message, VoteRequest | VoteResponse):
        # A pre-vote promises nothing. But one that overtook a vote would end the election that this is for.
        return not message.pre or state.is_vote_unsaved
    if isinstance(message, AppendResponse):
        return not message.refused
    if isinstance(message, SnapshotResponse):
        return True
    # Only a lone voter leads before its term is durable. What a follower says here is true in any case.
    return state.is_vote_unsaved and not isinstance(message, HeartbeatResponse | ReadRequest)


def _lead(state: State) -> None:
    if state.followers:
        send_entries(state)
        send_chunks(state)
    if state.leaving:
        forget_leaving(state)
    leave_if_removed(state)


def _split(messages: list[Message], changed: bool) -> tuple[list[Message], list[Message]]:
    if changed:
        return [], messages
    if not messages:
        return messages, []
    after: list[Message] = [message for message in messages if isinstance(message, _NEED_SYNC)]
    if not after:
        return messages, after
    return [message for message in messages if not isinstance(message, _NEED_SYNC)], after


def done(state: State, ready: Ready) -> None:
    """Records that the driver has done all of a Ready, for `RaftCore.advance`."""
    log = state.log
    if ready.hard_state is not None:
        state.saved = ready.hard_state
    if ready.install is not None:
        state.install = None
        log.installed()
    if ready.entries:
        log.made_durable()
        if state.is_leader:
            advance_commit(state)
    if ready.committed:
        log.applied = max(log.applied, ready.committed[-1].index)


@dataclass(slots=True)
class _Cut:
    """Limits the index of reads to the end of a log that has become shorter."""

    index: int

    def __call__(self, read: ReadState) -> ReadState:
        return read if read.index is None or read.index <= self.index else ReadState(read.id, self.index)


def take_back(state: State, ready: Ready) -> bool:
    """Removes entries that could not be written from the log, for `RaftCore.discard_unpersisted`.

    Returns False if they have to stay. Only the sole member of a cluster can take entries back.
    """
    log = state.log
    if not (
        state.is_leader and state.is_alone and ready.hard_state is None and log.durable >= state.term_start
    ):
        return False
    if log.configuration_at(log.durable).everyone != {state.node}:
        return False
    state.pending_bytes = 0
    log.take_back()
    track_members(state, log.last_index + 1)
    cut = _Cut(log.last_index)
    state.reads.answers = [cut(read) for read in [*ready.reads, *state.reads.answers]]
    state.out = [*ready.send_now, *ready.send_after_sync, *state.out]
    state.snapshots_wanted = [*ready.snapshots_wanted, *state.snapshots_wanted]
    return True

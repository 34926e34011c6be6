"""Linearizable reads without log entries.

`state.Reads` has the stages of a read. Source: thesis §6.4 (read index), §6.4.1 (leases).
"""

from orchestra.store.raft.model import (
    NO_NODE,
    Heartbeat,
    HeartbeatResponse,
    ReadRequest,
    ReadResponse,
    ReadState,
)
from orchestra.store.raft.quorum import decided, reached_by_majority
from orchestra.store.raft.state import State

# A follower's request ids begin at random, so that answers to its earlier process do not match.
_FIRST_IDS = 1 << 32
# A follower waits this many election timeouts for the leader's answer.
_ANSWER_TIMEOUTS = 10


def request_read(state: State, id: int) -> None:
    """Queues a request for a read index, for `RaftCore.read`.

    It is answered at once, without an index, if no leader is known or too many reads wait.
    """
    reads = state.reads
    if state.is_leader:
        if len(reads.waiting) >= state.settings.reads_waiting_max:
            reads.answers.append(ReadState(id, None))
        else:
            reads.waiting.append((NO_NODE, id))
    elif state.leader == NO_NODE or len(reads.fresh) >= state.settings.reads_waiting_max:
        reads.answers.append(ReadState(id, None))
    else:
        reads.fresh.append(id)


def handle_read_request(state: State, message: ReadRequest) -> None:
    """A follower's read. It waits until an entry of this term is committed (thesis §6.4, step 1)."""
    reads = state.reads
    if not state.is_leader or len(reads.waiting) >= state.settings.reads_waiting_max:
        state.out.append(ReadResponse(state.node, message.frm, state.term, message.id, 0))
    else:
        reads.waiting.append((message.frm, message.id))


def handle_read_response(state: State, message: ReadResponse) -> None:
    """The leader's answer to forwarded reads."""
    ids, _ = state.reads.forwarded.pop(message.id, ((), 0))
    state.reads.answers.extend(ReadState(id, message.index or None) for id in ids)


def handle_heartbeat_response(state: State, message: HeartbeatResponse) -> None:
    """With responses from a majority this member is still the leader (thesis §6.4, step 2)."""
    reads = state.reads
    if message.round <= reads.confirmed.get(message.frm, 0):
        return
    reads.confirmed[message.frm] = message.round
    confirmed = reached_by_majority(state.log.configuration, {**reads.confirmed, state.node: reads.round})
    if reads.asked and confirmed >= reads.asked_round:
        asked, reads.asked = reads.asked, []
        _answer(state, asked, reads.asked_index)
    if state.settings.lease_reads:
        began = [round_ for round_ in reads.sent if round_ <= confirmed]
        for round_ in began:
            # Two ticks less: the followers' ticks are at other moments, and may be slightly faster.
            until = reads.sent.pop(round_) + state.settings.election_ticks - 2
            reads.lease_until = max(reads.lease_until, until)


def _answer(state: State, asked: list[tuple[int, int]], index: int) -> None:
    for frm, id in asked:
        if frm == NO_NODE:
            state.reads.answers.append(ReadState(id, index))
        else:
            state.out.append(ReadResponse(state.node, frm, state.term, id, index))


def flush_reads(state: State) -> None:
    """Forwards a follower's reads to the leader, or starts a round of heartbeats for a leader's.

    There is one round at a time; later reads share the next one.
    """
    reads = state.reads
    if reads.fresh:
        reads.number = reads.number or state.rng.randrange(_FIRST_IDS) << 31
        reads.number += 1
        reads.forwarded[reads.number] = (reads.fresh, state.now)
        state.out.append(ReadRequest(state.node, state.leader, state.term, reads.number))
        reads.fresh = []
    if not reads.waiting or not state.has_committed_own_term:
        return
    if decided(state.log.configuration, {state.node: True}) or _has_lease(state):
        waiting, reads.waiting = reads.waiting, []
        _answer(state, waiting, state.log.commit)
    elif not reads.asked:
        reads.asked, reads.waiting = reads.waiting, []
        reads.asked_index = state.log.commit
        reads.round += 1
        reads.asked_round = reads.round
        broadcast_heartbeat(state)


def _has_lease(state: State) -> bool:
    # After a transfer another member may be elected before the lease ends (thesis §6.4.1).
    settings = state.settings
    return (
        settings.lease_reads
        and settings.check_quorum
        and state.transferee == NO_NODE
        and state.now < state.reads.lease_until
    )


def broadcast_heartbeat(state: State) -> None:
    """Sends a heartbeat to all followers."""
    state.heartbeat_elapsed = 0
    reads = state.reads
    if state.settings.lease_reads:
        reads.round += 1
        reads.sent[reads.round] = state.now
    for node in state.followers:
        send_heartbeat(state, node)


def send_heartbeat(state: State, node: int) -> None:
    """Sends a heartbeat. Its commit index is at most the last entry that the follower is known to have."""
    commit = min(state.followers[node].match, state.log.commit)
    state.out.append(Heartbeat(state.node, node, state.term, commit, state.reads.round))


def tick_reads(state: State) -> None:
    """Gives up forwarded reads that the leader does not answer.

    An answer takes up to three round trips: one to the leader, and up to two rounds of heartbeats. So the
    timeout is much longer than for a heartbeat.
    """
    reads = state.reads
    oldest = state.now - _ANSWER_TIMEOUTS * state.settings.election_ticks
    for number in [number for number, (_, since) in reads.forwarded.items() if since <= oldest]:
        ids, _ = reads.forwarded.pop(number)
        reads.answers.extend(ReadState(id, None) for id in ids)


def abandon_reads(state: State) -> None:
    """The leader has changed: answers all reads without an index, so that they are repeated."""
    reads = state.reads
    for frm, id in [*reads.asked, *reads.waiting]:
        if frm == NO_NODE:
            reads.answers.append(ReadState(id, None))
        else:
            state.out.append(ReadResponse(state.node, frm, state.term, id, 0))
    unanswered = [id for ids, _ in reads.forwarded.values() for id in ids]
    reads.answers.extend(ReadState(id, None) for id in [*unanswered, *reads.fresh])
    reads.asked = []
    reads.waiting = []
    reads.fresh = []
    reads.forwarded = {}
    reads.confirmed = {}
    reads.sent = {}
    reads.lease_until = 0

"""Linearizable reads without log entries (ReadIndex), and the heartbeats that confirm them.

The leader notes its commit index, the "read index", and broadcasts a numbered round of heartbeats. When a
majority has answered that round, it knows that it was still the leader, and answers the read with that index.
A follower forwards its reads to the leader. With the setting `lease_reads`, the leader skips the round while
it has a "lease": a confirmation so recent that no other leader can have been elected since.

The queues are in `state.reads`. On the leader, a read is `waiting` for the next round, and then `confirming`
until a majority has answered that round. On a follower, it is in `to_forward`, and then in `forwarded` until
the leader responds. Results are collected in `answers` as `ReadState(id, index)`, where an index of None
means that the read has to be requested again. Source: Ongaro's Raft thesis, §6.4 (read index) and §6.4.1
(leases).

The leader queues a follower's read as (frm, id), and a read of its own as (NO_NODE, id).

The `id` of a read is chosen by the caller of `RaftCore.read_index`. A follower sends one `ReadRequest` for
all its queued reads. It numbers that message with a "request id", and remembers which reads it stands for.
The leader sees only one read, whose `id` is the request id.
"""

from orchestra.store.raft.model import (
    NO_NODE,
    Heartbeat,
    HeartbeatResponse,
    ReadRequest,
    ReadResponse,
    ReadState,
)
from orchestra.store.raft.quorum import reached_by_majority, vote_result
from orchestra.store.raft.state import RaftState

# A follower's request ids count up from a random start, so that a late response to a request from before a
# restart matches no new request. The start's upper 32 bits are random, and its lower 31 bits are 0.
_FIRST_ID_CHOICES = 1 << 32
_REQUEST_COUNTER_BITS = 31
# A follower waits this many election timeouts for the leader's response.
_ANSWER_TIMEOUTS = 10
# A lease lasts one election timeout minus this many ticks. The margin is needed because the members do not
# tick in step, so a follower's election timeout may expire slightly earlier than the leader expects.
_LEASE_MARGIN_TICKS = 2


def request_read(state: RaftState, id: int) -> None:
    """Queues a request for a read index.

    It is answered at once, without an index, if no leader is known or too many reads wait.
    """
    reads = state.reads
    if state.is_leader:
        if len(reads.waiting) >= state.settings.reads_waiting_max:
            reads.answers.append(ReadState(id, None))
        else:
            reads.waiting.append((NO_NODE, id))
    elif state.leader == NO_NODE or len(reads.to_forward) >= state.settings.reads_waiting_max:
        reads.answers.append(ReadState(id, None))
    else:
        reads.to_forward.append(id)


def handle_read_request(state: RaftState, message: ReadRequest) -> None:
    """Queues a follower's read on the leader, or rejects it. In a ReadResponse, index 0 means "ask again"."""
    reads = state.reads
    if not state.is_leader or len(reads.waiting) >= state.settings.reads_waiting_max:
        state.outbox.append(ReadResponse(state.node, message.frm, state.term, message.id, 0))
    else:
        reads.waiting.append((message.frm, message.id))


def handle_read_response(state: RaftState, message: ReadResponse) -> None:
    """Answers the reads that this follower has forwarded in one request, with the leader's read index."""
    ids, _ = state.reads.forwarded.pop(message.id, ((), 0))
    state.reads.answers.extend(ReadState(id, message.index or None) for id in ids)


def handle_heartbeat_response(state: RaftState, message: HeartbeatResponse) -> None:
    """Answers the reads of a round of heartbeats once a majority has responded to it (thesis §6.4)."""
    reads = state.reads
    if message.round <= reads.acknowledged_rounds.get(message.frm, 0):
        return
    reads.acknowledged_rounds[message.frm] = message.round
    rounds = {**reads.acknowledged_rounds, state.node: reads.round}
    confirmed_round = reached_by_majority(state.log.configuration, rounds)
    if reads.confirming and confirmed_round >= reads.confirming_round:
        confirmed_reads, reads.confirming = reads.confirming, []
        _answer(state, confirmed_reads, reads.confirming_index)
    if state.settings.lease_reads:
        # A lease counts from the tick at which a confirmed round was sent.
        confirmed_rounds = [round_ for round_ in reads.round_start_ticks if round_ <= confirmed_round]
        for round_ in confirmed_rounds:
            until = reads.round_start_ticks.pop(round_) + state.settings.election_ticks - _LEASE_MARGIN_TICKS
            reads.lease_until_tick = max(reads.lease_until_tick, until)


def _answer(state: RaftState, requests: list[tuple[int, int]], index: int) -> None:
    """Returns a read index to each request, which is a sender (NO_NODE for the leader) and an `id`."""
    for frm, id in requests:
        if frm == NO_NODE:
            state.reads.answers.append(ReadState(id, index))
        else:
            state.outbox.append(ReadResponse(state.node, frm, state.term, id, index))


def flush_reads(state: RaftState) -> None:
    """Forwards a follower's queued reads to the leader, or starts a round of heartbeats on the leader.

    Only one round is confirmed at a time, and reads that arrive meanwhile share the next round. A new leader
    first has to commit an entry of its term (thesis §6.4, step 1).
    """
    reads = state.reads
    if reads.to_forward:
        if not reads.last_request_id:
            reads.last_request_id = state.rng.randrange(_FIRST_ID_CHOICES) << _REQUEST_COUNTER_BITS
        reads.last_request_id += 1
        reads.forwarded[reads.last_request_id] = (reads.to_forward, state.now_tick)
        state.outbox.append(ReadRequest(state.node, state.leader, state.term, reads.last_request_id))
        reads.to_forward = []
    if not reads.waiting or not state.has_committed_own_term:
        return
    is_sole_voter = vote_result(state.log.configuration, {state.node: True})
    if is_sole_voter or _has_lease(state):
        waiting, reads.waiting = reads.waiting, []
        _answer(state, waiting, state.log.commit)
    elif not reads.confirming:
        reads.confirming, reads.waiting = reads.waiting, []
        reads.confirming_index = state.log.commit
        reads.round += 1
        reads.confirming_round = reads.round
        broadcast_heartbeat(state)


def _has_lease(state: RaftState) -> bool:
    # During a leadership transfer, another member may be elected before the lease ends (thesis §6.4.1). A
    # lease needs `check_quorum`, which makes the followers of a live leader ignore vote requests.
    settings = state.settings
    return (
        settings.lease_reads
        and settings.check_quorum
        and state.transferee == NO_NODE
        and state.now_tick < state.reads.lease_until_tick
    )


def broadcast_heartbeat(state: RaftState) -> None:
    """Sends a heartbeat to all followers, and restarts the count of ticks until the next one."""
    state.heartbeat_elapsed = 0
    reads = state.reads
    if state.settings.lease_reads:
        reads.round += 1
        reads.round_start_ticks[reads.round] = state.now_tick
    for node in state.followers:
        send_heartbeat(state, node)


def send_heartbeat(state: RaftState, node: int) -> None:
    """Sends a heartbeat. Its commit index is at most the last entry that the follower is known to have."""
    commit = min(state.followers[node].match, state.log.commit)
    state.outbox.append(Heartbeat(state.node, node, state.term, commit, state.reads.round))


def tick_reads(state: RaftState) -> None:
    """Answers forwarded reads without an index if the leader has not responded in time.

    A response takes up to three round trips: one to the leader, the round of heartbeats that is in progress,
    and the read's own round. So the timeout is much longer than for a heartbeat.
    """
    reads = state.reads
    expired_tick = state.now_tick - _ANSWER_TIMEOUTS * state.settings.election_ticks
    expired = [request_id for request_id, (_, tick) in reads.forwarded.items() if tick <= expired_tick]
    for request_id in expired:
        ids, _ = reads.forwarded.pop(request_id)
        reads.answers.extend(ReadState(id, None) for id in ids)


def abandon_reads(state: RaftState) -> None:
    """Answers all pending reads without an index after a change of leader, so that they are retried."""
    reads = state.reads
    for frm, id in [*reads.confirming, *reads.waiting]:
        if frm == NO_NODE:
            reads.answers.append(ReadState(id, None))
        else:
            state.outbox.append(ReadResponse(state.node, frm, state.term, id, 0))
    unanswered = [id for ids, _ in reads.forwarded.values() for id in ids]
    reads.answers.extend(ReadState(id, None) for id in [*unanswered, *reads.to_forward])
    reads.confirming = []
    reads.waiting = []
    reads.to_forward = []
    reads.forwarded = {}
    reads.acknowledged_rounds = {}
    reads.round_start_ticks = {}
    reads.lease_until_tick = 0

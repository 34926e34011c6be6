"""Raft's elections: when a member becomes a candidate, and how it votes.

Time is counted in ticks. The election timeout is random, between `settings.election_ticks` and twice that.

There are three additions to standard Raft. They affect only timing, not safety:

- When the connection from the leader breaks, a follower starts an "early election" without waiting for its
  election timeout. `state.early_election_ticks` counts down to it, and is 0 if none is scheduled. If that
  election fails, a few "fast elections" with short timeouts follow.
- A member is "cold" while its master is still loading the in-memory caches that it would need as the leader.
  It lets the other members campaign first.
- An election gets more time while this member waits for a slow disk to persist its vote.

Sources: the Raft paper, §5.2 and §5.4.1; Ongaro's thesis, §9.6 (pre-vote), §6.2 and §4.2.3 (leader
stickiness), and §3.10 (leadership transfer).
"""

from orchestra.store.raft.model import NO_NODE, RaftRole, TimeoutNow, VoteRequest, VoteResponse
from orchestra.store.raft.quorum import vote_result
from orchestra.store.raft.reads import abandon_reads
from orchestra.store.raft.roles import (
    become_candidate,
    become_follower,
    become_leader,
    become_pre_candidate,
    restart_election_timer,
)
from orchestra.store.raft.state import RaftState

# Followers start their early elections one after the other, this many ticks apart.
_STAGGER_TICKS = 2
# A follower that grants a pre-vote postpones its own early election to at least this many ticks from now.
_PRE_VOTE_GRACE_TICKS = 3
# How many elections get a short timeout from `restart_election_timer` after the leader's connection broke.
_FAST_ELECTIONS = 6
# A slow write of the vote prolongs an election by at most this many election timeouts.
_SLOW_VOTE_TIMEOUTS_MAX = 10


def can_campaign(state: RaftState) -> bool:
    """Returns whether this member may be a candidate.

    It has to be a voter, have a working disk, and not be installing a snapshot. A member that is being
    removed may still campaign until its removal is known to be committed, because it may be the only member
    that can win (thesis §4.2.2).
    """
    return (
        state.pending_snapshot is None
        and not state.stalled
        and any(
            state.node in configuration.all_voters
            for configuration in state.log.configurations_from(state.log.commit)
        )
    )


def tick_election(state: RaftState) -> None:
    """Starts an election when the leader has been silent for too long (paper §5.2)."""
    if state.is_vote_unsaved and state.leader == NO_NODE:
        # This member is still writing its vote to disk. The other voters' disks may be just as slow, so the
        # election is extended by the duration of this write. To do that, each tick of the write is subtracted
        # from `election_elapsed`, which can become negative.
        state.election_elapsed = max(
            state.election_elapsed - 1, -_SLOW_VOTE_TIMEOUTS_MAX * state.settings.election_ticks
        )
        return
    state.election_elapsed += 1
    timeout = state.election_timeout
    if state.cold and state.leader != NO_NODE:
        # Now the timeout is at least twice `election_ticks`, so members that are not cold time out first.
        timeout += state.settings.election_ticks
    if state.early_election_ticks:
        state.early_election_ticks -= 1
        if not state.early_election_ticks:
            state.election_elapsed = timeout
    if state.election_elapsed < timeout:
        return
    if can_campaign(state) and not state.is_vote_unsaved:
        campaign(state, pre=state.settings.pre_vote)
    else:
        state.leader = NO_NODE
        # Linearizable reads that wait for the lost leader get a failure, so that they are retried.
        abandon_reads(state)
        restart_election_timer(state)


def announce_term(state: RaftState) -> None:
    """Sends a candidate's new term to the other voters while its own vote is still being written.

    The vote requests have to wait for that write. Without the announcement, the other voters would time out
    and become candidates in the same term. A voter that sees the higher term becomes a follower in it, and
    restarts its election timer. Any message with the new term has that effect. This sends an unsolicited
    pre-vote rejection, because it grants no vote.
    """
    # Announce each term only once, and only if the write has lasted for a tick or more. `tick_election` has
    # then made `election_elapsed` negative.
    if (
        state.role is not RaftRole.CANDIDATE
        or state.election_elapsed >= 0
        or state.announced_term == state.term
    ):
        return
    state.announced_term = state.term
    for node in sorted(state.log.configuration.all_voters - {state.node}):
        state.outbox.append(VoteResponse(state.node, node, state.term, granted=False, pre=True))


def schedule_early_election(state: RaftState, node: int) -> None:
    """Schedules an early election after the connection from `node` broke.

    It does so if `node` is the leader or, without a leader, the candidate that this member voted for.
    Members start in the order of their ids, with cold members last, so that votes are rarely split.

    It does nothing with the setting `lease_reads`. The leader then answers reads without asking a majority
    for a limited time, its "lease", and a member must not vote before that has ended (thesis §6.4.1).
    """
    expected_leader = state.leader or state.vote
    if (
        expected_leader != node
        or node == state.node
        or state.early_election_ticks
        or state.settings.lease_reads
    ):
        return
    if state.role is not RaftRole.FOLLOWER:
        return
    state.fast_elections_left = _FAST_ELECTIONS
    others = sorted(state.log.configuration.all_voters - {node})
    rank = others.index(state.node) if state.node in others and not state.cold else len(others)
    delay_max = max(state.settings.election_ticks - 1, 1)
    state.early_election_ticks = 1 + min(
        _STAGGER_TICKS * rank + state.rng.randrange(_STAGGER_TICKS), delay_max
    )


def handle_busy_peer(state: RaftState, node: int, term: int) -> None:
    """Handles a `Busy` message, which says that `node` is alive in `term`, but too overloaded for heartbeats.

    A separate thread of that member sends it. A follower treats it as a heartbeat of its leader, and a leader
    as a follower's reply to one. That only delays elections, so it is safe.
    """
    if term != state.term:
        return
    if state.is_leader:
        if node in state.followers:
            state.followers[node].recent_active = True
    elif node == state.leader:
        state.election_elapsed = 0


def campaign(state: RaftState, *, pre: bool, transfer: bool = False) -> None:
    """Starts an election or, with `pre`, a pre-vote, which only checks whether an election could be won.

    `transfer` is True if the leader has asked this member to take over.
    """
    state.fast_elections_left = max(state.fast_elections_left - 1, 0)
    if pre:
        become_pre_candidate(state)
        term = state.term + 1
    else:
        become_candidate(state)
        term = state.term
    # The member's own vote is already counted, and wins at once if it is the only voter.
    if _tally_votes(state):
        return
    log = state.log
    for node in sorted(log.configuration.all_voters - {state.node}):
        state.outbox.append(
            VoteRequest(state.node, node, term, log.last_index, log.last_term, pre=pre, transfer=transfer)
        )


def _tally_votes(state: RaftState) -> bool:
    """Changes this member's role if the votes so far decide the election. Returns whether they do."""
    won = vote_result(state.log.configuration, state.votes)
    if won is None:
        return False
    if not won:
        become_follower(state, state.term, NO_NODE)
    elif state.role is RaftRole.PRE_CANDIDATE:
        campaign(state, pre=False)
    else:
        become_leader(state)
    return True


def has_live_leader(state: RaftState) -> bool:
    """Returns whether this member ignores vote requests because it has recently heard from a leader.

    This is leader stickiness (thesis §4.2.3, §6.2). It keeps a partitioned or removed member from deposing a
    working leader. The setting `check_quorum` turns it on, as in etcd.
    """
    if not state.settings.check_quorum:
        return False
    # `no_vote_until_tick` is set at a restart with `lease_reads` (see `schedule_early_election`). The member
    # no longer knows when the leader's lease ends, so it does not vote until any such lease must be over.
    if state.now_tick < state.no_vote_until_tick:
        return True
    return (
        state.leader != NO_NODE
        and not state.early_election_ticks
        and state.election_elapsed < state.settings.election_ticks
    )


def handle_vote_request(state: RaftState, message: VoteRequest) -> None:
    """Grants one vote per term, and only if the candidate's log is up to date (paper §5.2, §5.4.1)."""
    log = state.log
    is_future_pre_vote = message.pre and message.term > state.term
    is_undecided = state.vote == NO_NODE and state.leader == NO_NODE
    can_vote = state.vote == message.frm or is_undecided or is_future_pre_vote
    up_to_date = (message.last_term, message.last_index) >= (log.last_term, log.last_index)
    if not (can_vote and up_to_date):
        answer_vote(state, message, granted=False)
        return
    if not message.pre:
        state.vote = message.frm
        restart_election_timer(state)
    elif state.early_election_ticks:
        # Gives the sender time to win. Repeated pre-votes cannot postpone this member's own election
        # forever, because its normal election timeout keeps running.
        state.early_election_ticks = max(state.early_election_ticks, _PRE_VOTE_GRACE_TICKS)
    elif state.role is RaftRole.PRE_CANDIDATE and _should_withdraw(state, message):
        become_follower(state, state.term, NO_NODE)
    answer_vote(state, message, granted=True)


def _should_withdraw(state: RaftState, message: VoteRequest) -> bool:
    """Returns whether this pre-candidate should withdraw in favor of the sender, which is one too.

    Otherwise both would become candidates and split the votes (thesis §9.6). With equal logs, the member
    with the lower id continues.
    """
    log = state.log
    if (message.last_term, message.last_index) != (log.last_term, log.last_index):
        # The sender's log is newer (the caller has rejected older ones), so it will not vote for this member.
        return True
    return message.frm < state.node


def answer_vote(state: RaftState, message: VoteRequest, *, granted: bool) -> None:
    """Sends a VoteResponse. A granted one carries the term of the request, a rejection this member's term."""
    term = message.term if granted else state.term
    state.outbox.append(VoteResponse(state.node, message.frm, term, granted, message.pre))


def handle_vote_response(state: RaftState, message: VoteResponse) -> None:
    """Counts a vote of the current election."""
    expected_role = RaftRole.PRE_CANDIDATE if message.pre else RaftRole.CANDIDATE
    if state.role is not expected_role:
        # A candidate whose election times out begins another pre-vote, without changing its term. It keeps
        # the real votes that it has received in `candidacy_votes`, so a late one can still make it leader.
        if state.candidacy_votes and not message.pre:
            _count_late_vote(state, message)
        return
    # A granted pre-vote carries the term that was asked for. Ignore one that answers an earlier request.
    if message.pre and message.granted and message.term != state.term + 1:
        return
    state.votes.setdefault(message.frm, message.granted)
    _tally_votes(state)


def _count_late_vote(state: RaftState, message: VoteResponse) -> None:
    """Counts a real vote that arrives after this candidate has timed out and begun another pre-vote.

    A pre-vote changes neither this member's term, nor its vote, nor its log, so the late vote is still valid.
    """
    state.candidacy_votes.setdefault(message.frm, message.granted)
    if vote_result(state.log.configuration, state.candidacy_votes):
        become_leader(state)


def handle_timeout_now(state: RaftState, message: TimeoutNow) -> None:
    """Starts an election at once, because the leader transfers its leadership here (thesis §3.10)."""
    if not state.is_leader and state.node in state.log.configuration.all_voters and can_campaign(state):
        campaign(state, pre=False, transfer=True)

"""Elections: when a member becomes a candidate, and how it votes.

Source: paper §5.2, §5.4.1; thesis §9.6 (pre-vote), §6.2 and §4.2.3 (stickiness), §3.10 (transfer).
"""

from orchestra.store.raft.model import NO_NODE, Role, TimeoutNow, VoteRequest, VoteResponse
from orchestra.store.raft.quorum import decided
from orchestra.store.raft.reads import abandon_reads
from orchestra.store.raft.roles import (
    become_candidate,
    become_follower,
    become_leader,
    become_pre_candidate,
    restart_timer,
)
from orchestra.store.raft.state import State

# After the loss of a leader members start elections one by one, this many ticks apart. One that has granted a
# pre-vote waits this long for the other's election.
_STAGGER_TICKS = 2
_GRANTED_TICKS = 3
# The number of elections with short timeouts after the loss of a leader.
_FAST_ELECTIONS = 6
# A slow write of the vote prolongs an election by at most this many election timeouts.
_PATIENCE_TIMEOUTS = 10


def may_stand(state: State) -> bool:
    """Whether this member can be a candidate: it is a voter with a working disk, and installs no snapshot.

    One that is being removed can, until the removal is known to be committed: perhaps no other member can win
    (thesis §4.2.2).
    """
    return (
        state.install is None
        and not state.stalled
        and any(
            state.node in configuration.all_voters
            for configuration in state.log.configurations_from(state.log.commit)
        )
    )


def tick_election(state: State) -> None:
    """Starts an election when the leader has been silent for too long (paper §5.2)."""
    if state.is_vote_unsaved and state.leader == NO_NODE:
        # The others' disks may be as slow as this one: the election gets that much more time.
        state.elapsed = max(state.elapsed - 1, -_PATIENCE_TIMEOUTS * state.settings.election_ticks)
        return
    state.elapsed += 1
    timeout = state.timeout
    if state.cold and state.leader != NO_NODE:
        # The timeouts of the others are over by then.
        timeout += state.settings.election_ticks
    if state.suspect_ticks:
        state.suspect_ticks -= 1
        if not state.suspect_ticks:
            state.elapsed = timeout
    if state.elapsed < timeout:
        return
    if may_stand(state) and not state.is_vote_unsaved:
        campaign(state, pre=state.settings.pre_vote)
    else:
        state.leader = NO_NODE
        abandon_reads(state)
        restart_timer(state)


def announce_term(state: State) -> None:
    """Tells the others of a candidate's term while its vote is slow to be written, lest they stand too.

    A refused pre-vote does that: it promises nothing, and every version understands it.
    """
    if state.role is not Role.CANDIDATE or state.elapsed >= 0 or state.announced_term == state.term:
        return
    state.announced_term = state.term
    for node in sorted(state.log.configuration.all_voters - {state.node}):
        state.out.append(VoteResponse(state.node, node, state.term, granted=False, pre=True))


def suspect(state: State, node: int) -> None:
    """Starts an election soon if the link from the leader, or from the candidate voted for, broke.

    This makes failover faster; safety does not depend on it. Members start one by one, by id and cold ones
    last, so that votes are rarely split. Failed elections are repeated soon, a limited number of times. Does
    nothing with lease reads: a member must not vote before the leader's lease has ended (thesis §6.4.1).
    """
    lost = state.leader or state.vote
    if lost != node or node == state.node or state.suspect_ticks or state.settings.lease_reads:
        return
    if state.role is not Role.FOLLOWER:
        return
    state.fast_elections = _FAST_ELECTIONS
    others = sorted(state.log.configuration.all_voters - {node})
    rank = others.index(state.node) if state.node in others and not state.cold else len(others)
    latest = max(state.settings.election_ticks - 1, 1)
    state.suspect_ticks = 1 + min(_STAGGER_TICKS * rank + state.rng.randrange(_STAGGER_TICKS), latest)


def excuse(state: State, node: int, term: int) -> None:
    """Counts a busy leader or follower of this term as heard. That only delays elections, so it is safe."""
    if term != state.term:
        return
    if state.is_leader:
        if node in state.followers:
            state.followers[node].active = True
    elif node == state.leader:
        state.elapsed = 0


def campaign(state: State, *, pre: bool, transfer: bool = False) -> None:
    """Starts an election, or with `pre` first asks whether it could win."""
    state.fast_elections = max(state.fast_elections - 1, 0)
    if pre:
        become_pre_candidate(state)
        term = state.term + 1
    else:
        become_candidate(state)
        term = state.term
    if _count(state):
        return
    log = state.log
    for node in sorted(log.configuration.all_voters - {state.node}):
        state.out.append(
            VoteRequest(state.node, node, term, log.last_index, log.last_term, pre=pre, transfer=transfer)
        )


def _count(state: State) -> bool:
    """Acts on the votes if they decide the election. Whether they do."""
    won = decided(state.log.configuration, state.votes)
    if won is None:
        return False
    if not won:
        become_follower(state, state.term, NO_NODE)
    elif state.role is Role.PRE_CANDIDATE:
        campaign(state, pre=False)
    else:
        become_leader(state)
    return True


def is_loyal(state: State) -> bool:
    """Whether this member heard from a leader so recently that it ignores elections (thesis §4.2.3, §6.2).

    So a member that was cut off or removed cannot depose a working leader.
    """
    if not state.settings.check_quorum:
        return False
    if state.now < state.no_vote_until:
        return True
    return (
        state.leader != NO_NODE and not state.suspect_ticks and state.elapsed < state.settings.election_ticks
    )


def handle_vote_request(state: State, message: VoteRequest) -> None:
    """Grants one vote a term, and only to a member whose log is at least as new (paper §5.2, §5.4.1)."""
    log = state.log
    fresh_term = message.pre and message.term > state.term
    free = state.vote == message.frm or (state.vote == NO_NODE and state.leader == NO_NODE) or fresh_term
    up_to_date = (message.last_term, message.last_index) >= (log.last_term, log.last_index)
    if not (free and up_to_date):
        answer_vote(state, message, granted=False)
        return
    if not message.pre:
        state.vote = message.frm
        restart_timer(state)
    elif state.suspect_ticks:
        # The election timeout still runs, so this is bounded.
        state.suspect_ticks = max(state.suspect_ticks, _GRANTED_TICKS)
    elif state.role is Role.PRE_CANDIDATE and _should_yield(state, message):
        become_follower(state, state.term, NO_NODE)
    answer_vote(state, message, granted=True)


def _should_yield(state: State, message: VoteRequest) -> bool:
    """Of two pre-candidates one yields, else both would be candidates and split the votes (thesis §9.6)."""
    log = state.log
    if (message.last_term, message.last_index) != (log.last_term, log.last_index):
        # The other log is newer, so this member cannot get its vote.
        return True
    return message.frm < state.node


def answer_vote(state: State, message: VoteRequest, *, granted: bool) -> None:
    """A granted pre-vote has the requested term, every other answer the current one."""
    term = message.term if granted else state.term
    state.out.append(VoteResponse(state.node, message.frm, term, granted, message.pre))


def handle_vote_response(state: State, message: VoteResponse) -> None:
    """Counts a vote of the current election."""
    asked = Role.PRE_CANDIDATE if message.pre else Role.CANDIDATE
    if state.role is not asked:
        if state.ballot and not message.pre:
            _count_late(state, message)
        return
    if message.pre and message.granted and message.term != state.term + 1:
        return
    state.votes.setdefault(message.frm, message.granted)
    _count(state)


def _count_late(state: State, message: VoteResponse) -> None:
    """Counts a vote that has come after the timeout. A pre-vote changes neither term, vote nor log, so it
    is as good as before.
    """
    state.ballot.setdefault(message.frm, message.granted)
    if decided(state.log.configuration, state.ballot):
        become_leader(state)


def handle_timeout_now(state: State, message: TimeoutNow) -> None:
    """The leader transfers its leadership to this member (thesis §3.10)."""
    if not state.is_leader and state.node in state.log.configuration.all_voters and may_stand(state):
        campaign(state, pre=False, transfer=True)

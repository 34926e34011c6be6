"""Raft's transitions between follower, pre-candidate, candidate and leader, and the election timer.

Sources: the Raft paper, §5.2 and figure 4; Ongaro's thesis, §9.6 (pre-vote).
"""

from orchestra.store.raft.log import UNLIMITED_BYTES, size_of
from orchestra.store.raft.model import NO_NODE, EntryKind, RaftRole
from orchestra.store.raft.progress import Progress
from orchestra.store.raft.reads import abandon_reads
from orchestra.store.raft.state import RaftState, append_as_leader

# The shortest timeout of a fast election: enough for a round trip and two disk syncs.
_FAST_TIMEOUT_TICKS_MIN = 3


def restart_election_timer(state: RaftState) -> None:
    """Starts a new random election timeout (paper §5.2).

    Orchestra adds two things to Raft, for a follower whose network connection with the leader breaks. The
    follower starts one "early election", without waiting for its timeout. That may fail, because votes are
    split or other members have not noticed the loss yet. So the next few attempts are "fast elections", with
    a short timeout. The random part of that timeout grows with each call, up to its normal size.
    """
    ticks = state.settings.election_ticks
    state.election_elapsed = 0
    state.election_timeout = ticks + state.rng.randrange(ticks)
    state.early_election_ticks = 0
    if state.fast_elections_left:
        state.fast_timeouts_started += 1
        random_range = min(_FAST_TIMEOUT_TICKS_MIN * state.fast_timeouts_started, ticks)
        state.election_timeout = _FAST_TIMEOUT_TICKS_MIN + state.rng.randrange(random_range)
    else:
        state.fast_timeouts_started = 0


def _reset(state: RaftState, term: int, leader: int) -> None:
    """Sets the term and the leader, and clears the state of the previous role."""
    if term != state.term:
        state.term = term
        # A new vote for each term (paper §5.2).
        state.vote = NO_NODE
        # `received` counts only entries from the current term's leader.
        state.received = 0
    if state.is_leader or state.leader != leader:
        abandon_reads(state)
    state.leader = leader
    state.votes = {}
    state.candidacy_votes = {}
    state.followers = {}
    state.removed_followers = {}
    state.snapshots_wanted = []
    state.transferee = NO_NODE
    state.heartbeat_elapsed = 0
    state.uncommitted_bytes = 0


def become_follower(state: RaftState, term: int, leader: int, *, keep_timer: bool = False) -> None:
    """Makes this member a follower in a term. `leader` is 0 if the leader is unknown.

    With `keep_timer`, a follower's election timeout goes on running: only a leader's message or a granted
    vote restarts it (paper §5.2).
    """
    was_follower = state.role is RaftRole.FOLLOWER
    _reset(state, term, leader)
    state.role = RaftRole.FOLLOWER
    if not (keep_timer and was_follower):
        restart_election_timer(state)


def become_pre_candidate(state: RaftState) -> None:
    """Starts a pre-vote: term and vote do not change (thesis §9.6)."""
    # If this member was a candidate and its election timed out, the term is still that election's. Late
    # votes can then still make it the leader, so those that it has received are kept.
    candidacy_votes = state.candidacy_votes
    _reset(state, state.term, NO_NODE)
    state.candidacy_votes = candidacy_votes
    restart_election_timer(state)
    state.role = RaftRole.PRE_CANDIDATE
    state.votes[state.node] = True


def become_candidate(state: RaftState) -> None:
    """Starts a new term, in which this member votes for itself (paper §5.2)."""
    _reset(state, state.term + 1, NO_NODE)
    restart_election_timer(state)
    state.role = RaftRole.CANDIDATE
    state.vote = state.node
    # Both fields share one dictionary. A later pre-vote replaces `votes`, and keeps `candidacy_votes`.
    state.votes = state.candidacy_votes = {state.node: True}


def become_leader(state: RaftState) -> None:
    """Makes this member the leader, and appends an empty entry of its term.

    Committing that entry also commits all entries of earlier terms (paper §5.4.2, §8).
    """
    _reset(state, state.term, state.node)
    state.fast_elections_left = 0
    restart_election_timer(state)
    state.role = RaftRole.LEADER
    # Drop any snapshot that this member has partly received as a follower.
    state.incoming_snapshot = None
    log = state.log
    update_followers(state, log.last_index + 1)
    if log.commit < log.last_index:
        state.uncommitted_bytes = size_of(log.slice(log.commit + 1, UNLIMITED_BYTES))
    state.term_start_index = append_as_leader(state, EntryKind.NORMAL, b"")


def update_followers(state: RaftState, next_index: int) -> None:
    """Gives the leader a Progress for each other member, and for removed members that it still sends to.

    `next_index` is the first entry to send to a member that had no Progress before.
    """
    nodes = sorted((state.log.configuration.all_members | state.removed_followers.keys()) - {state.node})
    existing = state.followers
    state.followers = {node: existing.get(node) or Progress(next_index) for node in nodes}

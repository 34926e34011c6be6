"""Changes of role. Source: paper §5.2, figure 4; thesis §9.6 (pre-vote)."""

from orchestra.store.raft.log import size_of
from orchestra.store.raft.model import NO_NODE, EntryKind, Role
from orchestra.store.raft.progress import Progress
from orchestra.store.raft.reads import abandon_reads
from orchestra.store.raft.state import State, append_own

# The shortest timeout of a fast election: a round trip with two disk syncs.
_FAST_TICKS = 3


def restart_timer(state: State) -> None:
    """Starts a new random election timeout (paper §5.2).

    During fast elections, after the loss of a leader, the timeout is short and grows with each: votes may
    have been split, or members may not have known of the loss yet.
    """
    ticks = state.settings.election_ticks
    state.elapsed = 0
    state.timeout = ticks + state.rng.randrange(ticks)
    state.suspect_ticks = 0
    if state.fast_elections:
        state.fast_timeouts += 1
        most = min(_FAST_TICKS * state.fast_timeouts, ticks)
        state.timeout = _FAST_TICKS + state.rng.randrange(most)
    else:
        state.fast_timeouts = 0


def _reset(state: State, term: int, leader: int) -> None:
    if term != state.term:
        state.term = term
        # A new vote for each term (paper §5.2).
        state.vote = NO_NODE
        state.received = 0
    if state.is_leader or state.leader != leader:
        abandon_reads(state)
    state.leader = leader
    state.votes = {}
    state.ballot = {}
    state.followers = {}
    state.leaving = {}
    state.snapshots_wanted = []
    state.transferee = NO_NODE
    state.heartbeat_elapsed = 0
    state.pending_bytes = 0


def become_follower(state: State, term: int, leader: int, *, keep_timer: bool = False) -> None:
    """Makes this member a follower in a term. `leader` is 0 if the leader is unknown.

    With `keep_timer`, a follower's election timeout goes on running: only a leader's message or a granted
    vote restarts it (paper §5.2).
    """
    was_follower = state.role is Role.FOLLOWER
    _reset(state, term, leader)
    state.role = Role.FOLLOWER
    if not (keep_timer and was_follower):
        restart_timer(state)


def become_pre_candidate(state: State) -> None:
    """Starts a pre-vote: term and vote do not change (thesis §9.6)."""
    ballot = state.ballot
    _reset(state, state.term, NO_NODE)
    state.ballot = ballot
    restart_timer(state)
    state.role = Role.PRE_CANDIDATE
    state.votes[state.node] = True


def become_candidate(state: State) -> None:
    """Starts a new term, and votes for itself (paper §5.2)."""
    _reset(state, state.term + 1, NO_NODE)
    restart_timer(state)
    state.role = Role.CANDIDATE
    state.vote = state.node
    state.votes = state.ballot = {state.node: True}


def become_leader(state: State) -> None:
    """Appends an empty entry: once that is committed, so are all earlier ones (paper §5.4.2, §8)."""
    _reset(state, state.term, state.node)
    state.fast_elections = 0
    restart_timer(state)
    state.role = Role.LEADER
    state.incoming = None
    log = state.log
    track_members(state, log.last_index + 1)
    state.pending_bytes = size_of(log.slice(log.commit + 1, 1 << 62)) if log.commit < log.last_index else 0
    state.term_start = append_own(state, EntryKind.NORMAL, b"")


def track_members(state: State, next_index: int) -> None:
    """Makes the followers match the newest configuration. next_index: the first to try for new ones."""
    everyone = sorted((state.log.configuration.everyone | state.leaving.keys()) - {state.node})
    known = state.followers
    state.followers = {node: known.get(node) or Progress(next_index) for node in everyone}

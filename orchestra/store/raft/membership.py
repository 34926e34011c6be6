"""Membership changes, by joint consensus. Source: paper §6, thesis §4.3."""

from orchestra.store.raft.encoding import encode_configuration
from orchestra.store.raft.errors import ChangePending, NotCaughtUp, NotLeader
from orchestra.store.raft.model import NO_NODE, Configuration, EntryKind, TimeoutNow
from orchestra.store.raft.progress import ProgressState
from orchestra.store.raft.roles import become_follower, track_members
from orchestra.store.raft.state import State, append_own

# A learner that lacks at most this many entries can become a voter (thesis §4.2.1).
CAUGHT_UP_ENTRIES = 1000


def change(state: State, voters: frozenset[int], learners: frozenset[int], context: bytes) -> int:
    """Starts a membership change, and returns the index of its first entry, for `RaftCore.change`."""
    if not state.is_leader:
        raise NotLeader(state.leader)
    if not voters or voters & learners:
        raise ValueError("a cluster needs a voter, and no member can be both voter and learner")
    now = state.log.configuration
    if state.node not in now.all_voters:
        # It is removed, and leads only until the others have the entry.
        raise NotLeader(NO_NODE)
    if now.is_joint or state.log.configuration_index > state.log.commit:
        raise ChangePending("another membership change is in progress: try again in a moment")
    if not state.has_committed_own_term:
        # Otherwise majorities of two leaders' changes may not overlap (the bug in thesis §4.1).
        raise ChangePending("the leader has just been elected: try again in a moment")
    for node in sorted((voters - now.voters) & now.learners):
        progress = state.followers[node]
        lag = state.log.last_index - progress.match
        if (
            progress.state is not ProgressState.REPLICATE
            or not progress.heard_lately
            or lag > CAUGHT_UP_ENTRIES
        ):
            raise NotCaughtUp(f"{node:016x} cannot become a voter yet: it lacks {lag} entries")
    outgoing = now.voters if voters != now.voters else frozenset()
    return _append(state, Configuration(voters, outgoing, learners, context))


def _append(state: State, configuration: Configuration) -> int:
    gone = state.log.configuration.everyone - configuration.everyone - {state.node}
    index = append_own(state, EntryKind.CONFIGURATION, encode_configuration(configuration))
    for node in sorted(gone):
        state.leaving[node] = state.now
    for node in sorted(configuration.everyone & state.leaving.keys()):
        del state.leaving[node]
    track_members(state, index)
    return index


def after_commit(state: State) -> None:
    """Appends C_new once C_old,new is committed (paper §6)."""
    log = state.log
    if log.configuration_index > log.commit:
        return
    now = log.configuration
    if now.is_joint:
        _append(state, Configuration(now.voters, frozenset(), now.learners, now.context))


def leave_if_removed(state: State) -> None:
    """Steps down if the committed configuration does not have this leader (paper §6)."""
    log = state.log
    if state.node in log.configuration.all_voters or log.configuration_index > log.commit:
        return
    successors = [
        (-progress.match, node)
        for node, progress in state.followers.items()
        if node in log.configuration.voters and progress.heard_lately
    ]
    if successors:
        _, successor = min(successors)
        state.out.append(TimeoutNow(state.node, successor, state.term))
    become_follower(state, state.term, NO_NODE)


def forget_leaving(state: State) -> None:
    """Stops sending to removed members that know of their removal, or after a while."""
    oldest = state.now - 4 * state.settings.election_ticks
    done = [
        node
        for node, since in state.leaving.items()
        if since <= oldest
        or (
            state.log.configuration_index <= state.log.commit
            and state.followers[node].match >= state.log.configuration_index
            and state.followers[node].commit_sent >= state.log.configuration_index
        )
    ]
    for node in done:
        del state.leaving[node]
        del state.followers[node]

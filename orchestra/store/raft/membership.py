"""Raft's membership changes on the leader, by joint consensus (Raft paper §6, Ongaro's thesis §4.3).

A change of the voters takes two log entries: first the joint configuration C_old,new, then C_new once that
is committed. One entry is enough to change only the learners, or the `context`, which is opaque bytes that
hold the members' names and addresses.

`RaftCore`, the public interface of this package, calls `start_change`. `replication.py` calls
`leave_joint_if_committed`, and `output.py` calls `prune_removed_followers` and `step_down_if_removed`.

A "node" is the id of a member, `state.node` is this member's own id, and NO_NODE stands for an unknown
leader. Time is counted in ticks of Raft's timer, and `election_ticks` is the election timeout. `state.outbox`
has the messages that are to be sent.

`log.configuration` is the newest configuration in the log, and `log.configuration_index` the index of its
entry, which is committed if `log.commit` has reached it. Its `all_voters` are those of both C_old and C_new.

`state.followers` has a `progress` for each follower, which is what the leader knows of it:
- `match` is the newest of the leader's entries that it has acknowledged as being on its disk.
- `commit_sent` is the highest index that the leader's last append message told it is committed.
- `is_active` says that it has responded recently.
- The state REPLICATE means that it keeps up, so that the leader sends entries without awaiting responses.
"""

from orchestra.store.raft.encoding import encode_configuration
from orchestra.store.raft.errors import ChangePending, NotCaughtUp, NotLeader
from orchestra.store.raft.model import NO_NODE, Configuration, EntryKind, TimeoutNow
from orchestra.store.raft.progress import ProgressState
from orchestra.store.raft.roles import become_follower, update_followers
from orchestra.store.raft.state import RaftState, append_as_leader

# A learner that lacks at most this many entries can become a voter (thesis §4.2.1).
CAUGHT_UP_ENTRIES = 1000
# The leader keeps sending to a removed member for at most this many election timeouts.
_REMOVED_FOLLOWER_TIMEOUTS = 4


def start_change(state: RaftState, voters: frozenset[int], learners: frozenset[int], context: bytes) -> int:
    """Starts a change to the given voters, learners and context. Returns the index of its first entry."""
    if not state.is_leader:
        raise NotLeader(state.leader)
    if not voters or voters & learners:
        raise ValueError("a cluster needs a voter, and no member can be both voter and learner")
    current = state.log.configuration
    if state.node not in current.all_voters:
        # The newest configuration gives this leader no vote. It leads only until that is committed.
        raise NotLeader(NO_NODE)
    if current.is_joint or state.log.configuration_index > state.log.commit:
        raise ChangePending("another membership change is in progress: try again in a moment")
    if not state.has_committed_own_term:
        # Until the leader has committed an entry of its own term, an earlier leader's uncommitted change
        # could still take effect, and the majorities of the two changes might not overlap. The algorithm in
        # thesis §4.1 lacks this check, which is a known bug.
        raise ChangePending("the leader has just been elected: try again in a moment")
    for node in sorted((voters - current.voters) & current.learners):
        progress = state.followers[node]
        lag = state.log.last_index - progress.match
        if progress.state is not ProgressState.REPLICATE or not progress.is_active or lag > CAUGHT_UP_ENTRIES:
            raise NotCaughtUp(f"{node:016x} cannot become a voter yet: it lacks {lag} entries")
    # `outgoing` is C_old. It is empty if the voters stay the same, since that needs no joint configuration.
    outgoing = current.voters if voters != current.voters else frozenset()
    return _append_configuration(state, Configuration(voters, outgoing, learners, context))


def _append_configuration(state: RaftState, configuration: Configuration) -> int:
    """Appends a configuration entry, updates the set of followers, and returns the entry's index."""
    removed = state.log.configuration.all_members - configuration.all_members - {state.node}
    index = append_as_leader(state, EntryKind.CONFIGURATION, encode_configuration(configuration))
    # The leader keeps sending to `state.removed_followers` for a while, so that they learn of their removal.
    for node in sorted(removed):
        state.removed_followers[node] = state.now_tick
    for node in sorted(configuration.all_members & state.removed_followers.keys()):
        del state.removed_followers[node]
    # The removed followers keep their progress.
    update_followers(state, next_index=index)
    return index


def leave_joint_if_committed(state: RaftState) -> None:
    """Appends C_new once C_old,new is committed (paper §6)."""
    log = state.log
    if log.configuration_index > log.commit:
        return
    current = log.configuration
    if current.is_joint:
        final = Configuration(
            current.voters, outgoing=frozenset(), learners=current.learners, context=current.context
        )
        _append_configuration(state, final)


def step_down_if_removed(state: RaftState) -> None:
    """Steps down once a configuration is committed in which this leader has no vote (paper §6).

    It first asks the active voter with the longest log to start an election at once.
    """
    log = state.log
    if state.node in log.configuration.all_voters or log.configuration_index > log.commit:
        return
    successors = [
        (-progress.match, node)
        for node, progress in state.followers.items()
        if node in log.configuration.voters and progress.is_active
    ]
    if successors:
        _, successor = min(successors)
        state.outbox.append(TimeoutNow(state.node, successor, state.term))
    become_follower(state, state.term, NO_NODE)


def prune_removed_followers(state: RaftState) -> None:
    """Stops replicating to a removed member once it was told that its removal is committed, or times out."""
    log = state.log
    expired_tick = state.now_tick - _REMOVED_FOLLOWER_TIMEOUTS * state.settings.election_ticks
    for node, removed_tick in list(state.removed_followers.items()):
        progress = state.followers[node]
        knows_of_removal = (
            log.configuration_index <= log.commit
            and progress.match >= log.configuration_index
            and progress.commit_sent >= log.configuration_index
        )
        if knows_of_removal or removed_tick <= expired_tick:
            del state.removed_followers[node]
            del state.followers[node]

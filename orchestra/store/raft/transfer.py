"""Raft's leadership transfer, on the leader's side (Ongaro's thesis, §3.10).

The leader waits until the chosen successor (the "transferee") has the whole log, and then sends it
TimeoutNow, which makes it start an election at once. While `state.transferee` is set, `RaftCore` refuses new
proposals.
"""

from orchestra.store.raft.errors import NotCaughtUp, NotLeader
from orchestra.store.raft.model import NO_NODE, TimeoutNow
from orchestra.store.raft.progress import ProgressState
from orchestra.store.raft.state import RaftState


def start_transfer(state: RaftState, to: int) -> None:
    """Starts a transfer to member `to`. Raises: NotLeader, NotCaughtUp.

    If `to` is NO_NODE, it chooses the voter with the longest log, preferring those that are not `cold`.
    """
    if not state.is_leader:
        raise NotLeader(state.leader)
    if to == state.node:
        return
    eligible = {
        node: progress
        for node, progress in state.followers.items()
        if node in state.log.configuration.voters
        and progress.is_healthy
        and progress.state is ProgressState.REPLICATE
    }
    if to == NO_NODE:
        to = min(
            eligible, key=lambda node: (eligible[node].cold, -eligible[node].match, node), default=NO_NODE
        )
    if to not in eligible:
        problem = f"{to:016x} does not follow" if to else "no other voter follows"
        raise NotCaughtUp(f"cannot transfer leadership: {problem} the log closely enough")
    state.transferee = to
    state.transfer_elapsed = 0  # In ticks of Raft's clock.
    send_timeout_now(state)


def send_timeout_now(state: RaftState) -> None:
    """Sends TimeoutNow if the transferee has the whole log.

    `RaftCore` calls this again whenever the transferee answers an append or a heartbeat.
    """
    progress = state.followers.get(state.transferee)
    if progress is not None and progress.match == state.log.last_index:
        state.outbox.append(TimeoutNow(state.node, state.transferee, state.term))


def tick_transfer(state: RaftState) -> None:
    """Counts one tick of Raft's clock, and aborts a transfer that cannot succeed.

    That is a transfer that has taken an election timeout, or whose transferee was removed from the group.
    """
    if state.transferee == NO_NODE:
        return
    state.transfer_elapsed += 1
    if state.transfer_elapsed >= state.settings.election_ticks or state.transferee not in state.followers:
        state.transferee = NO_NODE

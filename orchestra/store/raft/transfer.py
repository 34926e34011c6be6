"""Leadership transfer. Source: thesis §3.10."""

from orchestra.store.raft.errors import NotCaughtUp, NotLeader
from orchestra.store.raft.model import NO_NODE, TimeoutNow
from orchestra.store.raft.progress import ProgressState
from orchestra.store.raft.state import State


def transfer(state: State, to: int) -> None:
    """Starts a transfer to `to`. The leader refuses proposals meanwhile.

    With 0 it chooses the member with the newest log, and a cold one only if all are.
    """
    if not state.is_leader:
        raise NotLeader(state.leader)
    if to == state.node:
        return
    able = {
        node: progress
        for node, progress in state.followers.items()
        if node in state.log.configuration.voters
        and progress.is_working
        and progress.state is ProgressState.REPLICATE
    }
    if to == NO_NODE:
        to = min(able, key=lambda node: (able[node].cold, -able[node].match, node), default=NO_NODE)
    if to not in able:
        who = f"{to:016x} does not follow" if to else "no other voter follows"
        raise NotCaughtUp(f"cannot transfer leadership: {who} the log closely enough")
    state.transferee = to
    state.transfer_elapsed = 0
    send_timeout_now(state)


def send_timeout_now(state: State) -> None:
    """Sends TimeoutNow once the successor has the whole log. Called again until it has worked."""
    progress = state.followers.get(state.transferee)
    if progress is not None and progress.match == state.log.last_index:
        state.out.append(TimeoutNow(state.node, state.transferee, state.term))


def tick_transfer(state: State) -> None:
    """Ends a transfer that takes longer than an election timeout."""
    if state.transferee == NO_NODE:
        return
    state.transfer_elapsed += 1
    if state.transfer_elapsed >= state.settings.election_ticks or state.transferee not in state.followers:
        state.transferee = NO_NODE

"""The errors with which `RaftCore` rejects a proposal, a membership change or a leadership transfer.

A rejected request has had no effect. The caller can retry it later, on this member or on the leader.
"""

from orchestra.base.errors import OrchestraError


class RaftRefused(OrchestraError):
    """Base class: Raft rejected the request, which had no effect."""


class NotLeader(RaftRefused):
    """Only the leader can handle the request. `leader` is the leader's member id, or 0 if it is unknown."""

    def __init__(self, leader: int) -> None:
        hint = f"{leader:016x} is" if leader else "it knows of none"
        super().__init__(f"this member is not the leader: {hint}")
        self.leader = leader


class TooManyPending(RaftRefused):
    """The leader has too many uncommitted entries, or is transferring its leadership."""


class ChangePending(RaftRefused):
    """An earlier membership change is in progress, or may be.

    A new leader cannot rule that out until it has committed an entry of its own term.
    """


class NotCaughtUp(RaftRefused):
    """The member that is to become a voter or the leader is too far behind the leader's log."""

"""Errors of requests that the core refuses. All can be retried, here or at the leader."""

from orchestra.base.errors import OrchestraError


class RaftRefused(OrchestraError):
    """The request had no effect."""


class NotLeader(RaftRefused):
    """Only the leader can do this. leader: its id, 0 if unknown."""

    def __init__(self, leader: int) -> None:
        known = f"{leader:016x} is" if leader else "it knows of none"
        super().__init__(f"this member is not the leader: {known}")
        self.leader = leader


class TooManyPending(RaftRefused):
    """The leader has too many uncommitted entries."""


class ChangePending(RaftRefused):
    """Another membership change is in progress."""


class NotCaughtUp(RaftRefused):
    """The member lacks too much of the log."""

"""Whether a member is in touch with its group, so that its callers need not look for another one."""

from collections.abc import Callable
from typing import Final

# An ordinary change of leader is over by then.
LEADERLESS_SECONDS: Final = 0.5
# A read takes up to three round trips, and the leader may be far away.
BEHIND_SECONDS: Final = 1.0


class Contact:
    """Pure: times are passed in, in seconds of one monotonic clock."""

    def __init__(self) -> None:
        # Why this member cannot serve, for a caller; "" while it can.
        self.problem = ""
        # Each is called when a problem begins.
        self.on_loss: list[Callable[[], None]] = []
        self._leaderless_since: float | None = None

    def update(self, now: float, *, has_leader: bool, behind_since: float | None) -> None:
        """Takes the member's state. has_leader: it knows a leader, and has applied an entry of its term."""
        if has_leader:
            self._leaderless_since = None
        elif self._leaderless_since is None:
            self._leaderless_since = now
        if self._leaderless_since is not None and now - self._leaderless_since >= LEADERLESS_SECONDS:
            self.set_problem("no majority of masters answers this one, and it knows no leader")
        elif behind_since is not None and now - behind_since >= BEHIND_SECONDS:
            self.set_problem("this master does not keep up with the leader")
        else:
            self.problem = ""

    def set_problem(self, problem: str) -> None:
        """Sets `problem`, and tells the listeners if there was none before."""
        before, self.problem = self.problem, problem
        if problem and not before:
            for listener in self.on_loss:
                listener()

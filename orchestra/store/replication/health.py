"""What a member reports about itself: its status, its contact with the group, and its problems.

The APIs read `Contact` to send callers to another master. `MemberStatus` is for etcd's API, and `Condition`
for the list of members and the masters' health checks.
"""

from collections.abc import Callable, Sequence
from typing import Final

from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.status import is_from_orchestra
from orchestra.base.errors import ApiError, PreconditionFailed
from orchestra.base.records import dataclass
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.raft.model import RaftRole

# An ordinary change of leader is over by then.
LEADERLESS_SECONDS: Final = 0.5
# A read takes up to three round trips, and the leader may be far away.
BEHIND_SECONDS: Final = 1.0

DISK_FULL: Final = "DiskFull"
DISK_HANGS: Final = "DiskHangs"
SLOW_DISK: Final = "SlowDisk"
CATCHING_UP: Final = "CatchingUp"
NOT_FOLLOWING: Final = "NotFollowing"
STARTING: Final = "Starting"
OTHER_CLUSTER: Final = "OtherCluster"
OTHER_MEMBER: Final = "OtherMember"
UNREACHABLE: Final = "Unreachable"


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """The status of a member, as etcd's API reports it.

    leader: 0 if unknown. cluster: the first 8 bytes of the cluster's id. raft_index: the last entry known to
    be committed. errors: in etcd's words. state_bytes: about the size of the newest snapshot and the log
    after it.
    """

    id: int
    cluster: int
    name: str
    term: int
    leader: int
    role: RaftRole
    raft_index: int
    applied_index: int
    is_learner: bool
    errors: Sequence[str]
    state_bytes: int


class Contact:
    """Whether a member is in touch with its group, so that its callers need not look for another one.

    Times are passed in, in seconds of one monotonic clock.
    """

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


@dataclass(frozen=True, slots=True)
class Condition:
    """A problem of a member. reason: one of the constants above. problem: a sentence for the operator."""

    reason: str
    problem: str


def condition_of(member: int, address: str, answer: pb.HelloResponse | ApiError) -> Condition:
    """The condition of a member that the leader does not hear from. answer: to a Hello at its address."""
    if isinstance(answer, PreconditionFailed):
        return Condition(OTHER_CLUSTER, f"a master of another cluster answers at {address}")
    if isinstance(answer, ApiError):
        cause = answer.__cause__
        if isinstance(cause, CallError) and not is_from_orchestra(cause):
            return Condition(UNREACHABLE, f"{address}: {cause.cause}")
        return Condition(STARTING, answer.message)
    if answer.member != member:
        who = f"master {answer.member:016x}" if answer.member else "a master without data"
        return Condition(OTHER_MEMBER, f"{who} answers at {address}: has its address changed, or its disk?")
    if answer.reason not in ("", SLOW_DISK):
        return Condition(answer.reason, answer.problem)
    return Condition(NOT_FOLLOWING, "it runs, but the leader does not hear from it")


def catching_up(missing: int) -> Condition:
    """The condition of a member that lacks many log entries."""
    return Condition(CATCHING_UP, f"it is {missing} entries behind the leader")


def slow_disk(seconds: float) -> Condition:
    """The condition of a member whose longest recent write of its log took that long."""
    return Condition(
        SLOW_DISK, f"its disk is slow: a sync of its log took {seconds:.1f} s within the last minute"
    )


def disk_hangs(seconds: float) -> Condition:
    """The condition of a member that has waited that long for one write of its log."""
    return Condition(DISK_HANGS, f"its disk hangs: a sync of its log has not ended after {seconds:.0f} s")

"""The problems that a member may have: with its disk, or with following the leader."""

from typing import Final

from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.status import is_from_orchestra
from orchestra.base.errors import ApiError, PreconditionFailed
from orchestra.base.records import dataclass
from orchestra.pb import raft_v1_pb2 as pb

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

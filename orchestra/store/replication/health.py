"""The health of a member of the store's Raft group: its status, its contact with the group, and its problems.

The APIs read `GroupContact` to send clients to another master when this one is cut off.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.status import is_from_orchestra
from orchestra.base.errors import ApiError, PreconditionFailed
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.raft.model import RaftRole

# A member reports lost contact after this long without a leader. An ordinary election takes less.
LEADERLESS_SECONDS: Final = 0.5
# A member also reports lost contact when a linearizable read has been waiting for this long. This limit is
# higher, because every such read needs a round trip to the leader, which may be far away.
BEHIND_SECONDS: Final = 1.0

# The reasons of a MemberCondition. They are also the reasons of the Kubernetes Events that report them.
DISK_FULL: Final = "DiskFull"
DISK_HANGS: Final = "DiskHangs"
SLOW_DISK: Final = "SlowDisk"
CATCHING_UP: Final = "CatchingUp"
# The member runs, but the leader does not hear from it.
NOT_FOLLOWING: Final = "NotFollowing"
STARTING: Final = "Starting"
# A master of another cluster, or another member of this one, answers at the member's address.
OTHER_CLUSTER: Final = "OtherCluster"
OTHER_MEMBER: Final = "OtherMember"
TOO_OLD: Final = "TooOld"
UNREACHABLE: Final = "Unreachable"


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """The status of a member, as etcd's API reports it."""

    id: int
    # The first 8 bytes of the cluster's id, as an integer.
    cluster: int
    name: str
    term: int
    # The id of the leader, or 0 if it is unknown.
    leader: int
    role: RaftRole
    # The index of the last log entry that is known to be committed.
    raft_index: int
    applied_index: int
    is_learner: bool
    # The member's current problems, worded as in etcd.
    errors: Sequence[str]
    # The approximate size on disk of the newest snapshot and the log after it. It is reported as `dbSize`.
    state_bytes: int


class GroupContact:
    """Tracks whether a member can serve requests, or is cut off from its leader or far behind it.

    All times are passed in, in seconds of one monotonic clock.
    """

    def __init__(self) -> None:
        # Why this member cannot serve, as a message for clients; "" while it can.
        self.problem = ""
        # Callbacks that run when contact is lost, that is, when `problem` stops being empty.
        self.on_loss: list[Callable[[], None]] = []
        # When the member lost its leader; None while it has one.
        self._leaderless_since: float | None = None

    def update(self, now: float, *, has_leader: bool, behind_since: float | None) -> None:
        """Recomputes `problem`.

        `has_leader` is True if the member knows a leader and has applied an entry of that leader's term.
        `behind_since` is the time since which linearizable reads have been waiting, or None if none waits.
        """
        if has_leader:
            self._leaderless_since = None
        elif self._leaderless_since is None:
            self._leaderless_since = now
        if self._leaderless_since is not None and now - self._leaderless_since >= LEADERLESS_SECONDS:
            self._set_problem("no majority of masters answers this one, and it knows no leader")
        elif behind_since is not None and now - behind_since >= BEHIND_SECONDS:
            self._set_problem("this master does not keep up with the leader")
        else:
            self.problem = ""

    def _set_problem(self, problem: str) -> None:
        """Sets `problem`, and runs the `on_loss` callbacks if there was no problem before."""
        before, self.problem = self.problem, problem
        if problem and not before:
            for listener in self.on_loss:
                listener()


@dataclass(frozen=True, slots=True)
class MemberCondition:
    """A problem of a member."""

    # A code for programs, such as DISK_FULL.
    reason: str
    # A sentence for the operator.
    problem: str


def diagnose_silent_member(member: int, address: str, answer: pb.HelloResponse | ApiError) -> MemberCondition:
    """Diagnoses a member that the leader does not hear from.

    `answer` is the result of calling Hello, the RPC that asks a peer who it is, at the member's `address`.
    A peer of another cluster refuses with PreconditionFailed. In a response, `member` is the peer's id, or 0
    if the peer is a new master without stored data. `reason` and `problem` are the peer's own
    MemberCondition, or empty if it has none.
    """
    if isinstance(answer, PreconditionFailed):
        return MemberCondition(OTHER_CLUSTER, f"a master of another cluster answers at {address}")
    if isinstance(answer, ApiError):
        rpc_error = answer.__cause__
        # An error that no Orchestra server has sent, such as a refused connection, means that the call did
        # not reach one.
        if isinstance(rpc_error, CallError) and not is_from_orchestra(rpc_error):
            explanation = rpc_error.cause
            return MemberCondition(UNREACHABLE, f"{address}: {explanation}")
        # A master runs there but cannot answer Hello, which is taken to mean that it is still starting.
        return MemberCondition(STARTING, answer.message)
    if answer.member != member:
        responder = f"master {answer.member:016x}" if answer.member else "a master without data"
        return MemberCondition(
            OTHER_MEMBER, f"{responder} answers at {address}: has its address changed, or its disk?"
        )
    # A slow disk would not explain the silence, because heartbeats do not wait for the disk.
    if answer.reason not in ("", SLOW_DISK):
        return MemberCondition(answer.reason, answer.problem)
    return MemberCondition(NOT_FOLLOWING, "it runs, but the leader does not hear from it")


def catching_up_condition(missing_entries: int) -> MemberCondition:
    """Returns the condition of a member that is far behind the leader's log."""
    return MemberCondition(CATCHING_UP, f"it is {missing_entries} entries behind the leader")


def slow_disk_condition(seconds: float) -> MemberCondition:
    """Returns the condition of a member whose slowest recent write of its log took `seconds`."""
    return MemberCondition(
        SLOW_DISK, f"its disk is slow: syncs of its log took up to {seconds:.1f} s within the last minute"
    )


def disk_hangs_condition(seconds: float) -> MemberCondition:
    """Returns the condition of a member that has been waiting for `seconds` for one write of its log."""
    return MemberCondition(
        DISK_HANGS, f"its disk hangs: a sync of its log has not ended after {seconds:.0f} s"
    )

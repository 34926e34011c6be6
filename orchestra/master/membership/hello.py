"""Answers Hello, with which other masters ask this one for its cluster and the members of it.

They ask at their first start, and when they may have been removed.
"""

from orchestra.base.errors import Unavailable
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.raft.encoding import configuration_to_wire
from orchestra.store.replication.member import Member


class HelloResponder:
    """Answers even before the store is open. Set `member` once it is."""

    def __init__(self, *, is_new: bool) -> None:
        """Starts without a member. `is_new` says that this master has never run on its data directory."""
        self._is_new = is_new
        self.member: Member | None = None

    def hello(self) -> pb.HelloResponse:
        """The cluster as this member knows it; an empty answer from a new master.

        Raises: Unavailable while a master that has run before opens its store. An empty answer would say that
        it does not know the caller.
        """
        if self.member is not None:
            return _answer(self.member)
        if not self._is_new:
            raise Unavailable("this master is still opening its store: ask again", retry_after_ms=100)
        return pb.HelloResponse()


def _answer(member: Member) -> pb.HelloResponse:
    """The leader answers with the committed configuration: members stop for good when it does not list them,
    and an uncommitted removal may never take effect.
    """
    core = member.core
    leads = core.leader == core.node
    condition = member.disk_condition()
    return pb.HelloResponse(
        reason=condition.reason if condition else "",
        problem=condition.problem if condition else "",
        cluster=member.cluster_id,
        member=int(member.member_id, 16),
        leader=member.leader,
        configuration=configuration_to_wire(
            core.configuration_at(core.commit) if leads else core.configuration
        ),
    )

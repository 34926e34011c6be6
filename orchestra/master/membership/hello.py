"""Answers Hello, the RPC with which another master asks for this master's cluster id and Raft members.

A master calls Hello at its first start, before a migration, when it suspects that it was removed from the
group, and when it leads and a member does not respond.
"""

from orchestra.base.errors import Unavailable
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.mvcc.store_format import STORE_FORMAT
from orchestra.store.raft.encoding import configuration_to_wire
from orchestra.store.replication.member import Member


class HelloResponder:
    """Answers Hello, even before the store is open. The master sets `member` once its store is open."""

    def __init__(self, *, is_new: bool) -> None:
        """Starts without a member. `is_new` says that this master has never run on its data directory."""
        self._is_new = is_new
        self.member: Member | None = None

    def hello(self) -> pb.HelloResponse:
        """Returns the cluster as `member` knows it, or an empty response if a new master has no `member` yet.

        Raises: Unavailable while a master that has run before is opening its store. It must not send an empty
        response then, because that says "I belong to no cluster yet". A caller that has lost its disk could
        then wrongly start as an initial member of a new Raft group, although the group already exists.
        """
        if self.member is not None:
            return _answer(self.member)
        if not self._is_new:
            raise Unavailable("this master is still opening its store: ask again", retry_after_ms=100)
        return pb.HelloResponse()


def _answer(member: Member) -> pb.HelloResponse:
    """Returns the response of a master whose store is open.

    The Raft leader reports the committed list of members, because a caller shuts down permanently if the
    leader's response does not list it. An uncommitted list may omit a member whose removal never takes
    effect. Any other member reports the newest list in its log, committed or not.
    """
    raft = member.core
    is_leader = raft.leader == raft.node
    condition = member.disk_condition()
    return pb.HelloResponse(
        reason=condition.reason if condition else "",
        problem=condition.problem if condition else "",
        cluster=member.cluster_id,
        member=int(member.member_id, 16),
        leader=member.leader,
        readable_format=STORE_FORMAT,
        configuration=configuration_to_wire(
            raft.configuration_at(raft.commit) if is_leader else raft.configuration
        ),
    )

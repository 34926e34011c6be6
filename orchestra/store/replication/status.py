"""The status of a member."""

from collections.abc import Sequence

from orchestra.base.records import dataclass
from orchestra.store.raft.model import Role


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """As etcd's API reports it.

    leader: 0 if unknown. cluster: the first 8 bytes of the cluster's id. raft_index: the last entry known to
    be committed. errors: in etcd's words. state_bytes: about the size of the newest snapshot and the log
    after it.
    """

    id: int
    cluster: int
    name: str
    term: int
    leader: int
    role: Role
    raft_index: int
    applied_index: int
    is_learner: bool
    errors: Sequence[str]
    state_bytes: int

"""Formats the members of the cluster's Raft group, for `orchestra member` and `orchestra cluster-info`."""

from collections.abc import Sequence
from typing import Any

from orchestra.pb import api_v1_pb2 as api

COLUMNS = ("ID", "NAME", "STATUS", "ROLE", "PEER", "API", "ETCD")
WIDE_COLUMNS = (*COLUMNS, "PROBLEM")
NONE = "<none>"
# The `reason` of a member that does not answer.
UNREACHABLE = "Unreachable"


def role(member: api.ClusterMember) -> str:
    """Returns a master's role: `leader`, `follower` or `learner`."""
    if member.learner:
        return "learner"
    return "leader" if member.leader else "follower"


def status(member: api.ClusterMember) -> str:
    """Returns `started`, `unstarted`, `unreachable`, or the master's `reason`, such as `DiskFull`."""
    if not member.started:
        return "unstarted"
    if member.reason and member.reason != UNREACHABLE:
        return member.reason
    # `active` is whether the leader has recently heard from the member. It is absent unless the list of
    # members comes from the leader.
    return "unreachable" if member.HasField("active") and not member.active else "started"


def row(member: api.ClusterMember) -> list[str]:
    """Returns a master's values for COLUMNS."""
    return [
        member.id,
        member.name or NONE,
        status(member),
        role(member) if member.started or member.learner else NONE,
        ",".join(member.peer_addresses) or NONE,
        member.api_address or NONE,
        member.etcd_address or NONE,
    ]


def wide_row(member: api.ClusterMember) -> list[str]:
    """Returns a master's values for WIDE_COLUMNS."""
    return [*row(member), member.problem or NONE]


def name(member: api.ClusterMember) -> str:
    """Returns a master's name for `-o name`, such as `member/m1`."""
    return f"member/{member.name or member.id}"


def sorted_members(members: Sequence[api.ClusterMember]) -> list[api.ClusterMember]:
    """The masters by name; those without a name last."""
    return sorted(members, key=lambda member: (member.name == "", member.name, member.id))


def members_data(response: api.MembersResponse) -> dict[str, Any]:
    """The data of -o yaml and -o json."""
    return {
        "cluster": response.cluster,
        "members": [
            {
                "id": member.id,
                "name": member.name,
                "status": status(member),
                "role": role(member),
                "peerAddresses": list(member.peer_addresses),
                "apiAddress": member.api_address,
                "etcdAddress": member.etcd_address,
                "problem": member.problem,
            }
            for member in sorted_members(response.members)
        ],
    }

"""How masters are printed, and the addresses of several masters on one machine."""

import pytest

from orchestra.base.errors import NotFound
from orchestra.cli.printing.members import members_data, name, row, sorted_members, wide_row
from orchestra.cli.verbs.cluster_info import master_lines
from orchestra.cli.verbs.member import find_member
from orchestra.pb import api_v1_pb2 as api

LEADER = api.ClusterMember(
    id="00000000000000a1", name="m1", peer_addresses=["10.0.0.1:7071"], api_address="10.0.0.1:7070",
    etcd_address="10.0.0.1:2379", leader=True, started=True, active=True,
)  # fmt: skip
SILENT = api.ClusterMember(
    id="00000000000000a2", name="m2", peer_addresses=["10.0.0.2:7071"], api_address="10.0.0.2:7070",
    started=True, active=False,
)  # fmt: skip
FULL = api.ClusterMember(
    id="00000000000000a5", name="m5", api_address="10.0.0.5:7070", started=True, active=False,
    reason="DiskFull", problem="no space left for /var/lib/orchestra/wal/1.wal (No space left on device)",
)  # fmt: skip
LEARNER = api.ClusterMember(
    id="00000000000000a3", name="m3", peer_addresses=["10.0.0.3:7071"], api_address="10.0.0.3:7070",
    started=True, learner=True,
)  # fmt: skip
NEW = api.ClusterMember(id="00000000000000a4", name="m4", peer_addresses=["a:1", "b:1"])
ALL = api.MembersResponse(cluster="c1", members=[NEW, LEARNER, SILENT, LEADER])


def test_a_row_for_each() -> None:
    assert [row(member)[1:] for member in sorted_members(ALL.members)] == [
        ["m1", "started", "leader", "10.0.0.1:7071", "10.0.0.1:7070", "10.0.0.1:2379"],
        ["m2", "unreachable", "follower", "10.0.0.2:7071", "10.0.0.2:7070", "<none>"],
        ["m3", "started", "learner", "10.0.0.3:7071", "10.0.0.3:7070", "<none>"],
        ["m4", "unstarted", "<none>", "a:1,b:1", "<none>", "<none>"],
    ]
    assert name(LEADER) == "member/m1"
    first = members_data(ALL)["members"][0]
    assert (members_data(ALL)["cluster"], first["name"], first["role"], first["status"]) == (
        "c1", "m1", "leader", "started",
    )  # fmt: skip


def test_problems_of_members_are_printed() -> None:
    assert row(FULL)[2] == "DiskFull"
    assert wide_row(FULL)[-1] == FULL.problem
    assert wide_row(LEADER)[-1] == "<none>"
    (line, _) = master_lines([FULL])
    assert line == f"Orchestra master m5 at 10.0.0.5:7070 has a problem: {FULL.problem}"
    refused = api.ClusterMember()
    refused.CopyFrom(SILENT)
    refused.reason, refused.problem = "Unreachable", "10.0.0.2:7071: nothing listens there"
    assert row(refused)[2] == "unreachable"
    (line, _) = master_lines([refused])
    assert line.endswith("does not answer (10.0.0.2:7071: nothing listens there)")


def test_found_by_name_or_id() -> None:
    assert find_member(ALL, "m2").id == find_member(ALL, "00000000000000a2").id == SILENT.id
    with pytest.raises(NotFound, match=r'member "m9" not found \(there are: m1, m2, m3, m4\)'):
        find_member(ALL, "m9")


def test_cluster_info_names_the_leader() -> None:
    assert master_lines(sorted_members(ALL.members)) == [
        "Orchestra master m1 is running at 10.0.0.1:7070 and leads",
        "Orchestra master m2 at 10.0.0.2:7070 does not answer",
        "Orchestra master m3 is running at 10.0.0.3:7070 as learner",
        "Orchestra master m4 has not been started yet",
    ]
    assert master_lines([LEARNER])[-1] == "No master leads: check that most of them run"

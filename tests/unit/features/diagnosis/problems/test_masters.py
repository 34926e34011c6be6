"""What the doctor says of masters, their disks, and the links to them."""

import pytest

from orchestra.features.diagnosis.model.masters import detour_problems, link_problems, master_problems
from orchestra.objects.problems.problem import Severity
from orchestra.pb import api_v1_pb2 as api
from orchestra.store.replication.health import (
    DISK_FULL,
    MemberCondition,
    disk_hangs_condition,
    slow_disk_condition,
)


def three() -> list[api.ClusterMember]:
    return [
        api.ClusterMember(
            id=str(at),
            name=f"m{at}",
            api_address=f"h{at}:7070",
            peer_addresses=[f"h{at}:7071"],
            started=True,
            active=True,
            leader=not at,
        )
        for at in range(3)
    ]


def test_a_group_without_a_leader_and_a_master_that_is_away() -> None:
    members = three()
    assert not list(master_problems(members, {}))
    members[2].active = False
    leaderless, away, even = master_problems(members[1:], {})
    assert (leaderless.is_fatal, away.is_fatal, even.is_fatal) == (True, False, False)
    assert "member remove m2" in away.remedy


@pytest.mark.parametrize("condition", [MemberCondition(DISK_FULL, "no space left"), disk_hangs_condition(7)])
def test_a_master_is_believed_about_its_own_disk(condition: MemberCondition) -> None:
    members, own = three(), three()
    members[2].active = False
    own[2].reason, own[2].problem = condition.reason, condition.problem
    (problem,) = master_problems(members, {"2": own})
    assert problem.cause == f"master m2: {condition.problem}"
    assert "disk" in problem.remedy


def test_a_slow_disk_is_a_warning_and_hides_no_silence() -> None:
    members, own = three(), three()
    slow = slow_disk_condition(2)
    own[2].reason, own[2].problem = slow.reason, slow.problem
    for found in (master_problems(own, {}), master_problems(members, {"2": own})):
        (problem,) = found
        assert (problem.severity, problem.cause) == (Severity.WARNING, f"master m2: {slow.problem}")
    members[2].active = False
    (problem,) = master_problems(members, {"2": own})
    assert problem.severity is Severity.PROBLEM
    assert problem.cause == "master m2 runs, but does not follow the leader"


def test_a_master_that_runs_behind_a_broken_link_is_not_to_be_started() -> None:
    members, own = three(), three()
    members[2].active, members[2].unreached, own[0].unreached = False, True, True
    views = {"0": members, "2": own}
    (problem,) = master_problems(members, views)
    assert problem.cause == "master m2 runs, but does not follow the leader"
    assert [each.cause for each in link_problems(views)] == [
        "master m0 does not reach master m2 at h2:7071",
        "master m2 does not reach master m0 at h0:7071",
    ]
    assert not list(link_problems({"0": members}))


def test_nodes_that_do_not_reach_a_master_which_runs() -> None:
    members = three()
    members[2].active = False
    detours = [
        api.Detour(node="b", unreached=["h0:7070", "h2:7070"], relay="m1"),
        api.Detour(node="a", unreached=["h0:7070"], relay="m1"),
        api.Detour(node="c", unreached=["h1:7070"]),
    ]
    assert [each.cause for each in detour_problems(detours, members)] == [
        "nodes a, b do not reach master m0 at h0:7070, which leads; relayed by m1",
        "node c does not reach master m1 at h1:7070",
    ]


def test_a_leader_that_only_the_doctor_misses_is_not_to_be_started() -> None:
    members = three()
    members[0].active = False
    (problem,) = master_problems(members, {})
    assert problem.cause == "master m0 leads, but this machine does not reach it at h0:7070"

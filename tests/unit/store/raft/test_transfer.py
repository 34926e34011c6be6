"""Leadership transfer: thesis §3.10."""

import pytest

from orchestra.store.raft.errors import NotCaughtUp, NotLeader, TooManyPending
from orchestra.store.raft.model import AppendResponse, RaftRole, TimeoutNow
from tests.unit.store.raft.group import three
from tests.unit.store.raft.single import core, elected, sent, to


def test_the_chosen_member_leads_at_once__thesis_3_10() -> None:
    group = three()
    group[1].transfer_leadership(3)
    group.settle()
    assert group.leaders() == [3]
    assert group[1].role is RaftRole.FOLLOWER


def test_without_a_choice_the_newest_log_wins__thesis_3_10() -> None:
    member = elected(core())
    to(member, AppendResponse(2, 1, 1, 1), AppendResponse(3, 1, 1, 1))
    index = member.propose([b"a"])
    to(member, AppendResponse(3, 1, 1, index))
    member.transfer_leadership()
    assert [message.to for message in sent(member) if isinstance(message, TimeoutNow)] == [3]


def test_a_transfer_waits_for_the_log_and_refuses_proposals__thesis_3_10() -> None:
    member = elected(core())
    to(member, AppendResponse(2, 1, 1, 1))
    index = member.propose([b"a"])
    member.transfer_leadership(2)
    assert not any(isinstance(message, TimeoutNow) for message in sent(member))
    with pytest.raises(TooManyPending):
        member.propose([b"b"])
    assert any(isinstance(m, TimeoutNow) for m in to(member, AppendResponse(2, 1, 1, index)))


def test_a_transfer_that_times_out_leaves_the_leader__thesis_3_10() -> None:
    group = three()
    group.cut.add((1, 2))
    group[1].transfer_leadership(2)
    group.settle()
    group.tick(12)
    group[1].propose([b"a"])
    group.heal()
    group.tick(4)
    assert group.leaders() == [1]


def test_a_member_that_restarted_while_nothing_is_written_can_take_over() -> None:
    group = three()
    group.nodes[2].crash()
    group[1].report_unreachable(2)
    group.nodes[2].start()
    group.tick(4)
    group[1].transfer_leadership(2)
    group.settle()
    assert group.leaders() == [2]


@pytest.mark.parametrize("to_", [2, 9])
def test_a_transfer_needs_a_voter_with_the_log(to_: int) -> None:
    group = three()
    group.nodes[2].crash()
    group.tick(25)
    with pytest.raises(NotCaughtUp, match=f"{to_:016x} does not follow the log"):
        group[1].transfer_leadership(to_)
    with pytest.raises(NotLeader):
        group[3].transfer_leadership(1)


def test_a_transfer_to_the_leader_does_nothing() -> None:
    group = three()
    group[1].transfer_leadership(1)
    group[1].propose([b"a"])
    group.settle()
    assert group.leaders() == [1]


@pytest.mark.parametrize(("cold", "successor"), [((2,), 3), ((3,), 2), ((2, 3), 2)])
def test_a_cold_member_takes_over_only_if_all_are(cold, successor) -> None:
    group = three()
    for number in cold:
        group[number].set_cold(True)
    group.tick(2)
    group[1].transfer_leadership()
    group.settle()
    assert group.leaders() == [successor]


@pytest.mark.parametrize("link_breaks", [False, True])
@pytest.mark.parametrize("cold", [(2,), (3,), (2, 3)])
def test_a_cold_member_stands_after_the_others(cold, link_breaks) -> None:
    group = three()
    for number in cold:
        group[number].set_cold(True)
    group.separate(1)
    for number in (2, 3) if link_breaks else ():
        group[number].report_disconnected(1)
    group.tick(10 if link_breaks else 60)
    (leader,) = set(group.leaders()) - {1}
    assert leader not in cold or len(cold) == 2

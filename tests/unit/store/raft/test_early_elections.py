"""Early elections after a broken link: paper §5.2, thesis §6.4.1, §9.6."""

import itertools

import pytest

from orchestra.store.raft.model import Heartbeat, RaftRole, VoteRequest, VoteResponse
from tests.unit.store.raft.group import three
from tests.unit.store.raft.single import core, elected, entries, sent, to


class TestSuspicion:
    """The loss of the leader's link starts an election soon."""

    def test_a_broken_link_from_the_leader_has_the_others_elect_a_new_one_soon(self) -> None:
        group = three()
        group.nodes[1].crash()
        for number in (2, 3):
            group[number].report_disconnected(1)
        group.tick(6)
        assert len(group.leaders()) == 1

    def test_a_single_suspecting_member_does_not_depose_the_leader(self) -> None:
        group = three()
        group[3].report_disconnected(1)
        group.cut.add((1, 3))
        group.tick(8)
        group.heal()
        group.tick(5)
        assert group.leaders() == [1]
        assert group[1].term == 1

    def test_a_message_of_the_leader_ends_the_suspicion(self) -> None:
        member = core(term=1)
        to(member, Heartbeat(2, 1, 1, 0))
        member.report_disconnected(2)
        for _ in range(30):
            to(member, Heartbeat(2, 1, 1, 0))
            member.tick()
        assert member.role is RaftRole.FOLLOWER

    def test_broken_links_between_followers_are_ignored(self) -> None:
        member = core(term=1)
        to(member, Heartbeat(2, 1, 1, 0))
        member.report_disconnected(3)
        for _ in range(9):
            member.tick()
        assert member.role is RaftRole.FOLLOWER

    def test_no_early_election_with_lease_reads__thesis_6_4_1(self) -> None:
        member = core(term=1, lease_reads=True)
        to(member, Heartbeat(2, 1, 1, 0))
        member.report_disconnected(2)
        for _ in range(9):
            member.tick()
            assert to(member, VoteRequest(3, 1, 2, 5, 5)) == []
        again = core(term=1, lease_reads=True)
        assert to(again, VoteRequest(3, 1, 2, 5, 5)) == []


class TestEarlyElections:
    """After the loss of a leader, failed elections are repeated before the normal timeout."""

    @pytest.mark.parametrize("seed", range(20))
    def test_elections_start_in_the_order_of_ids(self, seed: int) -> None:
        ticks = {}
        for node in (2, 3):
            member = core(term=1, node=node, seed=seed)
            to(member, Heartbeat(1, node, 1, 0))
            member.report_disconnected(1)
            ticks[node] = 0
            while member.role is RaftRole.FOLLOWER:
                member.tick()
                ticks[node] += 1
        assert ticks[2] in (1, 2)
        assert ticks[3] in (3, 4)

    @pytest.mark.parametrize(
        ("own", "other", "yields"),
        [((1, 1), (3, 1, 1), False), ((3, 1), (2, 1, 1), True), ((2, 1), (3, 1, 2), True)],
        ids=["the lower number goes on", "the higher number yields", "the older log yields"],
    )
    def test_of_two_pre_candidates_one_yields__thesis_9_6(
        self, own: tuple[int, int], other: tuple[int, int, int], yields: bool
    ) -> None:
        node, length = own
        frm, term, index = other
        member = core(entries(*[1] * length), term=1, node=node)
        member.campaign()
        sent(member)
        answers = to(member, VoteRequest(frm, node, 2, index, term, pre=True))
        assert answers == [VoteResponse(node, frm, 2, True, pre=True)]
        assert member.role is (RaftRole.FOLLOWER if yields else RaftRole.PRE_CANDIDATE)

    def test_a_granted_pre_vote_delays_the_own_election_for_a_while(self) -> None:
        member = core(entries(1), term=1, node=3)
        to(member, Heartbeat(1, 3, 1, 0))
        member.report_disconnected(1)
        ticks = 0
        while member.role is RaftRole.FOLLOWER:
            to(member, VoteRequest(2, 3, 2, 1, 1, pre=True))
            member.tick()
            ticks += 1
        assert 10 <= ticks <= 20

    def test_a_split_vote_is_repeated_soon__paper_5_2(self) -> None:
        group = three()
        group.nodes[1].crash()
        for number in (2, 3):
            group[number].report_disconnected(1)
        group.cut |= {(2, 3), (3, 2)}
        group.tick(6)
        assert not group.leaders()[1:]
        group.heal()
        group.tick(8)
        assert len([leader for leader in group.leaders() if leader != 1]) == 1

    def test_an_election_is_repeated_soon_if_others_still_have_a_leader(self) -> None:
        group = three()
        group.nodes[1].crash()
        group[2].report_disconnected(1)
        group.tick(2)
        assert group.leaders() == []
        group[3].report_disconnected(1)
        group.tick(6)
        assert len(group.leaders()) == 1

    def test_fast_elections_end(self) -> None:
        member = core(entries(1), term=1, node=2, members=5)
        to(member, Heartbeat(1, 2, 1, 0))
        member.report_disconnected(1)
        stood = []
        for tick in range(400):
            member.tick()
            if sent(member):
                stood.append(tick)
        waits = [after - before for before, after in itertools.pairwise(stood)]
        assert all(wait < 13 for wait in waits[:5])
        assert all(10 <= wait < 20 for wait in waits[6:])

    def test_the_loss_of_the_chosen_candidate_starts_an_election(self) -> None:
        member = core(entries(1), term=1, node=3)
        to(member, VoteRequest(2, 3, 2, 1, 1))
        member.report_disconnected(2)
        for _ in range(4):
            member.tick()
        assert member.role is RaftRole.PRE_CANDIDATE


def test_a_leader_sends_a_heartbeat_when_a_link_reopens() -> None:
    member = elected(core(members=3))
    member.report_reachable(2)
    (beat,) = sent(member)
    assert isinstance(beat, Heartbeat)
    assert beat.to == 2
    member.report_reachable(9)
    assert sent(member) == []


class TestExcuses:
    """A member whose loop is late says so, which restarts timers and does nothing else."""

    @pytest.mark.parametrize(("node", "term", "stays"), [(2, 1, True), (3, 1, False), (2, 0, False)])
    def test_only_the_leader_of_the_term_delays_an_election(self, node: int, term: int, stays: bool) -> None:
        member = core(term=1)
        to(member, Heartbeat(2, 1, 1, 0))
        for _ in range(30):
            member.report_busy(node, term)
            member.tick()
        assert (member.role is RaftRole.FOLLOWER) == stays

    def test_an_excuse_does_not_end_a_suspicion(self) -> None:
        member = core(term=1)
        to(member, Heartbeat(2, 1, 1, 0))
        member.report_disconnected(2)
        for _ in range(9):
            member.report_busy(2, 1)
            member.tick()
        assert member.role is RaftRole.PRE_CANDIDATE

    def test_a_leader_keeps_its_term_with_a_busy_follower_but_confirms_no_read(self) -> None:
        leader = three()[1]
        leader.read_index(7)
        for _ in range(40):
            leader.report_busy(2, leader.term)
            leader.tick()
            if (ready := leader.ready()) is not None:
                assert not ready.reads
                leader.advance(ready)
        assert leader.role is RaftRole.LEADER

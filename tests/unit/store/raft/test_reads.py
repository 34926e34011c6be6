"""Reads: thesis §6.4, §6.4.1."""

from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.model import (
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    RaftRole,
    ReadRequest,
    ReadResponse,
    ReadState,
)
from tests.unit.store.raft.group import three
from tests.unit.store.raft.single import append, core, drain, elected, sent, to


def answers(member: RaftCore) -> list[ReadState]:
    return [read for ready in drain(member) for read in ready.reads]


def test_reads_wait_for_a_committed_entry_of_the_term__thesis_6_4() -> None:
    member = elected(core())
    member.read_index(1)
    to(member, HeartbeatResponse(2, 1, 1, 0))
    assert answers(member) == []
    beats = to(member, AppendResponse(2, 1, 1, 1))
    assert [m.round for m in beats if isinstance(m, Heartbeat)] == [1, 1]
    member.step(HeartbeatResponse(2, 1, 1, 1))
    assert answers(member) == [ReadState(1, 1)]


def leading(**settings: object) -> RaftCore:
    member = elected(core(**settings))
    to(member, AppendResponse(2, 1, 1, 1), HeartbeatResponse(2, 1, 1, 0), HeartbeatResponse(3, 1, 1, 0))
    assert member.commit == 1
    return member


def test_a_later_round_of_heartbeats_confirms_a_read__thesis_6_4() -> None:
    member = leading()
    member.read_index(1)
    sent(member)
    # An answer to what was sent before says nothing.
    member.step(HeartbeatResponse(2, 1, 1, 0))
    assert answers(member) == []
    member.step(HeartbeatResponse(3, 1, 1, 1))
    assert answers(member) == [ReadState(1, 1)]


def test_later_reads_share_the_next_round__thesis_6_4() -> None:
    group = three()
    group[1].read_index(1)
    group.work(1)
    for number in range(2, 100):
        group[1].read_index(number)
    beats = len(group.network)
    group.work(1)
    assert len(group.network) == beats
    group.settle()
    assert [read.id for read in group.nodes[1].reads] == list(range(1, 100))


def test_any_member_reads_at_the_leaders_commit_index__thesis_6_4() -> None:
    group = three()
    index = group[1].propose([b"a"])
    group.settle()
    group[2].read_index(7)
    group[2].read_index(8)
    group.settle()
    assert group.nodes[2].reads == [ReadState(7, index), ReadState(8, index)]


def test_the_next_heartbeat_replaces_a_lost_round() -> None:
    group = three()
    group[1].read_index(1)
    group.work(1)
    group.network.clear()
    group.tick(2)
    assert [read.id for read in group.nodes[1].reads] == [1]


def test_a_deposed_leader_answers_no_read() -> None:
    member = leading()
    member.read_index(1)
    messages = to(member, ReadRequest(3, 1, 1, 5))
    assert all(isinstance(message, Heartbeat) for message in messages)
    member.step(append(2, (0, 0), frm=2))
    ready = drain(member)[0]
    assert ready.reads == [ReadState(1, None)]
    assert ReadResponse(1, 3, 2, 5, 0) in ready.send_after_sync


def test_without_a_leader_the_answer_is_none() -> None:
    member = core()
    member.read_index(1)
    assert answers(member) == [ReadState(1, None)]


def test_a_change_of_leader_answers_none() -> None:
    member = core(term=1)
    to(member, Heartbeat(2, 1, 1, 0))
    member.read_index(1)
    assert isinstance(sent(member)[0], ReadRequest)
    member.step(Heartbeat(3, 1, 2, 0))
    assert answers(member) == [ReadState(1, None)]


def test_a_forwarded_read_times_out() -> None:
    member = core(term=1)
    to(member, Heartbeat(2, 1, 1, 0))
    member.read_index(1)
    sent(member)
    for _ in range(99):
        to(member, Heartbeat(2, 1, 1, 0))
        member.tick()
    assert answers(member) == []
    member.tick()
    assert answers(member) == [ReadState(1, None)]


def test_an_answer_that_takes_longer_than_an_election_timeout_counts() -> None:
    member = core(term=1)
    to(member, Heartbeat(2, 1, 1, 0))
    member.read_index(1)
    (request,) = sent(member)
    assert isinstance(request, ReadRequest)
    for _ in range(15):
        to(member, Heartbeat(2, 1, 1, 0))
        member.tick()
    member.step(ReadResponse(2, 1, 1, request.id, 3))
    assert answers(member) == [ReadState(1, 3)]


def test_an_answer_to_a_request_before_a_restart_is_ignored() -> None:
    numbers = set()
    for seed in range(20):
        member = core(term=1, seed=seed)
        to(member, Heartbeat(2, 1, 1, 0))
        member.read_index(1)
        (request,) = sent(member)
        assert isinstance(request, ReadRequest)
        numbers.add(request.id)
        member.step(ReadResponse(2, 1, 1, request.id + 1, 3))
        assert answers(member) == []
    assert len(numbers) == 20


def test_a_cluster_of_one_answers_at_once() -> None:
    member = core(members=1)
    member.campaign()
    member.read_index(1)
    assert ReadState(1, 1) in answers(member)


class TestLease:
    """Thesis §6.4.1."""

    def test_a_leader_with_a_lease_reads_at_once(self) -> None:
        group = three(lease_reads=True)
        group.tick(2)
        group[1].read_index(1)
        ready = group[1].ready()
        assert ready is not None
        assert [read.id for read in ready.reads] == [1]

    def test_a_lease_ends_before_another_member_can_be_elected(self) -> None:
        group = three(lease_reads=True)
        group.tick(2)
        group.separate(1)
        group.tick(9, 1)
        group[1].read_index(1)
        group.settle()
        assert group.nodes[1].reads == []

    def test_a_transfer_ends_the_lease(self) -> None:
        group = three(lease_reads=True)
        group.tick(2)
        group[1].transfer_leadership(2)
        group[1].read_index(1)
        group.work(1)
        assert group.nodes[1].reads == []
        group.settle()
        assert group[2].role is RaftRole.LEADER
        assert group.nodes[1].reads == [ReadState(1, None)]


def test_reads_that_wait_are_bounded() -> None:
    member = elected(core(reads_waiting_max=2))
    for number in range(4):
        member.read_index(number)
    assert answers(member) == [ReadState(2, None), ReadState(3, None)]

"""Leadership moves to the member with the lowest latency, and rarely."""

from orchestra.store.replication.network.messages import LatencyEcho, LatencyProbe
from orchestra.store.replication.raft_loop.leader_transfer import (
    COOLDOWN_SECONDS,
    HIGH_LATENCY_SECONDS,
    SAMPLES,
    LeaderPlacement,
)

VOTERS = frozenset({1, 2, 3})


class Members:
    """Three members on one clock. ways: the round trip of each pair."""

    def __init__(self, ways: dict[frozenset[int], float]) -> None:
        self.now = 100.0
        self.ways = ways
        self.members = {member: LeaderPlacement(member) for member in VOTERS}
        self.leader = 1
        self.moves: list[tuple[float, int]] = []
        self.sent = 0

    def run(self, seconds: float) -> None:
        """Lets time pass, and transfers leadership as the leader decides."""
        until = self.now + seconds
        while self.now < until:
            self.now += 0.05
            for member, placement in self.members.items():
                for probe in placement.due_probes(self.now, VOTERS, leads=member == self.leader):
                    self._carry(placement, probe)
            placement = self.members[self.leader]
            successor = placement.successor(self.now, VOTERS)
            if successor:
                placement.record_transfer(self.now)
                self.moves.append((self.now, successor))
                self.leader = successor

    def _carry(self, placement: LeaderPlacement, probe: LatencyProbe) -> None:
        self.sent += 1
        way = self.ways[frozenset({probe.frm, probe.to})]
        echo = self.members[probe.to].handle_probe(probe, self.now + way / 2, VOTERS)
        placement.handle_echo(echo, self.now + way)


def between(one: float, two: float, three: float) -> dict[frozenset[int], float]:
    """The round trips between 1 and 2, 1 and 3, 2 and 3."""
    return {frozenset({1, 2}): one, frozenset({1, 3}): two, frozenset({2, 3}): three}


def test_leadership_moves_once_to_the_member_with_low_latency() -> None:
    members = Members(between(0.2, 0.2, 0.001))
    members.run(3600)
    assert [successor for _, successor in members.moves] == [2]
    assert members.moves[0][0] >= 100.0 + COOLDOWN_SECONDS


def test_leadership_stays_if_no_latency_is_much_lower() -> None:
    members = Members(between(0.2, 0.2, 0.12))
    members.run(3600)
    assert members.moves == []


def test_one_near_peer_is_a_majority_of_three() -> None:
    members = Members(between(0.001, 0.3, 0.3))
    members.run(60)
    assert members.moves == []
    assert members.members[1].quorum_latency(VOTERS) < HIGH_LATENCY_SECONDS


def test_leadership_moves_more_and_more_rarely_in_a_changing_network() -> None:
    members = Members(between(0.2, 0.2, 0.001))
    for _ in range(400):
        members.run(30)
        # The leader has the high latency now.
        others = VOTERS - {members.leader}
        members.ways = {pair: 0.001 if pair == others else 0.2 for pair in members.ways}
    assert 3 <= len(members.moves) < 30


def test_followers_measure_only_if_the_leaders_latency_is_high() -> None:
    members = Members(between(0.001, 0.001, 0.001))
    members.run(60)
    # The leader probes each peer once a second.
    assert members.sent <= 2 * 61


def test_a_single_slow_echo_is_ignored() -> None:
    placement = LeaderPlacement(1)
    for turn in range(SAMPLES):
        now = 10.0 + turn
        for peer in (2, 3):
            took = 0.001 if turn == 2 else 0.4
            placement.handle_echo(LatencyEcho(peer, 1, round(now * 1_000_000), 0), now + took)
    assert placement.quorum_latency(VOTERS) < 0.01


def test_latency_is_unknown_before_enough_samples() -> None:
    placement = LeaderPlacement(1)
    assert placement.quorum_latency(VOTERS) == 0.0
    assert placement.quorum_latency({1}) == 0.0
    assert placement.successor(1000.0, VOTERS) == 0


def test_a_leader_whose_own_work_delays_the_echoes_stays() -> None:
    members = Members(between(0.2, 0.2, 0.001))
    for _ in range(600):
        members.members[1].record_tick(members.now, late_seconds=0.02)
        members.run(0.1)
    assert not members.moves
    members.run(2 * COOLDOWN_SECONDS)
    assert len(members.moves) == 1

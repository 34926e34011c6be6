"""Elections of several agents on a link, on virtual time."""

import itertools
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra_agent.features.load_balancers.advertisements import decode_advertisement, encode_advertisement
from orchestra_agent.features.load_balancers.blocks import addresses_in, blocks_of, contains
from orchestra_agent.features.load_balancers.election import (
    CLAIMS_MAX,
    DEAD_MS,
    INTERVAL_MS,
    SKEW_MS,
    Advertisement,
    Election,
)

A, B, C = bytes([10, 0, 0, 0]), bytes([10, 0, 0, 255]), b"\xfd" + bytes(15)


class Link:
    """A switch with agents, and a client that believes the newest announcement."""

    def __init__(self, *agents: int, addresses=(A,), delay_ms: int = 1) -> None:
        self.now, self.delay_ms = 0, delay_ms
        self.agents: dict[int, Election] = {}
        self.cut: set[int] = set()
        self.deaf: set[int] = set()
        self.mute: set[int] = set()
        # Whether the agents' own frames are all the traffic.
        self.is_quiet = False
        self.frames: list[bytes] = []
        self.client: dict[bytes, int] = {}
        self.lose = itertools.repeat(False)
        self._flying: list[tuple[int, bytes]] = []
        for agent in agents:
            self.start(agent, addresses)
        self.run(5000)

    def start(self, agent: int, addresses=(A,)) -> None:
        self.agents.setdefault(agent, Election(agent)).set_wanted(blocks_of(addresses))

    def holders(self, address: bytes = A) -> list[int]:
        return [agent for agent, election in self.agents.items() if contains(election.held, address)]

    def run(self, ms: int) -> None:
        end = self.now + ms
        while self.now < end:
            waits = [election.wait_ms() for election in self.agents.values()]
            self.jump(min([end - self.now, *waits, *(at - self.now for at, _ in self._flying)]))

    def jump(self, ms: int) -> None:
        self.now += ms
        arrived = [decode_advertisement(frame) for at, frame in self._flying if at <= self.now]
        self._flying = [each for each in self._flying if each[0] > self.now]
        for agent, election in self.agents.items():
            election.elapse(ms)
            if agent not in self.cut | self.deaf:
                if not self.is_quiet:
                    election.record_received_packet()
                for advertisement in arrived:
                    election.handle_advertisement(advertisement)
            if election.wait_ms():
                continue
            output = election.step()
            assert election.wait_ms() > 0
            if agent not in self.cut | self.mute:
                self.client |= dict.fromkeys(addresses_in(output.announce), agent)
                for frame in encode_advertisement(output.advertisement) if output.advertisement else ():
                    self.frames.append(frame)
                    if not next(self.lose):
                        self._flying.append((self.now + self.delay_ms, frame))


@pytest.mark.parametrize("phase_ms", range(0, INTERVAL_MS, 40))
def test_another_agent_announces_within_700_ms_of_a_death(phase_ms):
    link = Link(1, 2, 3)
    link.run(phase_ms)
    del link.agents[link.client[A]]
    link.run(700)
    assert link.holders() == [link.client[A]]


def test_an_agent_that_gives_up_one_address_hands_it_over_at_once_and_keeps_the_other():
    link = Link(1, addresses=(A, B))
    link.start(2, (A, B))
    link.run(1000)
    link.start(1, (B,))
    link.run(SKEW_MS + 1)
    assert link.client == {A: 2, B: 1}


def test_neither_newcomers_nor_two_lost_advertisements_in_three_move_an_address():
    link = Link(5)
    link.lose = itertools.cycle((True, True, False))
    link.start(1)
    link.start(9)
    link.run(10_000)
    assert {decode_advertisement(frame).sender for frame in link.frames} == {5}


def test_a_stall_of_the_whole_machine_moves_nothing():
    link = Link(5, delay_ms=SKEW_MS)
    link.start(1)
    link.run(1000)
    link.jump(60_000)
    link.run(1000)
    assert {decode_advertisement(frame).sender for frame in link.frames} == {5}


@pytest.mark.parametrize("holder", [1, 2])
@pytest.mark.parametrize("cut", [1, 2])
def test_the_agent_that_was_cut_off_yields(holder, cut):
    link = Link(holder)
    link.start(3 - holder)
    link.cut = {cut}
    link.run(2000)
    assert len(link.holders()) == 2
    link.cut = set()
    link.run(INTERVAL_MS + 5)
    assert link.holders() == [link.client[A]] == [3 - cut]


@pytest.mark.parametrize("is_quiet", [False, True])
@pytest.mark.parametrize("phase_ms", range(0, 1400, 70))
def test_a_holder_that_hears_nobody_loses_its_address_before_a_client_repeats_its_syn(phase_ms, is_quiet):
    link = Link(1, 2, 3)
    link.is_quiet = is_quiet
    link.run(2000 + phase_ms)
    link.deaf = {deaf := link.client[A]}
    link.run(900)
    heir = link.client[A]
    assert heir != deaf
    assert wrong_ms(link, heir, 12_000) <= 2
    link.deaf = set()
    link.run(2000)
    assert link.holders() == [link.client[A]] == [heir]


def wrong_ms(link, holder, ms):
    """For how long the client believes in another holder."""
    return sum(link.run(1) or link.client[A] != holder for _ in range(ms))


@pytest.mark.parametrize("fault", ["deaf", "mute"])
def test_a_faulty_candidate_does_not_take_the_clients(fault):
    link = Link(5)
    link.start(1)
    link.run(1000)
    setattr(link, fault, {1})
    assert wrong_ms(link, 5, 5000) <= 5


def test_on_a_quiet_link_the_address_stays_and_one_candidate_calls_for_all():
    link = Link(25)
    link.is_quiet = True
    for agent in range(0, 50, 4):
        link.start(agent)
    link.run(2000)
    link.frames.clear()
    assert wrong_ms(link, 25, 3000) == 0
    assert len(link.frames) <= 3 * (5 + 3) + 1


def test_a_thousand_addresses_take_five_small_frames_a_second():
    link = Link(1, addresses=[(0x0A000000 + number).to_bytes(4) for number in range(1000)])
    link.frames.clear()
    link.run(1000)
    assert [len(frame) for frame in link.frames] == [159] * 5


def test_scattered_addresses_take_several_frames_that_fit_every_link():
    addresses = [bytes([number]) * 16 for number in range(100)]
    link = Link(1, 2, addresses=addresses)
    assert max(map(len, link.frames)) <= 1280
    assert all(len(link.holders(address)) == 1 for address in addresses)


def test_services_spread_over_the_nodes():
    link = Link(1, 2, 3, addresses=())
    for count in range(1, 61):
        for agent in link.agents:
            link.start(agent, [bytes([10, 0, 0, number]) for number in range(count)])
        link.run(100)
    assert min(Counter(link.client.values())[agent] for agent in link.agents) >= 10


def test_what_it_remembers_of_others_is_bounded():
    election, blocks = Election(1), {number.to_bytes(3): 1 for number in range(CLAIMS_MAX + 7)}
    election.handle_advertisement(Advertisement(2, 0, blocks))
    assert len(election.unheld(blocks)) == 7


_FAULTS = st.tuples(
    st.sampled_from(["want", "want", "die", "cut", "heal"]),
    st.integers(1, 4),
    st.sets(st.sampled_from([A, B, C])),
    st.integers(0, 1500),
)


@given(st.lists(_FAULTS, max_size=20), st.integers(1, 40), st.lists(st.booleans(), min_size=1))
def test_after_any_faults_one_candidate_holds_each_address_and_keeps_it(faults, delay_ms, losses):
    wanted = {agent: {A, B, C} for agent in (1, 2, 3)}
    link = Link(*wanted, addresses=(A, B, C), delay_ms=delay_ms)
    link.lose = itertools.cycle(losses)
    for fault, agent, addresses, ms in faults:
        if fault == "want":
            wanted[agent] = addresses
            link.start(agent, addresses)
        elif fault == "die":
            wanted.pop(agent, None)
            link.agents.pop(agent, None)
        else:
            link.cut = link.cut | {agent} if fault == "cut" else link.cut - {agent}
        link.run(ms)
    link.cut, link.lose = set(), itertools.repeat(False)
    link.run(DEAD_MS + 2 * INTERVAL_MS)
    settled = {address: link.holders(address) for address in (A, B, C)}
    link.run(12_000)
    for address, holders in settled.items():
        candidates = {agent for agent in wanted if address in wanted[agent]}
        assert set(holders) <= candidates
        assert holders == link.holders(address) == ([link.client[address]] if candidates else [])

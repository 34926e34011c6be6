"""The checks of paths between nodes, on a made-up network and on virtual time."""

import asyncio
import random
from collections import Counter
from ipaddress import ip_address, ip_network

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.linux.ip import checksum
from orchestra.objects.pods.path_faults import PathFault, PathFaultType
from orchestra_agent.network.addressing.layout import gateway_of
from orchestra_agent.network.routing.paths import probes
from orchestra_agent.network.routing.paths.checks import PathChecks
from orchestra_agent.network.routing.paths.probes import PathProbe, ProbeKind
from orchestra_agent.network.routing.peers import PeerPath, RouteOverride

ROUTES, TUNNEL, MACHINES = "routes", "tunnel", "machines"


def path_to(number):
    own = ip_network((0x0A000000 + (number << 8), 24))
    return PeerPath(
        f"n{number}", ip_address(0xAC100000 + number), own, own, can_route_directly=True, mtu=1500
    )


class Node:
    """The checks of one node, and its end of the wire."""

    def __init__(self, network, number):
        self.network, self.path = network, path_to(number)
        self.checks = PathChecks(
            lambda name: name not in network.asleep, self._changed, random.Random(number)
        )
        self.checks.prober.transport = self
        # Each different list of faults, as the condition would have shown them.
        self.said = [[]]

    def _changed(self):
        if (faults := sorted(self.checks.faults(), key=str)) != self.said[-1]:
            self.said.append(faults)

    def send(self, path, probe, size=0, *, in_reply_to=None):
        self.network.sent[self.path.node] += 1
        self.network.carry(self.path, path, probe, probe.kind if in_reply_to is None else in_reply_to, size)


class Network:
    """`drops` decides by the sender's and the receiver's names, the way and the size. Others have no agent."""

    def __init__(self, agents, others):
        self.paths = [path_to(number) for number in range(1, agents + others + 1)]
        self.nodes = {f"n{number}": Node(self, number) for number in range(1, agents + 1)}
        self.drops = lambda *_: False
        self.asleep, self.sent, self.delay_s, self.ignores_pings = set(), Counter(), 0.001, False

    def carry(self, source, to, probe, kind, size, *, is_echo=False):
        sender = self.nodes.get(source.node)
        way = (
            TUNNEL
            if sender and sender.checks.overrides.get(to.pod_cidr, RouteOverride()).use_tunnel
            else ROUTES
        )
        way = {
            ProbeKind.NODE_ADDRESS_PING: MACHINES,
            ProbeKind.TUNNEL_PING: TUNNEL,
            ProbeKind.USE_TUNNEL: TUNNEL,
        }.get(kind, way)
        if not self.drops(source.node, to.node, way, size):
            arguments = (source, to, probe, kind, size, is_echo)
            asyncio.get_running_loop().call_later(self.delay_s, self._arrive, *arguments)

    def _arrive(self, source, to, probe, kind, size, is_echo):
        sender = (
            source.address if kind is ProbeKind.NODE_ADDRESS_PING else gateway_of(source.pod_cidr)
        ).packed
        receiver = self.nodes.get(to.node)
        if is_echo or probe.kind is ProbeKind.AGENT_REPLY:
            receiver.checks.prober.on_reply(sender, probe)
            return
        if not self.ignores_pings:
            # The kernel answers by its routes, whichever way the probe has come.
            self.carry(
                to,
                source,
                probe,
                kind if kind is ProbeKind.NODE_ADDRESS_PING else ProbeKind.KERNEL_PING,
                size,
                is_echo=True,
            )
        if receiver is not None and kind is not ProbeKind.KERNEL_PING:
            receiver.checks.prober.on_probe(sender, probe)

    def each(self, look):
        return [look(node.checks) for node in self.nodes.values()]

    def tunnels(self):
        return self.each(lambda checks: sum(way.use_tunnel for way in checks.overrides.values()))

    def has_said_nothing(self):
        return all(node.said == [[]] for node in self.nodes.values())


@pytest.fixture
async def start():
    tasks = []

    def begin(agents, others=0):
        network = Network(agents, others)
        for node in network.nodes.values():
            node.checks.set_paths({each.pod_cidr: each for each in network.paths if each != node.path})
            tasks.append(asyncio.create_task(node.checks.run()))
        return network

    yield begin
    for task in tasks:
        task.cancel()
    ends = await asyncio.gather(*tasks, return_exceptions=True)
    assert all(isinstance(each, asyncio.CancelledError) for each in ends), ends


def cloud(source, to, way, size):
    return way == ROUTES


async def test_a_healthy_node_sends_a_few_probes_a_second_however_many_nodes_there_are(start):
    network = start(1, others=2000)
    await asyncio.sleep(10)
    assert network.sent["n1"] <= 10 * 25
    await asyncio.sleep(110)
    network.sent.clear()
    await asyncio.sleep(100)
    assert 390 <= network.sent["n1"] <= 400
    assert network.has_said_nothing()


@pytest.mark.parametrize("only_from", [None, "n1"])
async def test_both_ends_take_the_tunnel_where_pods_addresses_are_dropped(start, only_from):
    network = start(2)
    await asyncio.sleep(20)
    network.drops = lambda source, to, way, size: way == ROUTES and only_from in (None, source)
    await asyncio.sleep(6)
    assert network.tunnels() == [1, 1]
    await asyncio.sleep(60)
    assert network.tunnels() == [1, 1]
    assert network.each(PathChecks.unresponsive_nodes) == [set(), set()]
    assert network.has_said_nothing()


async def test_the_tunnel_is_found_without_masters(start):
    network = start(4)
    network.drops, network.asleep = cloud, set(network.nodes)
    await asyncio.sleep(35)
    assert network.tunnels() == [3] * 4


async def test_a_large_cloud_is_not_tried_pair_by_pair(start):
    network = start(30)
    network.drops = cloud
    await asyncio.sleep(7)
    assert network.tunnels() == [29] * 30


async def test_one_filtered_node_does_not_take_the_others_into_the_tunnel(start):
    network = start(6)
    network.drops = lambda source, to, way, size: way == ROUTES and "n1" in (source, to)
    await asyncio.sleep(30)
    assert network.tunnels() == [5, 1, 1, 1, 1, 1]


async def test_a_blocked_tunnel_is_named_and_left_for_routes_that_work_again(start):
    network = start(2)
    network.drops = cloud
    await asyncio.sleep(20)
    network.drops = lambda source, to, way, size: way != MACHINES
    await asyncio.sleep(30)
    assert network.nodes["n1"].said == [[], [PathFault(PathFaultType.PodAddressesDropped, "n2")]]
    network.drops = lambda source, to, way, size: way == TUNNEL
    await asyncio.sleep(10)
    assert (network.tunnels(), network.each(PathChecks.faults)) == ([0, 0], [[], []])


@pytest.mark.parametrize("mtu", [576, 1280, 1399, 1499])
async def test_a_smaller_mtu_is_found_to_the_byte_and_given_up_when_the_network_grows(start, mtu):
    network = start(2)
    network.drops = lambda source, to, way, size: size > mtu
    await asyncio.sleep(15)
    assert network.each(lambda checks: list(checks.overrides.values())) == [[RouteOverride(mtu=mtu)]] * 2
    network.drops = lambda *_: False
    await asyncio.sleep(5)
    assert network.each(lambda checks: checks.overrides) == [{}, {}]
    assert network.has_said_nothing()


async def test_a_network_that_carries_only_tiny_packets_is_named(start):
    network = start(2)
    network.drops = lambda source, to, way, size: size > 500
    await asyncio.sleep(60)
    assert network.nodes["n1"].said == [[], [PathFault(PathFaultType.LargePacketsLost, "n2")]]


async def test_a_path_that_is_broken_one_way_is_named_once_by_its_two_ends(start):
    network = start(3)
    await asyncio.sleep(5)
    network.drops = lambda source, to, way, size: (source, to) == ("n1", "n2")
    await asyncio.sleep(3)
    assert network.each(PathChecks.unresponsive_nodes) == [{"n2"}, {"n1"}, set()]
    await asyncio.sleep(9)
    faults = [
        [PathFault(PathFaultType.PacketsDoNotArrive, "n2")],
        [PathFault(PathFaultType.NoAnswer, "n1")],
        [],
    ]
    assert network.each(PathChecks.faults) == faults
    await asyncio.sleep(60)
    network.drops = lambda *_: False
    await asyncio.sleep(6)
    assert [len(node.said) for node in network.nodes.values()] == [3, 3, 1]
    assert (network.tunnels(), network.each(PathChecks.unresponsive_nodes)) == ([0] * 3, [set()] * 3)


@pytest.mark.parametrize("seed", range(5))
async def test_loss_is_named_once_and_changes_no_way(start, seed):
    network, chance = start(3), random.Random(seed)
    network.drops = lambda source, to, way, size: "n3" in (source, to) and chance.random() < 0.2
    await asyncio.sleep(120)
    ((fault,),) = network.nodes["n1"].said[1:]
    assert fault[:2] == (PathFaultType.PacketLoss, "n3")
    assert 10 <= fault.percent <= 50
    network.drops = lambda *_: False
    await asyncio.sleep(15)
    assert network.each(PathChecks.faults) == [[], [], []]
    assert network.each(lambda checks: checks.overrides) == [{}, {}, {}]


@pytest.mark.parametrize("seconds", [0.5, 1, 2, 3, 4, 5, 6])
async def test_a_short_outage_is_no_fault_and_no_reason_for_the_tunnel(start, seconds):
    network = start(2)
    for _ in range(5):
        await asyncio.sleep(7.3)
        network.drops = lambda *_: True
        await asyncio.sleep(seconds)
        network.drops = lambda *_: False
    await asyncio.sleep(5)
    assert network.has_said_nothing()
    assert network.each(lambda checks: checks.overrides) == [{}, {}]


@pytest.mark.parametrize("count", [1, 100])
async def test_nodes_that_are_off_are_no_fault_and_cost_little(start, count):
    network = start(1, others=count)
    await asyncio.sleep(5)
    network.drops = lambda *_: True
    await asyncio.sleep(6)
    network.asleep.update(each.node for each in network.paths)
    await asyncio.sleep(30)
    network.sent.clear()
    await asyncio.sleep(300)
    assert network.sent["n1"] < 300 * min(3 * count, 9)
    assert network.has_said_nothing()


@pytest.mark.parametrize("still_sends", [True, False])
async def test_a_deaf_node_is_told_from_one_that_is_off(start, still_sends):
    network = start(2)
    await asyncio.sleep(5)
    network.drops = lambda source, to, way, size: to == "n2" or not still_sends
    await asyncio.sleep(4)
    network.asleep.add("n2")
    await asyncio.sleep(15)
    witness = network.nodes["n1"]
    assert (witness.said, witness.checks.send_only_nodes()) == ([[]], ["n2"] * still_sends)
    network.drops = lambda *_: True
    await asyncio.sleep(700)
    assert witness.checks.send_only_nodes() == []


@pytest.mark.parametrize("oddity", [{"delay_s": 0.4}, {"ignores_pings": True}])
async def test_a_far_node_and_one_that_ignores_pings_are_well(start, oddity):
    network = start(2)
    vars(network).update(oddity)
    await asyncio.sleep(20)
    network.sent.clear()
    await asyncio.sleep(60)
    assert network.sent["n1"] <= 2 * 61
    assert network.has_said_nothing()
    assert network.each(PathChecks.unresponsive_nodes) == [set(), set()]


async def test_an_alarm_finds_a_silent_node_within_a_third_of_a_second(start):
    network = start(1, others=30)
    await asyncio.sleep(10.5)
    network.drops = lambda source, to, way, size: to == "n9"
    network.nodes["n1"].checks.probe_now()
    await asyncio.sleep(0.3)
    assert network.each(PathChecks.unresponsive_nodes) == [{"n9"}]


@given(st.sampled_from([4, 6]), st.sampled_from(ProbeKind), st.integers(0, 2**32 - 1), st.integers(0, 1500))
def test_a_probe_is_read_as_it_was_written(version, kind, token, size):
    message = probes.encode(version, PathProbe(kind, token), size)
    assert probes.decode(message) == (kind, token)
    assert len(message) == max(size - probes.IP_HEADER_BYTES[version], 18)
    assert version == 6 or checksum(message) == 0


@given(st.sampled_from([4, 6]), st.binary(max_size=60), st.binary(max_size=8))
def test_no_packet_makes_the_reader_fail(version, head, tail):
    for packet in (head, head + b"OPC1" + tail, head[:8] + b"OPC1" + tail):
        for message in (packet, probes.split_ip_packet(version, packet)[2]):
            assert probes.decode(message) is None or message[8:12] == b"OPC1"


async def test_the_probes_of_an_earlier_run_are_forgotten(start):
    prober = start(1, others=1).nodes["n1"].checks.prober
    earlier = prober.send(path_to(2), ProbeKind.AGENT_PING)
    await asyncio.sleep(1)
    assert earlier.token not in prober._pending


@pytest.mark.parametrize("is_encrypted", [False, True])
async def test_only_an_agent_without_a_session_answers_as_a_witness(start, is_encrypted):
    # n3 has no agent, but its kernel answers pings.
    network = start(2, others=1)
    for node in network.nodes.values():
        others = [each._replace(is_encrypted=is_encrypted) for each in network.paths if each != node.path]
        node.checks.set_paths({each.pod_cidr: each for each in others})
    await asyncio.sleep(1)
    ask = network.nodes["n1"].checks.prober.ask
    assert await ask(["n2", "n3", "unknown"], ProbeKind.AGENT_PING) == {"n2", "n3"}
    assert await ask(["n2", "n3"], ProbeKind.WITNESS_PING) == set()
    network.nodes["n2"].checks.prober.is_witness = lambda: True
    assert await ask(["n2", "n3"], ProbeKind.WITNESS_PING) == {"n2"}


async def test_a_node_without_a_master_notices_all_nodes_of_a_cut_off_site_at_once(start):
    network = start(1, others=3)
    checks = network.nodes["n1"].checks
    encrypted = [each._replace(can_route_directly=False, is_encrypted=True) for each in network.paths[1:]]
    checks.set_paths({each.pod_cidr: each for each in encrypted})
    await asyncio.sleep(5)
    network.asleep = {"n2", "n3", "n4"}
    network.drops = lambda *_: True
    await asyncio.sleep(4)
    assert checks.unresponsive_nodes() == network.asleep

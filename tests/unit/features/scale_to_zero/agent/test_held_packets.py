"""The limits on the packets that a node holds."""

from ipaddress import ip_address

from orchestra.objects.workloads.scale_to_zero import HOLD_SECONDS
from orchestra_agent.features.scale_to_zero import held_packets
from orchestra_agent.features.scale_to_zero.held_packets import HeldPackets, Packet
from orchestra_agent.network.services.frontends import NatFrontend

WEB = ("default", "web")
TCP, UDP = (NatFrontend(ip_address("10.96.0.9"), protocol, 80) for protocol in (6, 17))


def packet(number: int, frontend: NatFrontend = UDP, size: int = 60) -> Packet:
    return Packet(number, frontend, ip_address("10.244.1.3"), 40000, size, True)


def admitted(room: HeldPackets, name: str, size: int) -> int:
    return sum(not room.add(("default", name), packet(number, size=size), 0) for number in range(1100))


def test_one_service_leaves_room_for_others_until_the_node_is_full() -> None:
    room = HeldPackets()
    assert [admitted(room, name, 60) for name in "abcde"] == [held_packets.SERVICE_PACKETS_MAX] * 4 + [0]
    assert ("default", "e") not in room.services()
    room.take(("default", "a"), {UDP})
    assert admitted(room, "e", 60) == held_packets.SERVICE_PACKETS_MAX


def test_large_datagrams_are_limited_by_their_bytes() -> None:
    room = HeldPackets()
    assert [admitted(room, name, 1 << 15) for name in "abcde"] == [32, 32, 32, 32, 0]
    room.expire(HOLD_SECONDS)
    assert admitted(room, "e", 1 << 15) == 32


def test_a_repeated_syn_takes_the_place_and_the_deadline_of_the_first() -> None:
    room = HeldPackets()
    assert room.add(WEB, packet(1, TCP), 0) == []
    assert room.add(WEB, packet(2, TCP), 1) == [packet(1, TCP)]
    assert room.expire(HOLD_SECONDS - 1) == []
    assert room.expire(HOLD_SECONDS) == [packet(2, TCP)]
    assert room.services() == []


def test_only_the_packets_to_ready_frontends_leave_and_in_their_order() -> None:
    room, packets = HeldPackets(), [packet(1), packet(2, TCP), packet(3)]
    for each in packets:
        room.add(WEB, each, 0)
    assert room.take(WEB, {UDP}) == [packets[0], packets[2]]
    assert room.frontends(WEB) == {TCP}

"""Reservations of host ports, across the agents of a machine."""

import asyncio
import random
import socket

import pytest

from orchestra.hosts.local.addresses import is_free
from orchestra.pb import core
from orchestra_agent.network.pod_network.host_ports import (
    HostPortTaken,
    NoFreePort,
    PortReservations,
    ephemeral_range,
)
from orchestra_agent.pods.sandboxes.ports import (
    mark_ports_terminating,
    reclaim_ports,
    release_ports,
    reserve_ports,
)


@pytest.fixture
def few() -> tuple[int, int]:
    """A small range of free ports."""
    while True:
        first = 10_000 + random.SystemRandom().randrange(9_000)
        if all(map(is_free, range(first, first + 4))):
            return first, first + 3


def test_no_two_agents_get_the_same_port(few: tuple[int, int]) -> None:
    one, other = PortReservations(few), PortReservations(few)
    try:
        got = [one.reserve("127.0.0.1"), other.reserve("127.0.0.1"), one.reserve("127.0.0.1")]
        assert len(set(got)) == 3
        assert all(few[0] <= port <= few[1] for port in got)
        assert not other.try_reserve(got[0])
        one.release(got[0])
        assert other.try_reserve(got[0])
    finally:
        one.close()
        other.close()


def test_a_port_in_use_is_not_reserved(few: tuple[int, int]) -> None:
    taken = []
    for port in range(few[0], few[1]):
        listener = socket.socket()
        listener.bind(("127.0.0.1", port))
        listener.listen()
        taken.append(listener)
    ports = PortReservations(few)
    try:
        assert ports.reserve("127.0.0.1") == few[1]
        with pytest.raises(NoFreePort, match="widen"):
            ports.reserve("127.0.0.1")
    finally:
        ports.close()
        for listener in taken:
            listener.close()


def test_ephemeral_ports_are_never_reserved() -> None:
    low, _ = ephemeral_range()
    ports = PortReservations((low, low + 3))
    with pytest.raises(NoFreePort):
        ports.reserve("127.0.0.1")


async def test_a_pod_gets_all_its_ports_or_none(few: tuple[int, int]) -> None:
    reservations = PortReservations(few)
    container = core.Container(name="main")
    for number in range(few[1] - few[0] + 2):
        container.ports.add(containerPort=1000 + number)
    with pytest.raises(NoFreePort):
        await reserve_ports([container], reservations, "127.0.0.1")
    assert reservations.reserve("127.0.0.1")
    reservations.close()


def asking(port: int, address: str = "", protocol: str = "TCP") -> core.Container:
    container = core.Container(name="main")
    container.ports.add(containerPort=80, hostPort=port, hostIP=address, protocol=protocol)
    return container


@pytest.mark.parametrize(
    ("address", "protocol", "free"),
    [("127.0.0.1", "TCP", False), ("", "TCP", False), ("127.0.0.2", "TCP", True), ("127.0.0.1", "UDP", True)],
)
async def test_host_ports_conflict_as_in_kubernetes(address: str, protocol: str, free: bool) -> None:
    ports = PortReservations()
    first = await reserve_ports([asking(8080, "127.0.0.1")], ports, "10.0.0.1")
    assert (first["main"][0].host, first["main"][0].host_port) == ("127.0.0.1", 8080)
    second = asking(8080, address, protocol)
    if free:
        await reserve_ports([second], ports, "10.0.0.1")
    else:
        with pytest.raises(HostPortTaken, match="didn't have free ports"):
            await reserve_ports([second], ports, "10.0.0.1")
        release_ports(first, ports)
        taken = await reserve_ports([second], ports, "10.0.0.1")
        reclaim_ports(taken, ports)


async def test_a_pod_waits_for_the_host_port_of_an_ending_pod(few: tuple[int, int]) -> None:
    ports = PortReservations(few)
    await reserve_ports([asking(8080)], ports, "127.0.0.1")
    ends = await reserve_ports([asking(8081)], ports, "127.0.0.1")
    mark_ports_terminating(ends, ports)
    waiting = asyncio.create_task(reserve_ports([asking(8081, "127.0.0.2")], ports, "127.0.0.1"))
    await asyncio.sleep(0)
    assert not waiting.done()
    with pytest.raises(HostPortTaken):
        await reserve_ports([asking(8080)], ports, "127.0.0.1")
    release_ports(ends, ports)
    assert (await waiting)["main"][0].host_port == 8081


async def test_a_claimed_host_port_is_not_reserved(few: tuple[int, int]) -> None:
    ports = PortReservations(few)
    await reserve_ports([asking(number) for number in range(few[0], few[1])], ports, "127.0.0.1")
    assert ports.reserve("127.0.0.1") == few[1]
    with pytest.raises(HostPortTaken):
        ports.add_host_port("", few[1], "TCP")
    ports.close()


async def test_a_port_that_a_variable_names_is_preferred(
    few: tuple[int, int],
) -> None:
    reservations = PortReservations((few[0], few[0] + 1))
    container = core.Container(name="web")
    container.env.add(name="PORT", value=str(few[1]))
    container.ports.add(name="http", containerPort=few[1])
    try:
        first, second = [await reserve_ports([container], reservations, "127.0.0.1") for _ in range(2)]
        assert first["web"][0].host_port == few[1]
        assert second["web"][0].host_port in (few[0], few[0] + 1)
        release_ports(first, reservations)
        again = await reserve_ports([container], reservations, "127.0.0.1")
        assert again["web"][0].host_port == few[1]
    finally:
        reservations.close()

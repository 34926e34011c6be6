"""Announcers on a real link, without a cluster. A client's kernel checks their ARP and NDP."""

import asyncio
import json
import os
import socket
import subprocess
import threading
from collections.abc import AsyncIterator
from ipaddress import ip_address

import pytest

from orchestra.linux.rtnetlink import Rtnetlink
from orchestra.pb import core, discovery
from orchestra_agent.features.load_balancers import advertisements
from orchestra_agent.features.load_balancers.announcer import Announcer
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.node_exposure import read_machine
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL
from tests.needs import needs_pod_network
from tests.waiting import until

pytestmark = needs_pod_network
V4, V6, MAC = "10.78.0.200", "fd78::200", "02:00:00:00:00:01"


def ip(*lines: str) -> str:
    command = ["ip", "-batch", "-"]
    return subprocess.run(
        command, input="\n".join(lines), text=True, check=True, stdout=subprocess.PIPE
    ).stdout


class Host:
    """A machine with several agents, and a cable to a client."""

    def __init__(self, client: int) -> None:
        self.client = client
        self.catalog = ServiceCatalog()
        self.events: list[str] = []
        self.agents: dict[str, asyncio.Task[None]] = {}

    def start(self, number: int) -> Announcer:
        announcer = Announcer(
            self.catalog,
            f"n{number}",
            lambda: f"127.0.0.{number}",
            lambda _, e: self.events.append(e.message),
            node_tag=number,
        )
        self.agents[f"n{number}"] = asyncio.create_task(announcer.run())
        return announcer

    async def stop(self, name: str) -> None:
        self.agents[name].cancel()
        with pytest.raises(asyncio.CancelledError):
            await self.agents.pop(name)

    def service(self, *addresses: str, name: str = "web", **spec: object) -> None:
        self.catalog.set_service(
            core.Service(
                metadata={"namespace": "default", "name": name},
                spec={"type": "LoadBalancer", "ports": [{"port": 80}], **spec},
                status={"loadBalancer": {"ingress": [{"ip": address} for address in addresses]}},
            )
        )

    def endpoint_on(self, node: str) -> None:
        metadata = {"namespace": "default", "name": "web", "labels": {SERVICE_NAME_LABEL: "web"}}
        endpoint = {"addresses": ["10.1.0.2"], "nodeName": node}
        self.catalog.set_slice(
            discovery.EndpointSlice(metadata=metadata, ports=[{"port": 80}], endpoints=[endpoint])
        )

    async def event(self, text: str) -> None:
        await until(lambda: any(text in event for event in self.events))

    def on_client(self, *lines: str) -> str:
        with netns.entered(self.client):
            return ip(*lines)

    def resolves(self, address: str) -> bool:
        """Only an answer to the client's own question makes a neighbour REACHABLE."""
        if f"{MAC} REACHABLE" in self.on_client(f"neigh show {address}"):
            return True
        self.on_client(f"neigh flush {address}", f"neigh replace {address} dev eth0 nud none use")
        return False


@pytest.fixture
def client():
    with netns.entered(None):
        other = netns.open_current()
    with netns.entered(None):
        ip(f"link add eth0 address {MAC} type veth peer name eth0 netns /proc/{os.getpid()}/fd/{other}")
        ip("link set eth0 up", "addr add 10.78.0.1/24 dev eth0", "addr add fd78::1/64 dev eth0 nodad")
        with netns.entered(other):
            ip("link set eth0 up", "addr add 10.78.0.2/24 dev eth0", "addr add fe80::2/64 dev eth0 nodad")
        yield other
    os.close(other)


@pytest.fixture
async def host(client: int) -> AsyncIterator[Host]:
    found = Host(client)
    yield found
    for name in list(found.agents):
        await found.stop(name)


def test_a_public_address_of_a_load_balancer_does_not_make_the_machine_public(client: int) -> None:
    with Rtnetlink() as kernel:
        kernel.set_virtual_ip(kernel.link("eth0").ifindex, ip_address("203.0.113.80"), 3600)
    assert read_machine()[0].public_devices == ()
    ip("addr add 203.0.113.5/24 dev eth0")
    assert read_machine()[0].public_devices == ("eth0",)


async def test_it_corrects_neighbours_answers_them_and_leaves_nothing_open(host: Host) -> None:
    descriptors = len(os.listdir("/proc/self/fd"))
    host.on_client(*(f"neigh add {each} dev eth0 lladdr 02:00:00:00:00:99 nud stale" for each in (V4, V6)))
    host.start(1)
    host.service(V4, V6)
    host.service("10.78.0.201", name="foreign", loadBalancerClass="example.com/other")
    await until(
        lambda: host.on_client(f"neigh show {V4}", f"neigh show {V6}"), lambda found: found.count(MAC) == 2
    )
    assert "ff02::1:ff00:200" in ip("maddr show dev eth0")
    host.resolves("10.78.0.201")
    await until(lambda: host.resolves(V4) and host.resolves(V6))
    assert not host.resolves("10.78.0.201")
    host.catalog.remove_service("default", "web")
    await until(lambda: os.listdir("/proc/self/fd"), lambda found: len(found) <= descriptors)
    assert not [thread for thread in threading.enumerate() if thread.name.startswith("speaker")]


async def test_one_agent_of_a_machine_holds_while_the_loop_stands_still_and_says_when_it_stops(host: Host):
    host.service(V4)
    host.start(1)
    await host.event(f"node n1 announces {V4} on eth0")
    host.start(2)
    await until(
        lambda: sum(thread.name.startswith("speaker") for thread in threading.enumerate()),
        lambda found: found == 2,
    )
    with netns.entered(host.client):
        wire = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(advertisements.ETHER_TYPE))
    with wire:
        wire.settimeout(30)
        heard = (advertisements.decode_advertisement(frame) for frame in iter(lambda: wire.recv(1500), b""))
        (holder,) = {next(heard).sender for _ in range(6)}
        await host.stop("n1")
        last = next(each for each in heard if each.sender != holder or not any(each.blocks.values()))
        assert last.sender == holder
    await host.event("node n2 announces")


async def test_a_nodes_next_announcer_keeps_its_address(host: Host) -> None:
    host.service(V4)
    host.start(1).has_successor = True
    await host.event(f"node n1 announces {V4}")
    host.start(2)
    host.agents["retired"] = host.agents["n1"]
    host.events.clear()
    host.start(1)
    await host.event(f"node n1 announces {V4}")
    with netns.entered(host.client):
        wire = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(advertisements.ETHER_TYPE))
    with wire:
        wire.settimeout(30)
        await host.stop("retired")
        heard = [advertisements.decode_advertisement(wire.recv(1500)) for _ in range(8)]
    assert len({each.sender for each in heard}) == 1
    assert all(any(each.blocks.values()) for each in heard)
    assert not any("n2 announces" in each for each in host.events)


async def test_the_address_and_the_health_check_follow_the_local_endpoint(host: Host) -> None:
    async def health(number: int) -> tuple[int, int]:
        reader, writer = await asyncio.open_connection(f"127.0.0.{number}", 30500)
        writer.write(b"GET /healthz HTTP/1.0\r\n\r\n")
        head, body = (await reader.read()).split(b"\r\n\r\n")
        writer.close()
        return int(head.split()[1]), json.loads(body)["localEndpoints"]

    host.service(V4, externalTrafficPolicy="Local", healthCheckNodePort=30500)
    host.start(1)
    host.start(2)
    for has, lacks in ((1, 2), (2, 1)):
        host.endpoint_on(f"n{has}")
        await host.event(f"node n{has} announces")
        assert (await health(has), await health(lacks)) == ((200, 1), (503, 0))
    await host.event("node n1 no longer announces")
    host.endpoint_on("elsewhere")
    await host.event(f"no node announces {V4}: no node in the network of this address")


async def test_it_says_why_it_cannot_announce_and_follows_the_interfaces(host: Host) -> None:
    host.service("10.79.0.200", "10.78.0.1")
    host.start(1)
    await host.event("10.78.0.1: it is the machine's own address")
    await host.event(
        "10.79.0.200: it is in none of the machine's Ethernet networks (fd78::/64, 10.78.0.0/24)"
    )
    ip("addr add 10.79.0.1/24 dev eth0")
    await host.event("node n1 announces 10.79.0.200")
    ip("link delete eth0")
    await host.event("networks (none)")

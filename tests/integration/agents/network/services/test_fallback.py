"""UDP, loopback addresses and detours of the proxy, over real sockets."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest

from orchestra.base.system.open_files_limit import raise_open_files_limit
from orchestra.hosts.local.addresses import free_port
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery
from orchestra_agent.network.fallback.addresses import PORTS_MAX
from orchestra_agent.network.fallback.loopback_block import ask_agents_to_free_port
from orchestra_agent.network.fallback.services import LoopbackServices
from orchestra_agent.network.fallback.switch import Fallback
from orchestra_agent.network.kernel.sockets import datagram_socket
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL, ProxyPort
from orchestra_agent.network.userspace_proxy.datagrams import FLOWS_MAX
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.settings import AgentSettings
from tests.integration.agents.network.services.local_proxy import LocalProxy
from tests.waiting import until

HOST = "127.0.0.5"


class Node:
    def __init__(self, stored: bytes = b"", *, idle: bool = False, create_gates=None) -> None:
        self.proxy = LocalProxy(HOST, create_gates)
        self.events, self.dumps = [], []
        self.services = LoopbackServices(
            self.proxy, "n1", lambda _, event: self.events.append(event), self.dumps.append,
            seed=b"", stored=stored, idle=idle,
        )  # fmt: skip
        self._task = asyncio.create_task(self.services.run())

    async def serve(self, port, endpoint=None, name="web", ip="10.96.3.7", protocol="TCP", node_port=0):
        """Returns the address and the port that pods are told."""
        meta = {"namespace": "default", "name": name, "labels": {SERVICE_NAME_LABEL: name}}
        ports = [{"port": port, "protocol": protocol, "nodePort": node_port}]
        service = core.Service(metadata=meta, spec={"type": "NodePort", "clusterIP": ip, "ports": ports})
        self.proxy.catalog.set_service(service)
        if endpoint:
            ports, endpoints = [{"port": endpoint[1], "protocol": protocol}], [{"addresses": endpoint[:1]}]
            self.proxy.catalog.set_slice(
                discovery.EndpointSlice(metadata=meta, ports=ports, endpoints=endpoints)
            )
        await self.proxy.sync()
        return next(((place.host, place.port) for place, _ in self.services.proxy_ports(service)), None)

    async def aclose(self) -> None:
        self._task.cancel()
        await asyncio.wait([self._task])
        self.services.close()
        await self.proxy.close()


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    async with contextlib.aclosing(Node()) as found:
        yield found


@contextlib.asynccontextmanager
async def program(says: str, host: str = HOST, port: int = 0) -> AsyncIterator[tuple[str, int]]:
    async with await asyncio.start_server(
        lambda _, w: (w.write(says.encode()), w.close()), host, port
    ) as server:
        yield server.sockets[0].getsockname()


async def ask(address: tuple[str, int]) -> str:
    reader, writer = await asyncio.open_connection(*address)
    with contextlib.closing(writer):
        return (await reader.read()).decode()


async def test_two_clusters_with_the_same_cluster_ip_and_port_keep_apart(node: Node) -> None:
    port = free_port()
    async with contextlib.aclosing(Node()) as other, program("a") as a, program("b") as b:
        told = await node.serve(port, a), await other.serve(port, b)
        assert [await ask(each) for each in told] == ["a", "b"]
    assert all(host.endswith(".3.7") and number == port for host, number in told)
    assert [event.message for event in node.events] == [
        f"node n1 has no pod network: it serves port {port}/TCP at {told[0][0]}:{port}"
    ]


async def test_a_program_on_every_address_keeps_its_port_also_over_restarts(node: Node) -> None:
    async with program("pod") as pod:
        async with program("other", "0.0.0.0") as (_, port):
            await node.serve(port, name="same-last-bytes", ip="10.97.3.7")
            told = await node.serve(port, pod)
            assert (await ask(told), await ask((told[0], port))) == ("pod", "other")
        assert told[0].endswith(".3.8")
        assert "another program listens" in node.events[-1].message
        await node.aclose()
        for idle, expected in ((False, told[1]), (True, port)):
            async with contextlib.aclosing(Node(node.dumps[-1](), idle=idle)) as again:
                host, number = await again.serve(port, pod)
                assert host.endswith(".3.8")
                assert again.proxy.ports() == [number] == [expected]


@pytest.mark.parametrize("listens_at", [HOST, "0.0.0.0"])
async def test_a_pod_may_listen_on_the_port_of_its_service(node: Node, listens_at: str) -> None:
    port = free_port()
    told = await node.serve(port)
    assert node.proxy.ports() == []
    await node.serve(port, (HOST, port))
    async with program("pod", listens_at, port):
        await until(lambda: listens_at != HOST or bool(node.proxy.ports()))
        assert await node.serve(port) == told
        assert await ask(told) == "pod"
    async with program("moved") as moved:
        await node.serve(port, moved)
        assert await ask(told) == "moved"


async def test_every_agent_of_the_machine_leaves_a_port_to_a_pod(node: Node) -> None:
    port = free_port()
    async with contextlib.aclosing(Node()) as other, program("pod") as pod:
        await node.serve(port, pod)
        await other.serve(port, pod)
        await ask_agents_to_free_port(ProxyPort(port, "TCP", HOST))
        async with program("hostPort", "0.0.0.0", port):
            await until(lambda: bool(node.proxy.ports()))
            assert await ask(await node.serve(port)) == "pod"


async def test_the_service_of_the_masters_leaves_port_443_to_the_machine(node: Node) -> None:
    async with program("master") as master:
        assert await ask(await node.serve(443, master, name="kubernetes")) == "master"
    assert 443 not in node.proxy.ports()


async def test_a_service_beyond_the_bound_gets_the_next_free_place(node: Node) -> None:
    port = free_port()
    told = [await node.serve(port, name=f"s{number}", ip="") for number in range(PORTS_MAX + 1)]
    assert len(set(told)) == len(told)
    assert (told[-1], node.events[-1].reason) == (None, "TooManyServices")
    node.proxy.catalog.remove_service("default", "s0")
    await node.proxy.sync()
    assert node.services.names()[-1].name == f"s{PORTS_MAX}"


async def test_a_pod_address_is_reached_by_the_node_port_of_its_node_or_left_out(node: Node) -> None:
    node.services.set_nodes([wire.NodeNetwork(name="n2", address="127.0.0.6", pod_cidrs=["127.9.1.0/24"])])
    async with program("node port", "127.0.0.6") as (_, node_port):
        told = await node.serve(free_port(), ("127.9.1.2", 80), node_port=node_port)
        assert await ask(told) == await ask((HOST, node_port)) == "node port"
    await node.serve(told[1])
    assert node.events[-1].reason == "EndpointsUnreachable"


async def test_a_udp_client_stays_with_its_endpoint_until_that_goes(node: Node) -> None:
    loop, port = asyncio.get_running_loop(), free_port()
    with (
        datagram_socket("0.0.0.0", 0) as first,
        datagram_socket("::1", 0) as second,
        datagram_socket(HOST, port, connect=True) as client,
    ):
        for host, pod in ((HOST, first), ("::1", second)):
            await node.serve(port, (host, pod.getsockname()[1]), protocol="UDP", node_port=port)
            senders = set()
            for data in (b"", bytes(60_000)):
                client.send(data)
                got, sender = await loop.sock_recvfrom(pod, 65_535)
                senders.add(sender)
                pod.sendto(got + b"!", sender)
                assert await loop.sock_recv(client, 65_535) == data + b"!"
            assert len(senders) == len(node.proxy.server.in_flight()[ProxyPort(port, "UDP")]) == 1


async def test_udp_flows_are_bounded(node: Node) -> None:
    raise_open_files_limit()
    with datagram_socket(HOST, 0) as pod:
        host, port = await node.serve(free_port(), pod.getsockname(), protocol="UDP")
        for number in range(FLOWS_MAX + 10):
            with datagram_socket(f"127.9.{number >> 8}.{number & 255}", 0) as client:
                client.sendto(b"x", (host, port))
            await asyncio.get_running_loop().sock_recv(pod, 1)
    assert sum(node.proxy.server.in_flight()[ProxyPort(port, "UDP", host)].values()) == FLOWS_MAX


async def test_services_keep_their_places_when_the_fallback_is_turned_on_again(tmp_path) -> None:
    proxy = LocalProxy(HOST)
    fallback = Fallback(AgentSettings("n1", [], tmp_path), proxy, list, print, lambda dump: None)
    ports = [{"port": free_port(), "protocol": "TCP"}]
    # Both Services prefer the same loopback address, so their order decides which one gets it.
    services = [
        core.Service(metadata={"namespace": "default", "name": ip}, spec={"clusterIP": ip, "ports": ports})
        for ip in ("10.96.3.7", "10.97.3.7")
    ]
    places = []
    runtime = await LocalRuntime.open(tmp_path, "host")
    try:
        for order in (services, services[::-1]):
            fallback.turn_on(runtime, (), "cluster.local")
            places.append({each.metadata.name: fallback.proxy_ports(each) for each in order})
            fallback.turn_off()
    finally:
        await runtime.close(stop=True)
        await proxy.close()
    assert all(places[0].values())
    assert places[0] == places[1]

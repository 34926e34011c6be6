"""The node-port proxy over real sockets."""

import asyncio
import contextlib
import os
import random
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

import pytest

from orchestra.hosts.local.addresses import free_port, free_ports
from orchestra.pb import core, discovery
from orchestra_agent.network.services.endpoints import (
    SERVICE_NAME_LABEL,
    Address,
    ProxyPort,
    ProxyRoute,
    routes_of,
)
from orchestra_agent.network.userspace_proxy.balancer import PortBalancer
from orchestra_agent.network.userspace_proxy.connection import ProxiedConnection, ProxySide
from orchestra_agent.runtime.listening_sockets import OwnSockets
from tests.integration.agents.network.services.local_proxy import LocalProxy
from tests.waiting import DEADLINE_SECONDS, until

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]
HOST = "127.0.0.1"


def service(node_port: int, **spec: str) -> core.Service:
    found = core.Service()
    found.metadata.namespace, found.metadata.name = "default", "web"
    found.spec.type = "NodePort"
    found.spec.ports.add(name="http", port=80, nodePort=node_port)
    for field, value in spec.items():
        setattr(found.spec, field, value)
    return found


def slice_of(
    name: str, port: int, *, ready: bool | None = True, terminating: bool = False
) -> discovery.EndpointSlice:
    found = discovery.EndpointSlice()
    found.metadata.namespace, found.metadata.name = "default", name
    found.metadata.labels[SERVICE_NAME_LABEL] = "web"
    found.ports.add(name="http", port=port, protocol="TCP")
    endpoint = found.endpoints.add(addresses=[HOST], nodeName=f"node-of-{name}")
    if ready is not None:
        endpoint.conditions.ready = ready
    endpoint.conditions.terminating = terminating
    return found


class Backends:
    """Servers that answer with their names."""

    def __init__(self) -> None:
        self.servers: dict[str, asyncio.Server] = {}

    async def add(self, name: str, handler: Handler | None = None) -> int:
        async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            line = await reader.readline()
            writer.write(name.encode() + b":" + line)
            await writer.drain()
            writer.close()

        self.servers[name] = await asyncio.start_server(handler or greet, HOST, 0)
        return int(self.servers[name].sockets[0].getsockname()[1])

    async def close(self) -> None:
        for server in self.servers.values():
            server.close()


@pytest.fixture
async def backends() -> AsyncIterator[Backends]:
    found = Backends()
    yield found
    await found.close()


@pytest.fixture
async def proxy() -> AsyncIterator[LocalProxy]:
    found = LocalProxy(HOST)
    yield found
    await found.close()


async def ask(port: int, line: bytes = b"hi\n") -> str:
    reader, writer = await asyncio.open_connection(HOST, port)
    writer.write(line)
    try:
        return (await reader.read()).decode()
    finally:
        writer.close()


async def test_connections_are_spread_over_the_ready_endpoints(proxy: LocalProxy, backends: Backends) -> None:
    port = free_port()
    proxy.catalog.set_service(service(port))
    for name in ("a", "b"):
        proxy.catalog.set_slice(slice_of(name, await backends.add(name)))
    proxy.catalog.set_slice(slice_of("c", await backends.add("c"), ready=False))
    proxy.catalog.set_slice(slice_of("d", await backends.add("d"), ready=False, terminating=True))
    await proxy.sync()
    assert proxy.ports() == [port]
    answers = {await ask(port) for _ in range(40)}
    assert answers == {"a:hi\n", "b:hi\n"}


async def test_sync_waits_for_the_first_answer_of_a_removed_endpoint(
    proxy: LocalProxy, backends: Backends
) -> None:
    """It may not have accepted the connection yet, and would lose a request if it stopped now."""
    asked, answer = asyncio.Event(), asyncio.Event()

    async def slow(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        line = await reader.readline()
        asked.set()
        await answer.wait()
        writer.write(b"a:" + line)
        writer.close()

    port = free_port()
    proxy.catalog.set_service(service(port))
    proxy.catalog.set_slice(slice_of("a", await backends.add("a", slow)))
    assert await proxy.sync() is None
    asking = asyncio.ensure_future(ask(port))
    await asked.wait()
    proxy.catalog.set_slice(slice_of("b", await backends.add("b")))
    proxy.catalog.remove_slice("default", "a")
    settling = await proxy.sync()
    assert settling is not None
    assert await ask(port) == "b:hi\n", "the new route is in force at once"
    assert not settling.done()
    answer.set()
    await settling
    assert await asking == "a:hi\n"
    proxy.catalog.set_slice(slice_of("b", free_port()))
    assert await proxy.sync() is None, "every connection of b was answered long ago"


async def test_a_server_may_send_first(proxy: LocalProxy, backends: Backends) -> None:
    async def banner(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"220 ready\n")
        writer.write_eof()
        writer.close()

    port = free_port()
    proxy.catalog.set_service(service(port))
    proxy.catalog.set_slice(slice_of("a", await backends.add("a", banner)))
    await proxy.sync()
    for _ in range(50):
        reader, writer = await asyncio.open_connection(HOST, port)
        assert await reader.read() == b"220 ready\n"
        writer.close()
    await until(lambda: not proxy.server.in_flight()[ProxyPort(port)])


async def test_a_dead_endpoint_costs_no_request(proxy: LocalProxy, backends: Backends) -> None:
    port, dead = free_ports(2)
    proxy.catalog.set_service(service(port))
    proxy.catalog.set_slice(slice_of("a", await backends.add("a")))
    proxy.catalog.set_slice(slice_of("dead", dead))
    await proxy.sync()
    assert {await ask(port) for _ in range(30)} == {"a:hi\n"}


async def test_an_endpoint_that_accepts_again_is_healthy(proxy: LocalProxy, backends: Backends) -> None:
    port, (away,) = free_port(), free_ports(1)
    proxy.catalog.set_service(service(port))
    proxy.catalog.set_slice(slice_of("a", await backends.add("a")))
    proxy.catalog.set_slice(slice_of("b", away))
    await proxy.sync()

    async def unhealthy_after_a_request() -> object:
        assert await ask(port) == "a:hi\n"
        return proxy.server.unhealthy

    await until(unhealthy_after_a_request)
    assert Address(HOST, away) in proxy.server.unhealthy

    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"b")
        writer.close()

    async with await asyncio.start_server(greet, HOST, away):
        await until(lambda: not proxy.server.unhealthy)
        await until(lambda: ask(port), lambda answer: answer == "b")


async def test_a_client_waits_for_a_program_that_restarts_on_its_port(
    proxy: LocalProxy, backends: Backends
) -> None:
    port, (away,) = free_port(), free_ports(1)
    proxy.catalog.set_service(service(port))
    proxy.catalog.set_slice(slice_of("b", away))
    await proxy.sync()
    asked = asyncio.create_task(ask(port))
    await until(lambda: bool(proxy.server.unhealthy))

    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"b")
        writer.close()

    async with await asyncio.start_server(greet, HOST, away):
        assert await asked == "b"


async def test_a_removed_endpoint_keeps_its_connections_and_gets_no_new_ones(
    proxy: LocalProxy, backends: Backends
) -> None:
    begun = asyncio.Event()

    async def slow(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        first = await reader.readexactly(5)
        begun.set()
        writer.write(b"a:" + first + await reader.readline())
        await writer.drain()
        writer.close()

    port = free_port()
    proxy.catalog.set_service(service(port))
    proxy.catalog.set_slice(slice_of("a", await backends.add("a", slow)))
    await proxy.sync()
    reader, writer = await asyncio.open_connection(HOST, port)
    writer.write(b"begun")
    await begun.wait()
    proxy.catalog.set_slice(slice_of("b", await backends.add("b")))
    proxy.catalog.remove_slice("default", "a")
    await proxy.sync()
    assert {await ask(port) for _ in range(10)} == {"b:hi\n"}
    writer.write(b" before\n")
    assert await reader.read() == b"a:begun before\n"
    writer.close()


async def test_a_connection_waits_for_the_first_endpoint(proxy: LocalProxy, backends: Backends) -> None:
    port = free_port()
    proxy.catalog.set_service(service(port))
    await proxy.sync()
    waiting = asyncio.create_task(ask(port))
    await until(lambda: proxy.server.waiting() == 1)
    proxy.catalog.set_slice(slice_of("a", await backends.add("a")))
    await proxy.sync()
    assert await waiting == "a:hi\n"


async def test_half_closed_connections_still_answer(proxy: LocalProxy, backends: Backends) -> None:
    async def until_end(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        data = await reader.read()
        writer.write(str(len(data)).encode())
        await writer.drain()
        writer.close()

    port = free_port()
    proxy.catalog.set_service(service(port))
    proxy.catalog.set_slice(slice_of("a", await backends.add("a", until_end)))
    await proxy.sync()
    for size in (0, 10, 3_000_000):
        reader, writer = await asyncio.open_connection(HOST, port)
        writer.write(b"x" * size)
        writer.write_eof()
        assert await reader.read() == str(size).encode()
        writer.close()


async def test_a_slow_reader_stops_the_sender(proxy: LocalProxy, backends: Backends) -> None:
    sent = 0
    blocked = asyncio.Event()

    async def pour(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal sent
        block = b"x" * 65_536
        try:
            while sent < 512 << 20:
                writer.write(block)
                sent += len(block)
                drain = asyncio.ensure_future(writer.drain())
                done, _ = await asyncio.wait([drain], timeout=0.5)
                if not done:
                    blocked.set()
                await drain
        except OSError:
            pass
        finally:
            writer.close()

    port = free_port()
    proxy.catalog.set_service(service(port))
    proxy.catalog.set_slice(slice_of("a", await backends.add("a", pour)))
    await proxy.sync()
    reader, writer = await asyncio.open_connection(HOST, port, limit=1024)
    await blocked.wait()
    assert sent < 64 << 20
    writer.transport.abort()
    assert reader is not None
    await until(lambda: not proxy.server.in_flight()[ProxyPort(port)])


async def test_early_data_that_fills_the_endpoints_buffer_stops_the_client(proxy: LocalProxy) -> None:
    loop = asyncio.get_running_loop()
    route = ProxyRoute(ProxyPort(80), ("default", "web"), frozenset())
    owner = ProxiedConnection(proxy.server, PortBalancer(route, random.Random(1)))
    client_side = ProxySide(owner)
    backend_side = ProxySide(owner)
    client, from_client = socket.socketpair()
    endpoint, to_endpoint = socket.socketpair()
    with client, endpoint:
        # Over Ethernet, a new connection's send buffer is also smaller than one read.
        to_endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        client.sendall(bytes(128 << 10))
        reading, _ = await loop.create_connection(lambda: client_side, sock=from_client)
        writing, _ = await loop.create_connection(lambda: backend_side, sock=to_endpoint)
        with contextlib.closing(reading), contextlib.closing(writing):
            await until(lambda: owner.sender is client_side)
            backend_side.join(client_side)
            client_side.join(backend_side)
            assert not reading.is_reading()
            endpoint.setblocking(False)
            received = 0
            while received < 128 << 10:
                received += len(await loop.sock_recv(endpoint, 1 << 16))
            assert reading.is_reading()


async def test_a_taken_node_port_is_listened_on_once_it_is_free(
    proxy: LocalProxy, backends: Backends
) -> None:
    blocker = socket.socket()
    blocker.bind((HOST, free_port()))
    blocker.listen()
    port = int(blocker.getsockname()[1])
    proxy.catalog.set_service(service(port))
    proxy.catalog.set_slice(slice_of("a", await backends.add("a")))
    await proxy.sync()
    assert proxy.ports() == []
    blocker.close()
    await until(lambda: proxy.ports() == [port])
    assert await ask(port) == "a:hi\n"


async def test_the_port_of_a_deleted_service_is_closed(proxy: LocalProxy, backends: Backends) -> None:
    port = free_port()
    proxy.catalog.set_service(service(port))
    proxy.catalog.set_slice(slice_of("a", await backends.add("a")))
    await proxy.sync()
    proxy.catalog.keep_only(set(), set())
    await proxy.sync()
    assert proxy.ports() == []
    with pytest.raises(OSError):
        await asyncio.open_connection(HOST, port)


def test_session_affinity_keeps_the_endpoint_while_it_exists() -> None:
    a, b, c = (Address(HOST, n) for n in (1, 2, 3))
    balancer = PortBalancer(
        ProxyRoute(ProxyPort(30000), ("default", "s"), frozenset({a, b, c}), 10), random.Random(1)
    )
    first = balancer.choose("client", set(), 0.0)
    assert all(balancer.choose("client", set(), t) == first for t in (1.0, 5.0, 14.0))
    assert len({balancer.choose(f"other-{i}", set(), 0.0) for i in range(20)}) > 1
    assert first is not None
    balancer.set_route(ProxyRoute(ProxyPort(30000), ("default", "s"), frozenset({a, b, c} - {first}), 10))
    second = balancer.choose("client", set(), 15.0)
    assert second != first
    assert balancer.choose("client", set(), 16.0) == second


def test_the_less_busy_of_two_is_chosen() -> None:
    a, b = Address(HOST, 1), Address(HOST, 2)
    balancer = PortBalancer(
        ProxyRoute(ProxyPort(30000), ("default", "s"), frozenset({a, b})), random.Random(1)
    )
    for _ in range(10):
        chosen = balancer.choose("x", set(), 0.0)
        assert chosen is not None
        balancer.connecting(chosen)
    assert balancer.active == {a: 5, b: 5}
    for address in (a, b):
        for _ in range(5):
            balancer.disconnected(address)
    assert balancer.active == {}
    assert balancer.choose("x", {a, b}, 0.0) is None


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({}, {1, 2}),
        ({"type": "ClusterIP"}, None),
        ({"externalTrafficPolicy": "Local"}, {1}),
    ],
)
def test_routes_follow_the_services_policies(spec: dict[str, str], expected: set[int] | None) -> None:
    slices = [slice_of("a", 1), slice_of("b", 2, ready=None), slice_of("c", 3, ready=False)]
    plans = routes_of(service(30000, **spec), slices, "node-of-a")
    found = None if not plans else {address.port for address in plans[0].addresses}
    assert found == expected


@pytest.fixture
def silent_port() -> Iterator[int]:
    """A port that neither accepts nor refuses connections, like that of a machine without power."""
    with socket.socket() as full, contextlib.ExitStack() as waiting:
        full.bind((HOST, 0))
        full.listen(0)
        for _ in range(4):
            # The kernel queues one connection more than the backlog, and ignores further ones.
            one = waiting.enter_context(socket.socket())
            one.setblocking(False)
            one.connect_ex(full.getsockname())
        yield full.getsockname()[1]


async def test_a_client_does_not_wait_for_an_endpoint_that_does_not_answer(
    proxy: LocalProxy, backends: Backends, silent_port: int
) -> None:
    port = free_port()
    proxy.catalog.set_service(service(port))
    proxy.catalog.set_slice(slice_of("gone", silent_port))
    proxy.catalog.set_slice(slice_of("here", await backends.add("here")))
    await proxy.sync()
    slow = 0
    for _ in range(30):
        begun = asyncio.get_running_loop().time()
        assert await ask(port) == "here:hi\n"
        slow += asyncio.get_running_loop().time() - begun >= 0.3
    # Only the first client tries the silent endpoint.
    assert slow <= 1
    assert Address(HOST, silent_port) in proxy.server.unhealthy


async def test_stored_services_work_until_a_master_sends_objects(backends: Backends) -> None:
    port, before, after = free_port(), LocalProxy(HOST), LocalProxy(HOST)
    before.catalog.set_service(service(port))
    # Not ready, like the endpoint of a node that the masters had lost.
    before.catalog.set_slice(slice_of("a", await backends.add("a"), ready=False))
    await before.sync()
    kept = before.catalog.dump()
    await before.close()
    after.catalog.load(kept)
    await after.sync()
    assert after.catalog.dump() == kept
    assert await ask(port) == "a:hi\n"
    after.catalog.keep_only({("default", "web")}, {("default", "a")})
    await after.sync()
    assert await ask_or_reset(port) == ""
    await after.close()


async def ask_or_reset(port: int) -> str:
    try:
        return await ask(port)
    except ConnectionResetError:
        return ""


async def test_close_waits_for_answers_and_not_for_idle_clients(backends: Backends) -> None:
    port, proxy, asked = free_port(), LocalProxy(HOST), asyncio.Event()

    async def slow(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        line = await reader.readline()
        asked.set()
        await asyncio.sleep(0.4 if line == b"slow\n" else 0)
        writer.write(line)
        await reader.read()
        writer.close()

    proxy.catalog.set_service(service(port))
    proxy.catalog.set_slice(slice_of("a", await backends.add("a", slow)))
    await proxy.sync()
    idle, idle_writer = await asyncio.open_connection(HOST, port)
    idle_writer.write(b"quick\n")
    assert await idle.readline() == b"quick\n"
    asked.clear()
    waiting, waiting_writer = await asyncio.open_connection(HOST, port)
    waiting_writer.write(b"slow\n")
    await asked.wait()
    closing = asyncio.create_task(proxy.close())
    assert await idle.read() == b""
    assert await waiting.readline() == b"slow\n"
    for writer in (idle_writer, waiting_writer):
        writer.close()
    await closing


async def test_the_program_that_has_a_node_port_is_reported(proxy: LocalProxy) -> None:
    told: list[tuple[str, int, str]] = []
    proxy.on_port = lambda found, port, why: told.append((found.metadata.name, port, why))
    with socket.create_server((HOST, 0)) as other:
        port = other.getsockname()[1]
        proxy.catalog.set_service(service(port))
        await proxy.sync()
        ((name, taken, why),) = told
        assert (name, taken) == ("web", port)
        assert f"(process {os.getpid()}) listens there" in why
        # It is tried again, and not reported again.
        await proxy.sync()
        assert len(told) == 1
    async with asyncio.timeout(DEADLINE_SECONDS):
        await until(lambda: len(told) > 1)
    assert told[1] == ("web", port, "")


def test_an_unhealthy_endpoint_is_the_last_choice() -> None:
    gone, here = Address(HOST, 1), Address(HOST, 2)
    balancer = PortBalancer(
        ProxyRoute(ProxyPort(80), ("default", "web"), frozenset((gone, here))), random.Random(7)
    )
    assert {balancer.choose("c", set(), 0.0, {gone}) for _ in range(20)} == {here}
    assert balancer.choose("c", {here}, 0.0, {gone}) == gone
    assert {balancer.choose("c", set(), 0.0) for _ in range(20)} == {gone, here}
    assert balancer.has_untried({gone})
    assert not balancer.has_untried({gone, here})


class _SlowSockets(OwnSockets):
    """A SocketProvider that waits until the test continues it."""

    def __init__(self) -> None:
        super().__init__()
        self.asked, self.go_on = asyncio.Event(), asyncio.Event()

    async def listen(self, host: str, port: int, protocol: str) -> socket.socket:
        self.asked.set()
        await self.go_on.wait()
        return await super().listen(host, port, protocol)


async def test_a_move_while_ports_are_opened_moves_all_of_them(backends: Backends) -> None:
    proxy, sockets = LocalProxy("127.0.0.2"), _SlowSockets()
    proxy.use_sockets(sockets)
    port = free_port()
    proxy.catalog.set_service(service(port))
    proxy.catalog.set_slice(slice_of("a", await backends.add("a")))
    settling = asyncio.create_task(proxy.sync())
    await sockets.asked.wait()
    moving = asyncio.create_task(proxy.move(HOST))
    await asyncio.sleep(0)
    sockets.go_on.set()
    await asyncio.gather(settling, moving)
    assert await ask(port) == "a:hi\n"
    await proxy.close()

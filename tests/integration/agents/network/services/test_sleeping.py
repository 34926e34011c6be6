"""The userspace proxy and Services that sleep, over real sockets."""

import asyncio
import contextlib
import socket
import struct
from collections.abc import AsyncIterator

import pytest

from orchestra.base.system.open_files_limit import raise_open_files_limit
from orchestra.hosts.local.addresses import free_port
from orchestra.objects.workloads.scale_to_zero import WAKES
from orchestra.pb import core, discovery
from orchestra_agent.features.scale_to_zero.held_connections import HELD_PER_SERVICE_MAX
from orchestra_agent.features.scale_to_zero.proxy_ports import OVERHEAD_BYTES, PORT_BYTES_MAX, SleepingPorts
from orchestra_agent.features.scale_to_zero.waker import ServiceWaker
from orchestra_agent.masters.session.outbox import AgentOutbox
from orchestra_agent.network.fallback.loopback_block import ask_agents_to_free_port
from orchestra_agent.network.kernel.sockets import datagram_socket
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL, ProxyPort
from tests.integration.agents.network.services.test_fallback import HOST, Node, ask, program
from tests.waiting import until


class SleepyNode(Node):
    """Serves the Service `web`, whose pods may sleep."""

    def __init__(self) -> None:
        super().__init__(create_gates=lambda ports_of: SleepingPorts(self.sleepers.wake, ports_of))
        self.outbox, self.port, self.node_port = AgentOutbox(asyncio.Event()), free_port(), free_port()
        self.sleepers = ServiceWaker(self.proxy.catalog, self.outbox)
        self.sleepers.add_source(self.proxy.server.idle_ms)
        self.room = self.proxy.server.sleeping.held_connections

    async def web(self, endpoint=None, *, protocol="TCP", wakes=True, **spec) -> tuple[str, int]:
        """Returns the address and the port that pods are told."""
        meta = {"namespace": "default", "name": "web", "labels": {SERVICE_NAME_LABEL: "web"}}
        ports = [{"port": self.port, "protocol": protocol, "nodePort": self.node_port}]
        service = core.Service(metadata=meta, spec={"type": "NodePort", "ports": ports, **spec})
        listed = discovery.EndpointSlice(metadata=meta)
        listed.metadata.annotations.update({WAKES: "true"} if wakes else {})
        if endpoint:
            listed.ports.add(port=endpoint[1], protocol=protocol)
            listed.endpoints.add(addresses=endpoint[:1], nodeName="n2")
        self.proxy.catalog.set_service(service)
        self.proxy.catalog.set_slice(listed)
        await self.proxy.sync()
        return self.services.proxy_ports(service)[0][0].host, self.port

    async def woken(self) -> list[str]:
        found = []

        async def note(message) -> None:
            found.extend(message.wake.services)

        await self.outbox.send(note)
        return found

    async def holding(self, count: int) -> None:
        await until(lambda: len(self.room) == count)

    async def idle_ms(self) -> int | None:
        return (await self.proxy.server.idle_ms(["default/web"])).get("default/web")


@pytest.fixture
async def node() -> AsyncIterator[SleepyNode]:
    async with contextlib.aclosing(SleepyNode()) as found:
        yield found


async def count_bytes(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(b"%d" % len(await reader.read()))
    writer.close()


async def send(address: tuple[str, int], size: int) -> int:
    """Sends bytes, closes its end, and returns how many the pod has got."""
    reader, writer = await asyncio.open_connection(*address)
    with contextlib.closing(writer):
        writer.write(bytes(size))
        writer.write_eof()
        return int(await reader.read())


async def test_connections_wait_until_the_pod_listens_and_count_as_use(node: SleepyNode) -> None:
    told, pod = await node.web(), (HOST, free_port())
    assert (await node.idle_ms(), await node.woken()) == (None, [])
    sizes = [0, 5, 20_000_000]
    sending = asyncio.gather(*map(send, (told, (HOST, node.node_port), told), sizes))
    await node.holding(3)
    assert set(await node.woken()) == {"default/web"}
    await node.web(pod)
    await asyncio.sleep(0.05)
    assert (len(node.room), await node.idle_ms()) == (3, 0)
    async with await asyncio.start_server(count_bytes, *pod):
        assert await sending == sizes
        await until(node.idle_ms, lambda ms: ms >= 50)
        _, writer = await asyncio.open_connection(*told)
        await until(node.idle_ms, lambda ms: ms == 0)
        writer.close()


async def test_the_wait_ends_with_a_reset_the_time_limit_or_the_setting(node: SleepyNode) -> None:
    told = await node.web()
    with socket.create_connection(told) as leaving:
        await node.holding(1)
        leaving.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    await node.holding(0)
    await until(node.idle_ms)

    staying = asyncio.create_task(ask(told))
    await node.holding(1)
    node.room.hold_s = 0.01
    assert await ask(told) == ""
    async with program("pod") as pod:
        await node.web(pod, wakes=False)
        assert await staying == "pod"


async def test_a_held_connection_follows_a_pod_to_another_node_despite_a_local_policy(
    node: SleepyNode,
) -> None:
    await node.web(externalTrafficPolicy="Local")
    asking = asyncio.create_task(ask((HOST, node.node_port)))
    await node.holding(1)
    async with program("pod") as pod:
        await node.web(pod, externalTrafficPolicy="Local")
        assert await asking == "pod"


async def test_a_new_agent_keeps_connections_until_it_knows_whether_the_stored_pod_sleeps(
    node: SleepyNode,
) -> None:
    node.proxy.catalog.offline = True
    asking = asyncio.create_task(ask(await node.web((HOST, free_port()))))
    # Any other Service refuses after a second.
    assert not (await asyncio.wait([asking], timeout=1.2))[0]
    node.proxy.catalog.offline = False
    await node.web()
    await node.holding(1)
    async with program("pod") as pod:
        await node.web(pod)
        assert await asking == "pod"


async def test_beyond_the_bound_clients_that_have_closed_yield(node: SleepyNode) -> None:
    raise_open_files_limit()
    told = await node.web()
    with contextlib.ExitStack() as stack:
        for _ in range(HELD_PER_SERVICE_MAX):
            last = stack.enter_context(socket.create_connection(told))
            await asyncio.sleep(0)
        await node.holding(HELD_PER_SERVICE_MAX)
        assert await ask(told) == ""
        last.shutdown(socket.SHUT_WR)
        last.setblocking(False)
        asking = asyncio.create_task(send(told, 3))
        assert await asyncio.get_running_loop().sock_recv(last, 1) == b""
        async with await asyncio.start_server(count_bytes, HOST, 0, backlog=2 * HELD_PER_SERVICE_MAX) as pod:
            await node.web(pod.sockets[0].getsockname())
            assert await asking == 3


async def test_held_connections_outlast_a_pod_that_takes_the_port_of_its_service(node: SleepyNode) -> None:
    told = await node.web()
    asking = asyncio.create_task(ask(told))
    await node.holding(1)
    await ask_agents_to_free_port(ProxyPort(node.port, "TCP", HOST))
    async with program("pod", "0.0.0.0", node.port):
        await node.web((HOST, node.port))
        assert await asking == "pod"
        await asyncio.sleep(0.01)
        assert (await node.idle_ms(), node.events[-1].reason) == (0, "StaysAwake")


async def test_a_pod_that_leaves_the_port_of_its_service_unused_is_reported(node: SleepyNode) -> None:
    await node.web((HOST, node.port))
    assert await node.idle_ms() == 0
    assert any(each.reason == "StaysAwake" and "does not listen" in each.message for each in node.events)


async def test_datagrams_wait_in_order_within_their_bound_until_the_pod_listens(node: SleepyNode) -> None:
    loop, told, pod = asyncio.get_running_loop(), await node.web(protocol="UDP"), (HOST, free_port())
    size = PORT_BYTES_MAX // 20 - OVERHEAD_BYTES
    with datagram_socket(*told, connect=True) as client:
        for number in range(25):
            client.send(bytes([number]) * size)
            await asyncio.sleep(0.001)
        assert set(await node.woken()) == {"default/web"}
        await node.web(pod, protocol="UDP")
        await asyncio.sleep(0.05)
        with datagram_socket(*pod) as server:
            server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
            got = [await loop.sock_recvfrom(server, size) for _ in range(20)]
            assert [data[0] for data, _ in got] == list(range(20))
            client.send(b"next")
            assert await loop.sock_recv(server, size) == b"next"
            server.sendto(b"answer", got[0][1])
            assert await loop.sock_recv(client, 100) == b"answer"
    # A flow stays for two minutes, but only its datagrams are use.
    await until(node.idle_ms, lambda ms: ms >= 20)

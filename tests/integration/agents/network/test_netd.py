"""Real netd processes and a real spawner, with this process in the role of their agents."""

import asyncio
import contextlib
import os
import signal
import socket

import dns.asyncquery
import dns.message
import pytest

from orchestra.hosts.local.addresses import free_port
from orchestra.objects.workloads.scale_to_zero import WAKES
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery
from orchestra_agent.network.kernel.sockets import bind_error, datagram_socket
from orchestra_agent.network.netd import client
from orchestra_agent.network.netd.client import Netd, NetdFailed
from orchestra_agent.network.netd.proxy_client import ProxyClient
from orchestra_agent.network.netd.targets import SERVER
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL
from orchestra_agent.network.userspace_proxy.proxy import NodePortProxy
from orchestra_agent.runtime.contract import RuntimeLost
from orchestra_agent.runtime.launcher import SpawnerFiles, spawner_program
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner.linux import process_tags
from tests.waiting import DEADLINE_SECONDS, until

HOST = "127.0.0.1"


class Node:
    """Has the Service `web`, whose TCP and UDP node port lead to an echo server."""

    def __init__(self, folder, runtime, backend_port):
        self.files = SpawnerFiles(folder)
        self.runtime = runtime
        self.backend_port = backend_port
        self.port = free_port()
        self.running = None

    async def start_agent(self, cluster_ip, *, is_current=True):
        self.catalog = ServiceCatalog()
        self.netd = Netd("n1", self.files, self.catalog)
        self.client = ProxyClient(self.netd)
        self.proxy = NodePortProxy("n1", HOST, self.catalog, self.client)
        self.proxy.use_sockets(self.runtime)
        self.current = asyncio.Event()
        if is_current:
            self.set_service(cluster_ip)
            self.current.set()
        else:
            self.catalog.offline = True
        await self.proxy.sync()
        self.dns_sockets = await self.runtime.dns_sockets(HOST)
        self.dns_port = self.dns_sockets[0].getsockname()[1]
        self.netd.settings("dns").set_network(wire.ClusterNetwork(domain="k.test"))
        self.netd.settings("dns").set_sockets(*self.dns_sockets)
        self.run_netd()

    def run_netd(self):
        self.running = asyncio.create_task(self.netd.run(self.current.wait))

    def set_service(self, cluster_ip, *, is_asleep=False):
        meta = {"namespace": "default", "name": "web", "labels": {SERVICE_NAME_LABEL: "web"}}
        ports = [
            {"name": each, "protocol": each, "port": 80, "nodePort": self.port} for each in ("TCP", "UDP")
        ]
        spec = {"type": "NodePort", "clusterIP": cluster_ip, "clusterIPs": [cluster_ip], "ports": ports}
        self.catalog.set_service(core.Service(metadata=meta, spec=spec))
        targets = [{"name": each, "protocol": each, "port": self.backend_port} for each in ("TCP", "UDP")]
        listed = discovery.EndpointSlice(metadata=meta, ports=targets)
        if is_asleep:
            listed.metadata.annotations[WAKES] = "true"
        else:
            listed.endpoints.add(addresses=[HOST])
        self.catalog.set_slice(listed)

    async def stop_agent(self):
        self.running.cancel()
        await asyncio.wait([self.running])
        await self.proxy.close()
        for each in self.dns_sockets:
            each.close()

    def pids(self):
        return process_tags.netds(self.files.node_tag())

    def kill(self, number):
        (pid,) = self.pids()
        os.kill(pid, number)

    async def resolve(self):
        query = dns.message.make_query("web.default.svc.k.test", "A")
        reply = await dns.asyncquery.udp(query, HOST, DEADLINE_SECONDS, self.dns_port)
        return [str(record) for records in reply.answer for record in records]

    async def connect(self):
        connection = await asyncio.open_connection(HOST, self.port)
        assert await echoes(connection)
        return connection

    async def forwards(self):
        _, writer = await self.connect()
        writer.close()
        with datagram_socket(HOST, self.port, connect=True) as udp:
            udp.send(b"hi")
            return await asyncio.get_running_loop().sock_recv(udp, 10) == b"hi"


async def echoes(connection):
    reader, writer = connection
    writer.write(b"hi\n")
    with contextlib.suppress(ConnectionError):
        return await reader.readline() == b"hi\n"
    return False


class UdpEcho(asyncio.DatagramProtocol):
    def connection_made(self, transport):
        self.transport = transport

    def datagram_received(self, data, sender):
        self.transport.sendto(data, sender)


@pytest.fixture
async def node(tmp_path):
    async def echo(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            while line := await reader.readline():
                writer.write(line)

    port = free_port()
    tcp = await asyncio.start_server(echo, HOST, port)
    udp, _ = await asyncio.get_running_loop().create_datagram_endpoint(UdpEcho, (HOST, port))
    found = Node(tmp_path, await LocalRuntime.open(tmp_path, "host"), port)
    with contextlib.closing(tcp), contextlib.closing(udp):
        await found.start_agent("10.96.0.7")
        yield found
        await found.stop_agent()
        await found.netd.stop_all()
        assert found.pids() == []
        await found.runtime.close(stop=True)


async def test_the_first_traffic_starts_it_and_changes_reach_it(node):
    assert node.pids() == []
    assert await node.forwards()
    assert await node.resolve() == ["10.96.0.7"]
    node.catalog.remove_service("default", "web")
    await node.proxy.sync()
    assert await node.resolve() == []
    # Every process has closed its copy of both sockets.
    with socket.create_server((HOST, node.port)), datagram_socket(HOST, node.port):
        pass


async def test_it_outlives_its_agent_and_keeps_its_connections_beside_its_successor(node):
    connection = await node.connect()
    (first,) = node.pids()
    await node.stop_agent()
    assert (await node.resolve(), await node.forwards()) == (["10.96.0.7"], True)

    # The Services on the new agent's disk lack this one.
    await node.start_agent("", is_current=False)
    assert (await node.resolve(), await node.forwards(), node.pids()) == (["10.96.0.7"], True, [first])

    node.catalog.offline = False
    node.set_service("10.96.0.8")
    await node.proxy.sync()
    node.current.set()
    await until(node.resolve, lambda found: found == ["10.96.0.8"])
    assert await node.forwards()
    assert await echoes(connection)
    connection[1].close()
    await until(node.pids, lambda found: len(found) == 1 and found != [first])
    assert (await node.resolve(), await node.forwards()) == (["10.96.0.8"], True)


async def test_a_service_may_be_deleted_between_two_agents(node):
    connection = await node.connect()
    await node.stop_agent()
    await node.start_agent("", is_current=False)
    node.catalog.offline = False
    await node.proxy.sync()
    assert await echoes(connection)
    node.current.set()
    await until(lambda: node.netd.has_taken_over)
    await until(lambda: bind_error(HOST, node.port, "TCP") == bind_error(HOST, node.port, "UDP") == 0)
    assert await echoes(connection)
    connection[1].close()


async def test_a_connection_of_a_retired_one_counts_as_use(node):
    connection = await node.connect()
    await node.stop_agent()
    await node.start_agent("10.96.0.7")
    await until(lambda: node.netd.has_taken_over)
    assert await node.client.idle_ms(["default/web"]) == {"default/web": 0}
    connection[1].close()
    await until(lambda: node.client.idle_ms(["default/web"]), lambda found: found["default/web"] > 0)


async def test_a_client_of_a_sleeping_service_waits_for_the_next_agent(node):
    node.set_service("10.96.0.7", is_asleep=True)
    node.netd.needed.set()
    await node.proxy.sync()
    assert await node.resolve() == ["10.96.0.7"]
    (pid,) = node.pids()
    descriptors = len(os.listdir(f"/proc/{pid}/fd"))
    await node.stop_agent()
    # It closes its link and the Service's two sockets.
    await until(lambda: len(os.listdir(f"/proc/{pid}/fd")) <= descriptors - 3)
    connection = await asyncio.open_connection(HOST, node.port)
    await node.start_agent("10.96.0.7")
    assert await echoes(connection)
    connection[1].close()


async def test_it_ends_when_the_spawner_gets_the_code_of_a_release_without_netd(node):
    """That is a rollback to 0.7.0, whose agent serves the same sockets itself."""
    assert await node.forwards()
    await node.stop_agent()
    program = ["utf8" if word == "netd" else word for word in spawner_program()]
    with pytest.raises(RuntimeLost):
        await node.runtime._client.call("renew", program=program)
    await node.runtime.close(stop=False)
    node.runtime = await LocalRuntime.open(node.files.directory, "host")
    await until(lambda: node.pids() == [])


async def test_a_connection_ends_with_the_fourth_successor(node):
    connection = await node.connect()
    for number in range(4):
        assert await echoes(connection)
        await node.stop_agent()
        await node.start_agent(f"10.96.1.{number}")
        await until(node.resolve, lambda found, number=number: found == [f"10.96.1.{number}"])
    assert await connection[0].read() == b""
    connection[1].close()


@pytest.mark.parametrize(("number", "why"), [(signal.SIGKILL, "Killed"), (signal.SIGSTOP, "not answered")])
async def test_clients_wait_for_the_replacement_of_a_dead_or_frozen_one(node, monkeypatch, number, why):
    monkeypatch.setattr(client, "_PING_INTERVAL_S", 0.1)
    assert await node.forwards()
    await node.netd.calls(SERVER).ping()
    node.kill(number)
    monkeypatch.setattr(client, "_SILENT_S_MAX", 1)
    with pytest.raises(NetdFailed, match=why):
        await node.running
    monkeypatch.undo()
    waiting = asyncio.gather(node.resolve(), node.forwards())
    node.run_netd()
    assert await waiting == [["10.96.0.7"], True]


async def test_without_an_agent_it_ends_with_the_spawner(node):
    assert await node.forwards()
    await node.stop_agent()
    await node.runtime.close(stop=True)
    await until(lambda: node.pids() == [])
    node.runtime = await LocalRuntime.open(node.files.directory, "host")

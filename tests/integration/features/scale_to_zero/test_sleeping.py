"""Connections to a Service whose pods sleep, by every way in through the kernel's rules."""

import asyncio
import contextlib
import json
import os
import select
import socket
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from orchestra.linux.rtnetlink import Rtnetlink
from orchestra.objects.workloads.scale_to_zero import SLEEP_AFTER, WAKES
from orchestra.pb import core, discovery
from orchestra_agent.features.scale_to_zero.held_packets import SERVICE_PACKETS_MAX
from orchestra_agent.features.scale_to_zero.packet_holder import PacketHolder, PacketQueue
from orchestra_agent.features.scale_to_zero.waker import ServiceWaker
from orchestra_agent.masters.session.outbox import AgentOutbox
from orchestra_agent.network import devices
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.network.netfilter.kernel_services import KernelServices
from orchestra_agent.network.routing.device_repair import KernelSnapshot
from orchestra_agent.network.routing.peers import PeerRoutes
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL
from tests.integration import netns_cluster
from tests.integration.clusters import PATIENT
from tests.integration.network.lan import Lan, pod, service
from tests.needs import needs_pod_network
from tests.unit.agents.network.samples import LAYOUT
from tests.waiting import DEADLINE_SECONDS, until

pytestmark = needs_pod_network

WEB = "default/web"
TCP, UDP = socket.SOCK_STREAM, socket.SOCK_DGRAM
SERVER = {"IPv4": "10.244.1.2", "IPv6": "fd01:0:0:1::2"}
# Where a client is, what it asks for, and the address by which the server knows it.
WAYS = [
    ("pod", "10.96.0.9", 80, "10.244.1.3"),
    ("pod", "fd02::9", 80, "fd01:0:0:1::3"),
    ("node", "10.96.0.9", 80, "10.244.1.1"),
    ("node", "fd02::9", 80, "fd01:0:0:1::1"),
    ("outside", "192.168.7.1", 30080, "192.168.7.2"),
    ("outside", "192.168.8.1", 80, "192.168.7.2"),
    ("outside", "fd08::1", 80, "fd07::2"),
    ("outside", "192.168.9.1", 80, "192.168.7.2"),
    ("outside", "fd09::1", 80, "fd07::2"),
]


def ip(*commands: str) -> None:
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


@pytest.fixture(scope="module")
def places() -> Iterator[dict[str, int]]:
    """The network namespaces of a node, of a server's pod and a client's pod on it, and of a machine beside it."""
    found = {"node": netns.open_current()}
    for name in ("server", "pod", "outside"):
        with netns.entered(None):
            found[name] = netns.open_current()
    ip(f"link add eth0 up type veth peer eth0 netns /proc/{os.getpid()}/fd/{found['outside']}")
    ip("address add 192.168.7.1/24 dev eth0", "address add fd07::1/64 dev eth0 nodad")
    with netns.entered(found["outside"]):
        ip("link set eth0 up", "address add 192.168.7.2/24 dev eth0", "route add default via 192.168.7.1")
        ip("address add fd07::2/64 dev eth0 nodad", "route add default via fd07::1")
    devices.make_gateway(LAYOUT)
    with Rtnetlink() as kernel:
        PeerRoutes().sync(kernel, KernelSnapshot.read(kernel), LAYOUT, [], serves_host=True)
    for number, name in enumerate(("server", "pod"), 2):
        devices.connect_pod(LAYOUT, number, found[name], 1500)
    yield found
    devices.remove(LAYOUT.names)
    ip("link delete eth0")
    for each in found.values():
        os.close(each)


class Node:
    """The parts of an agent that hold connections, without a master, and the sockets of one test."""

    def __init__(self, stack: contextlib.ExitStack, places: dict[str, int]) -> None:
        self.stack, self.places = stack, places
        self.servers = {kind: self.open("server", "::", kind) for kind in (TCP, UDP)}
        for server in self.servers.values():
            server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            server.bind(("::", 8080))
        self.servers[TCP].listen()
        self.start_agent()

    def start_agent(self) -> None:
        self.catalog, self.outbox, self.events = ServiceCatalog(), AgentOutbox(asyncio.Event()), []
        self.kernel, self.waker = KernelServices(self.catalog), ServiceWaker(self.catalog, self.outbox)
        self.kernel.holder = PacketHolder(self.waker, self.catalog, self.kernel, self.events.append)
        spec = core.ServiceSpec(type="LoadBalancer", externalTrafficPolicy="Local", selector={"app": "web"})
        spec.clusterIPs[:], spec.externalIPs[:] = ("10.96.0.9", "fd02::9"), ("192.168.8.1", "fd08::1")
        web = core.Service(spec=spec)
        web.metadata.namespace, web.metadata.name = WEB.split("/")
        for protocol in ("TCP", "UDP"):
            web.spec.ports.add(name=protocol, protocol=protocol, port=80, nodePort=30080)
        for address in ("192.168.9.1", "fd09::1"):
            web.status.loadBalancer.ingress.add(ip=address)
        self.catalog.set_service(web)

    async def set_pod(self, *, is_ready: bool, wakes: str = "true", node: str = "n1") -> None:
        for family, address in SERVER.items():
            found = discovery.EndpointSlice(addressType=family)
            found.metadata.namespace, found.metadata.name = "default", family
            found.metadata.labels[SERVICE_NAME_LABEL], found.metadata.annotations[WAKES] = "web", wakes
            found.endpoints.add(addresses=[address], nodeName=node).conditions.ready = is_ready
            for protocol in ("TCP", "UDP"):
                found.ports.add(name=protocol, protocol=protocol, port=8080)
            self.catalog.set_slice(found)
        await self.kernel.set_layout(LAYOUT)
        await self.kernel.sync()
        assert not self.kernel.error

    def open(self, place: str, host: str, kind: int) -> socket.socket:
        with netns.entered(self.places[place]):
            made = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, kind)
        made.setblocking(False)
        return self.stack.enter_context(made)

    def dial(self, place: str, host: str, port: int, kind: int = TCP) -> socket.socket:
        client = self.open(place, host, kind)
        client.connect_ex((host, port))
        if kind == UDP:
            client.send(b"first")
        return client

    async def accept(self) -> tuple[socket.socket, str]:
        """The next open connection. The agent closes its own tries before it releases packets."""
        await self.holds(0)
        async with asyncio.timeout(DEADLINE_SECONDS):
            while True:
                server, client = await asyncio.get_running_loop().sock_accept(self.servers[TCP])
                if not select.select([self.stack.enter_context(server)], [], [], 0)[0]:
                    return server, client[0].removeprefix("::ffff:")

    async def receive(self) -> tuple[bytes, str]:
        await until(lambda: select.select([self.servers[UDP]], [], [], 0)[0])
        data, client = self.servers[UDP].recvfrom(100)
        return data, client[0].removeprefix("::ffff:")

    async def holds(self, count: int) -> None:
        await until(held, lambda found: found == count)

    async def woken(self) -> list[str]:
        found: list[str] = []

        async def write(message) -> None:
            found.extend(message.wake.services)

        await self.outbox.send(write)
        return found

    async def idle_ms(self) -> int:
        return (await self.waker.idle_ms([WEB]))[WEB]


def held() -> int:
    """How many packets the kernel keeps for a verdict."""
    queues = Path("/proc/thread-self/net/netfilter/nfnetlink_queue").read_text()
    return sum(int(line.split()[2]) for line in queues.splitlines())


@pytest.fixture
async def node(places: dict[str, int]) -> AsyncIterator[Node]:
    with contextlib.ExitStack() as stack:
        made = Node(stack, places)
        await made.set_pod(is_ready=False)
        yield made
        await made.kernel.set_layout(None)


async def test_every_way_in_is_held_and_goes_on_with_the_clients_address(node: Node) -> None:
    for place, host, port, _ in WAYS:
        node.dial(place, host, port)
        node.dial(place, host, port, UDP)
    await node.holds(2 * len(WAYS))
    assert await until(node.woken) == [WEB]
    assert await node.idle_ms() == 0
    await node.set_pod(is_ready=True)
    clients = sorted(way[3] for way in WAYS)
    assert sorted([await node.receive() for _ in WAYS]) == [(b"first", each) for each in clients]
    assert sorted([(await node.accept())[1] for _ in WAYS]) == clients
    assert not node.events


async def test_a_pod_that_is_ready_long_before_it_listens_refuses_no_held_client(node: Node) -> None:
    node.servers[TCP].shutdown(socket.SHUT_RD)
    client = node.dial("pod", "10.96.0.9", 80)
    await node.holds(1)
    await node.set_pod(is_ready=True)
    # An ordinary client gets the third refusal, which comes within 3 s.
    await asyncio.sleep(3.5)
    assert not client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    assert (held(), await node.idle_ms()) == (1, 0)
    node.servers[TCP].listen()
    assert (await node.accept())[1] == "10.244.1.3"


async def test_a_held_packet_meets_the_filters_with_the_device_by_which_it_came(node: Node) -> None:
    wall = f'type filter hook postrouting priority 0; iifname "{LAYOUT.names.pod_device(3)}" drop;'
    nftables.commit([f"table ip theirs {{ chain wall {{ {wall} }}; }}"])
    node.stack.callback(nftables.commit, ["delete table ip theirs"])
    node.dial("pod", "10.96.0.9", 80, UDP)
    await node.holds(1)
    node.dial("outside", "192.168.8.1", 80, UDP)
    await node.holds(2)
    await node.set_pod(is_ready=True)
    assert await node.receive() == (b"first", "192.168.7.2")


async def test_with_the_policy_local_a_node_port_leads_to_the_node_where_the_pod_woke(node: Node) -> None:
    node.dial("outside", "192.168.7.1", 30080, UDP)
    await node.holds(1)
    await node.set_pod(is_ready=True, node="n2")
    assert (await node.receive())[0] == b"first"


async def test_a_flow_whose_pod_fell_asleep_is_held_and_its_datagrams_keep_their_order(node: Node) -> None:
    await node.set_pod(is_ready=True)
    client = node.dial("pod", "10.96.0.9", 80, UDP)
    await node.receive()
    await node.set_pod(is_ready=False)
    words = [b"one", b"two", b"three"]
    for word in words:
        client.send(word)
    await node.holds(3)
    await node.set_pod(is_ready=True)
    assert [(await node.receive())[0] for _ in words] == words


async def test_a_flood_is_bounded_and_a_service_that_no_longer_wakes_refuses(node: Node) -> None:
    client, flood = node.dial("pod", "10.96.0.9", 80), node.dial("pod", "fd02::9", 80, UDP)
    other = node.dial("outside", "192.168.8.1", 80, UDP)
    for _ in range(SERVICE_PACKETS_MAX):
        flood.send(b"more")
        other.send(b"more")
        await asyncio.sleep(0)
    await node.holds(SERVICE_PACKETS_MAX)
    await node.set_pod(is_ready=False, wakes="")
    assert held() == 0
    await until(lambda: client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))


async def test_the_client_of_a_dead_agent_is_served_by_the_next(node: Node) -> None:
    node.dial("pod", "10.96.0.9", 80)
    await node.holds(1)
    await node.kernel.set_layout(None)
    node.start_agent()
    await node.set_pod(is_ready=False)
    assert await until(node.woken) == [WEB]
    await node.set_pod(is_ready=True)
    await node.accept()


async def test_a_node_that_gets_no_queue_says_so_and_keeps_workloads_awake(node: Node) -> None:
    await node.kernel.set_layout(None)
    with contextlib.suppress(OSError):
        while True:
            node.stack.enter_context(PacketQueue(LAYOUT))
    node.start_agent()
    await node.set_pod(is_ready=False)
    assert [event.reason for event in node.events] == ["CannotHoldConnections"]
    assert await until(node.woken) == [WEB]
    await node.set_pod(is_ready=True)
    await asyncio.sleep(0.3)
    assert await node.idle_ms() == 0


@pytest.mark.parametrize("host", ["10.96.0.9", "fd02::9"])
async def test_the_idle_time_begins_when_the_last_connection_ends(node: Node, host: str) -> None:
    now = asyncio.get_running_loop().time

    async def is_counted_from(began: float) -> None:
        # The kernel's clock has steps of up to 10 ms.
        assert await until(node.idle_ms, lambda ms: ms > 200) <= (now() - began) * 1000 + 10

    await node.set_pod(is_ready=True)
    # A probe goes to the pod's own address.
    node.dial("node", SERVER["IPv4"], 8080)
    await node.accept()
    await until(node.idle_ms, lambda ms: ms > 200)
    client, (server, _) = node.dial("pod", host, 80), await node.accept()
    await node.kernel.set_layout(None)
    node.start_agent()
    await node.set_pod(is_ready=True)
    await asyncio.sleep(0.3)
    assert await node.idle_ms() == 0
    began = now()
    client.close()
    server.close()
    await is_counted_from(began)
    began = now()
    node.dial("pod", host, 80, UDP)
    await node.receive()
    await is_counted_from(began)


def test_a_load_balancer_with_the_policy_local_wakes_a_pod_on_any_node(tmp_path: Path) -> None:
    address, wait = "10.77.0.200", netns_cluster.until
    with Lan(tmp_path, ("m", "a", "b")) as lan:
        lan.start_master(PATIENT, f"--load-balancer-pool={address}/32")
        for name in "ab":
            lan.start_agent(name, "--stop-pods")
        lan.wait_for_nodes(2)
        web = service("web", "web", 80, type="LoadBalancer", externalTrafficPolicy="Local")
        template = pod("web", "a", "web")
        metadata = {"name": "web", "annotations": {SLEEP_AFTER: "1s"}}
        spec = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
        deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}
        del template["apiVersion"], template["kind"], template["metadata"]["name"]
        lan.apply(web, deployment)
        wait(lambda: lan.greeting(address, 80))
        wait(lambda: lan.get("m", "deployment", "web")["spec"]["replicas"] == 0)
        # The node a has kept the address, and holds the connection for a pod that starts on b.
        moved = {"spec": {"template": {"spec": {"nodeName": "b"}}}}
        lan.orchestra("m", "patch", "deployment", "web", "-p", json.dumps(moved))
        port = lan.get("m", "service", "web")["spec"]["healthCheckNodePort"]
        checks = [f"http://{lan.network.address(name)}:{port}/healthz" for name in "ab"]
        wait(lambda: lan.ask("m", *checks), lambda found: found == ["200", "200"])
        assert lan.greeting(address, 80, timeout_s=DEADLINE_SECONDS)[1:] == ["10.77.0.1"]

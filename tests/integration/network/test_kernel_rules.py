"""One node's rules in a real kernel, without a master."""

import asyncio
import contextlib
import json
import os
import random
import select
import socket
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor
from ipaddress import ip_address

import pytest

from orchestra.linux.netlink import SOCK_DIAG, Netlink
from orchestra.linux.rtnetlink import Rtnetlink
from orchestra.pb import core
from orchestra_agent.network import devices
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import iptables, nftables
from orchestra_agent.network.netfilter.kernel_services import DNS_SERVER, KernelServices, has_tables
from orchestra_agent.network.netfilter.ruleset import Ruleset
from orchestra_agent.network.netfilter.shadowed_ports import ShadowedPortReporter
from orchestra_agent.network.pod_network.connection_drain import wait_for_responses
from orchestra_agent.network.pod_network.links import PodLinks
from orchestra_agent.network.routing import firewall
from orchestra_agent.network.routing.device_repair import KernelSnapshot
from orchestra_agent.network.routing.peers import PeerRoutes
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.services.endpoints import Address
from orchestra_agent.network.services.frontends import NatFrontend, NatTarget, Rank, dns_frontends
from tests.conformance.networking import becomes
from tests.needs import needs, needs_pod_network
from tests.unit.agents.network.samples import LAYOUT, random_targets
from tests.waiting import until

pytestmark = needs_pod_network

WEB = NatFrontend(ip_address("10.96.0.9"), 6, 80)
SECONDS = 20


def run(*words):
    return subprocess.run(words, check=True, capture_output=True, text=True).stdout


class Node:
    def __init__(self, stack):
        self.stack = stack
        self.rules = Ruleset(LAYOUT, "first")
        run("ip", "address", "add", str(LAYOUT.address), "dev", "lo")
        devices.make_gateway(LAYOUT)
        with Rtnetlink() as kernel:
            PeerRoutes().sync(kernel, KernelSnapshot.read(kernel), LAYOUT, [], serves_host=True)
        nftables.commit(self.rules.take_transaction().commands)

    def pod(self, number):
        with netns.entered(None):
            namespace = netns.open_current()
        self.stack.callback(os.close, namespace)
        devices.connect_pod(LAYOUT, number, namespace, 1500)
        return namespace

    def server(self, number):
        with netns.entered(self.pod(number)):
            listener = self.stack.enter_context(socket.create_server(("", 8080)))
        listener.settimeout(SECONDS)
        return listener

    def lead(self, frontend, *numbers, **more):
        endpoints = tuple(Address(f"10.244.1.{number}", 8080) for number in numbers)
        self.rules.set_frontends(
            ("default", "web"), {frontend: NatTarget(Rank.CLUSTER_IP, endpoints, **more)}
        )
        nftables.commit(self.rules.take_transaction().commands)

    def dial(self, frontend):
        """The first SYN has taken its way when this returns."""
        client = self.stack.enter_context(socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK))
        client.connect_ex((str(frontend.ip), frontend.port))
        return client


@pytest.fixture
def node():
    with netns.entered(None), contextlib.ExitStack() as stack:
        yield Node(stack)


def contents():
    """The sets of the kernel, without the numbers of endpoints, and the chains of single Services."""
    found = {}
    for item in json.loads(run("nft", "-j", "list", "ruleset"))["nftables"]:
        ((kind, each),) = item.items()
        elements = each.get("elem", [])
        if each.get("name", "").endswith("endpoints"):
            elements = [part for key, value in elements for part in (key, [key["concat"][:2], value])]
        if kind in ("set", "map") or (kind == "chain" and each["name"].startswith("service_")):
            found[each["family"], each["name"]] = sorted(map(json.dumps, elements))
    return found


@pytest.mark.parametrize("seed", range(3))
def test_many_small_changes_give_the_same_rules_as_one_big_one(node, seed):
    chance, wanted = random.Random(seed), {}
    for _ in range(25):
        for _ in range(chance.randint(1, 4)):
            owner = ("default", chance.choice("abcd"))
            wanted[owner] = random_targets(chance)
            node.rules.set_frontends(owner, wanted[owner])
        nftables.commit(node.rules.take_transaction().commands)
    stepwise, whole = contents(), Ruleset(LAYOUT, "second", with_timeouts=False)
    for owner, targets in wanted.items():
        whole.set_frontends(owner, targets)
    nftables.commit(whole.take_transaction().commands)
    assert stepwise == contents()
    assert any(elements for (_, name), elements in stepwise.items() if name.endswith("endpoints"))


def test_the_kernel_gets_every_endpoint_of_a_large_service(node):
    endpoints = tuple(Address(f"fd00::{number:x}", 8080) for number in range(1, 601))
    frontend = NatFrontend(ip_address("fd01::9"), 6, 80)
    node.rules.set_frontends(("default", "web"), {frontend: NatTarget(Rank.CLUSTER_IP, endpoints)})
    nftables.commit(node.rules.take_transaction().commands)
    # `contents` has two entries for each endpoint.
    assert len(contents()["ip6", "tcp_endpoints"]) == 2 * len(endpoints)


def test_a_late_change_of_a_dead_agent_changes_nothing(node):
    nftables.commit(Ruleset(LAYOUT, "second").take_transaction().commands)
    before = contents()
    with pytest.raises(OSError, match="nft: "):
        node.lead(WEB, 2)
    assert contents() == before


@pytest.mark.parametrize("before", ["no service", "no endpoint", "closed port", "dead pod"])
@pytest.mark.parametrize(
    "frontend", [WEB, NatFrontend(LAYOUT.address, 6, 30080)], ids=["cluster IP", "node port"]
)
def test_a_connection_that_comes_too_early_or_draws_badly_succeeds(node, frontend, before):
    listener = node.server(2)
    node.pod(3)
    if before != "no service":
        node.lead(frontend, *{"no endpoint": (), "closed port": (3,), "dead pod": (4,)}[before])
    node.dial(frontend)
    node.lead(frontend, 2)
    listener.accept()[0].close()


def test_a_repeated_syn_draws_an_endpoint_that_it_has_not_tried(node):
    """A second dead draw has a chance of 1 in 256 for each client; without the memory it would be 1 in 2."""
    node.server(2)
    node.lead(WEB, 2, 4)
    clients = [node.dial(WEB) for _ in range(100)]
    becomes(lambda: len(select.select([], clients, [], 0)[1]), len(clients))
    # The field tcpi_total_retrans of struct tcp_info.
    repeats = [struct.unpack("100xI", each.getsockopt(6, socket.TCP_INFO, 104))[0] for each in clients]
    assert repeats.count(1) > 10
    assert sum(count > 1 for count in repeats) < 8


def test_a_draw_leaves_the_marks_and_the_priority_as_they_were(node):
    listener = node.server(2)
    node.lead(WEB, 2)
    nftables.commit(
        [
            "table ip theirs { chain early { type filter hook output priority -150; ct mark set 7 meta mark set 9; }",
            "chain late { type filter hook postrouting priority 200;",
            "tcp dport 8080 ct mark 7 meta mark 9 meta priority none accept; tcp dport 8080 drop; }; }",
        ]
    )
    node.dial(WEB)
    listener.accept()[0].close()


@pytest.mark.parametrize(
    ("port", "listens", "spared"),
    [(53, None, "127.0.0.53"), (5432, "127.0.0.7", "127.0.0.7"), (5432, "0.0.0.0", "127.0.0.1")],
)
async def test_a_host_port_spares_the_programs_on_loopback(node, port, listens, spared):
    in_pod, links = node.server(2), PodLinks()
    await links.rules.set_layout(LAYOUT)
    links.publish_host_ports("uid", ["10.244.1.2"], [core.ContainerPort(containerPort=8080, hostPort=port)])
    early = listens and socket.create_server((listens, port))
    await links.loopback.scan()
    await links.rules.sync()
    with early or socket.create_server((spared, port)) as program:
        program.settimeout(SECONDS)
        others = (str(LAYOUT.address), *(["127.0.0.2"] if listens else []))
        for host, server in ((spared, program), *((each, in_pod) for each in others)):
            with socket.create_connection((host, port), SECONDS):
                server.accept()[0].close()


def test_a_port_that_stays_closed_is_refused(node):
    node.pod(3)
    node.lead(WEB, 3)
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((str(WEB.ip), WEB.port), SECONDS)


def test_an_established_connection_outlives_its_endpoint_and_the_table(node):
    listener = node.server(2)
    node.lead(WEB, 2)
    with socket.create_connection((str(WEB.ip), WEB.port), SECONDS) as client, listener.accept()[0] as server:
        node.lead(WEB)
        nftables.commit(Ruleset(LAYOUT, "second").take_transaction().commands)
        server.sendall(b"late")
        assert client.recv(4) == b"late"


def test_affinity_ends_with_its_timeout(node):
    listener = node.server(2)
    node.lead(WEB, 2, affinity_seconds=2)
    node.dial(WEB)
    assert "10.244.1.1 " in str(
        [each for (_, name), each in contents().items() if "clients" in name]
    ).replace('"', " ")
    listener.accept()[0].close()
    becomes(lambda: [each for (_, name), each in contents().items() if "clients" in name], [[]])


def test_a_pod_reaches_nothing_on_loopback_and_sends_as_no_other(node):
    with socket.socket(type=socket.SOCK_DGRAM) as private:
        private.bind(("", 5000))
        private.settimeout(SECONDS)
        with netns.entered(node.pod(2)):
            devices.set_sysctl("ipv4/conf/eth0/route_localnet", 1)
            run(
                "ip",
                "route",
                "add",
                "127.0.0.9",
                "via",
                "10.244.1.1",
                "dev",
                "eth0",
                "onlink",
                "table",
                "local",
            )
            run("ip", "address", "add", "10.244.1.7", "dev", "eth0")
            for source, to in (
                ("10.244.1.2", "127.0.0.9"),
                ("10.244.1.7", "10.244.1.1"),
                ("10.244.1.2", "10.244.1.1"),
            ):
                with socket.socket(type=socket.SOCK_DGRAM) as sender:
                    sender.bind((source, 0))
                    sender.sendto(f"{source} {to}".encode(), (to, 5000))
        assert private.recv(100) == b"10.244.1.2 10.244.1.1"


@pytest.mark.parametrize(("hook", "said"), [("forward", "between pods"), ("input", "from pods to the node")])
def test_a_firewall_is_found(node, hook, said):
    assert firewall.find_dropped_traffic(LAYOUT, (2, 3)) == ""
    nftables.commit(
        [f"table inet theirs {{ chain wall {{ type filter hook {hook} priority 0; policy drop; }}; }}"]
    )
    assert f"firewall drops IPv4 packets {said}" in firewall.find_dropped_traffic(LAYOUT, (2, 3))
    nftables.commit(['add rule inet theirs wall iifname "orch*" accept'])
    assert firewall.find_dropped_traffic(LAYOUT, (2, 3)) == ""


def test_removal_leaves_only_what_others_have_made():
    def machine():
        return (
            run("nft", "list", "ruleset"),
            run("ip", "-br", "link"),
            run("ip", "route", "show", "table", "all"),
        )

    with netns.entered(None), contextlib.ExitStack() as stack:
        nftables.commit(["table ip theirs { chain wall { accept; }; }"])
        before = machine()
        Node(stack).pod(2)
        run("ip", "address", "delete", f"{LAYOUT.address}/32", "dev", "lo")
        devices.remove(LAYOUT.names)
        assert machine() == before


def test_several_agents_remove_an_abandoned_network_at_once():
    names = LAYOUT.names
    with netns.entered(None), contextlib.ExitStack() as stack:
        Node(stack)
        tables = names.compose_table, names.vpn_table, names.mesh_table, f"{names.policy_table_prefix}1"
        nftables.commit(f"add table inet {table}" for table in tables)
        # The new threads inherit this one's network namespace.
        with ThreadPoolExecutor(4) as agents:
            list(agents.map(devices.remove_mesh, [names] * 4))
            list(agents.map(devices.remove, [names] * 4))
        assert not run("nft", "list", "tables")
        assert not devices.exists(names)


async def test_a_resolver_that_keeps_its_socket_follows_the_dns_server_to_a_new_port(node):
    gateway = str(LAYOUT.families[0].gateway)
    old, new, resolver = (node.stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)) for _ in range(3))
    rules = KernelServices(ServiceCatalog())
    await rules.set_layout(LAYOUT)
    resolver.connect((gateway, 53))

    async def serve_from(server):
        server.bind((gateway, 0))
        ports = {socket.IPPROTO_UDP: server.getsockname()[1]}
        rules.set_extra_frontends(DNS_SERVER, lambda layout: dns_frontends(layout, ports, None))
        await rules.sync()

    def reaches(server):
        resolver.send(b"query")
        return select.select([server], [], [], 0)[0]

    await serve_from(old)
    await until(lambda: reaches(old))
    await serve_from(new)
    assert not reaches(new)
    deleting = asyncio.create_task(rules.delete_stale_dns_flows())
    await until(lambda: reaches(new))
    deleting.cancel()
    await asyncio.wait([deleting])


async def test_no_client_is_refused_between_the_transactions_of_a_node_without_root(node):
    gateway = str(LAYOUT.families[0].gateway)
    dns = node.stack.enter_context(socket.create_server((gateway, 0)))
    services = [NatFrontend(ip_address(f"10.96.0.{number}"), 17, 80) for number in range(20, 25)]
    with netns.entered(node.pod(2)):
        node.stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(("", 8080))
    pod = node.pod(3)
    target = NatTarget(Rank.CLUSTER_IP, (Address("10.244.1.2", 8080),))
    clients = []

    def ask(host):
        with netns.entered(pod):
            client = node.stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        client.connect((host, 80))
        client.send(b"?")
        return client

    class AfterEachTransaction:
        def release(self):
            with netns.entered(pod):
                socket.create_connection((gateway, 53), SECONDS).close()
            clients.extend(ask(str(each.ip)) for each in services)

    rules = KernelServices(ServiceCatalog())
    await rules.set_layout(LAYOUT)
    rules.holder = AfterEachTransaction()
    rules._owners_per_transaction = 1
    ports = {socket.IPPROTO_TCP: dns.getsockname()[1]}
    rules.set_extra_frontends(DNS_SERVER, lambda layout: dns_frontends(layout, ports, None))
    for each in services:
        rules.set_extra_frontends(str(each.ip), lambda _, each=each: {each: target})
    await rules.sync()

    unknown = ask("10.96.0.99")
    assert select.select([unknown], [], [], SECONDS)[0] == [unknown]
    assert len(clients) == len(services) * (len(services) + 1)
    assert select.select(clients, [], [], 0)[0] == []


async def test_flushed_rules_come_back(node):
    rules = KernelServices(ServiceCatalog())
    await rules.set_layout(LAYOUT)
    running = asyncio.create_task(rules.run())
    await rules.sync()
    run("nft", "flush", "ruleset")
    assert not has_tables(LAYOUT)
    await asyncio.to_thread(becomes, lambda: has_tables(LAYOUT), True)
    running.cancel()
    await asyncio.wait([running])


async def test_a_change_by_another_program_is_noticed_while_the_agents_nft_runs(node, tmp_path, monkeypatch):
    """On a busy machine, nft may end long after its transaction has taken effect."""
    rules = KernelServices(ServiceCatalog())
    await rules.set_layout(LAYOUT)
    running = asyncio.create_task(rules.run())
    await asyncio.sleep(0)
    await rules.sync()
    assert rules.is_current

    real, wrapper = nftables.find_program(), tmp_path / "nft"
    chain = f"chain ip {LAYOUT.names.table} arriving"
    wrapper.write_text(f'#!/bin/sh\nrm "$0"\n{real} "$@" && {real} flush {chain}\n')
    wrapper.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    rules.set_extra_frontends(
        "pod", lambda _: {WEB: NatTarget(Rank.CLUSTER_IP, (Address("10.244.1.2", 8080),))}
    )
    await rules.sync()
    assert not wrapper.exists()
    await until(lambda: nftables.has_rules(4, LAYOUT.names.table, "arriving"))
    running.cancel()
    await asyncio.wait([running])


async def test_a_change_by_another_program_is_noticed_behind_a_large_transaction(node):
    """A busy agent reads no notifications for a while, and its socket must hold all of them."""
    rules = KernelServices(ServiceCatalog())
    await rules.set_layout(LAYOUT)
    running = asyncio.create_task(rules.run())
    await asyncio.sleep(0)
    await rules.sync()

    # Nothing yields to the event loop between these two transactions.
    addresses = ", ".join(f"10.1.{number // 256}.{number % 256}" for number in range(5000))
    nftables.commit([f"table ip other {{ set banned {{ type ipv4_addr; elements = {{ {addresses} }}; }}; }}"])
    run("nft", "flush", "chain", "ip", LAYOUT.names.table, "arriving")
    await until(lambda: nftables.has_rules(4, LAYOUT.names.table, "arriving"))
    running.cancel()
    await asyncio.wait([running])


@pytest.mark.parametrize(
    ("host", "kind", "is_covered"),
    [
        ("0.0.0.0", socket.SOCK_STREAM, True),
        (str(LAYOUT.address), socket.SOCK_STREAM, True),
        ("127.0.0.1", socket.SOCK_STREAM, False),
        ("0.0.0.0", socket.SOCK_DGRAM, False),
    ],
    ids=["all addresses", "the node's address", "another address", "another protocol"],
)
async def test_a_program_behind_a_node_port_is_reported_once(node, host, kind, is_covered):
    catalog, events = ServiceCatalog(), []
    ports = ShadowedPortReporter(catalog, lambda: LAYOUT, lambda service, event: events.append(event))
    spec = {"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 80, "nodePort": 30080}]}
    catalog.set_service(core.Service(metadata={"name": "web"}, spec=spec))
    await ports.scan()
    with socket.socket(type=kind) as program:
        program.bind((host, 30080))
        if kind == socket.SOCK_STREAM:
            program.listen()
        await ports.scan()
        await ports.scan()
    assert [event.reason for event in events] == ["NodePortCovers"] * is_covered
    assert all(f"(process {os.getpid()}) gets no clients" in event.message for event in events)


async def test_a_new_node_port_is_checked_at_once(node):
    catalog, events = ServiceCatalog(), asyncio.Queue()
    ports = ShadowedPortReporter(catalog, lambda: LAYOUT, lambda service, event: events.put_nowait(event))
    running = asyncio.create_task(ports.run())
    with socket.create_server(("", 30080)):
        spec = {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]}
        catalog.set_service(core.Service(metadata={"name": "web"}, spec=spec))
        event = await asyncio.wait_for(events.get(), SECONDS)
    assert event.message.startswith("port 30080 of node n1 forwards to the service")
    running.cancel()
    await asyncio.wait([running])


async def test_a_pod_is_drained_once_it_has_answered(node):
    with (
        socket.create_server(("127.0.0.1", 8080)) as listener,
        socket.create_connection(("127.0.0.1", 8080)),
        Netlink(SOCK_DIAG) as diagnostics,
    ):

        async def waits(ports):
            waiting = asyncio.create_task(wait_for_responses(diagnostics, ports))
            await asyncio.sleep(0)
            return waiting.cancel()

        assert (await waits(None), await waits({8080}), await waits({8081})) == (True, True, False)
        with listener.accept()[0] as server:
            assert await waits(None)
            server.sendall(b"answer")
            assert not await waits(None)


@pytest.mark.parametrize("kind", [socket.SOCK_STREAM, socket.SOCK_DGRAM], ids=["TCP", "UDP"])
@pytest.mark.parametrize(("family", "address"), [(socket.AF_INET, "10.96.0.9"), (socket.AF_INET6, "fd02::9")])
def test_a_pod_is_refused_where_no_service_is(node, kind, family, address):
    with netns.entered(node.pod(2)):
        client = node.stack.enter_context(socket.socket(family, kind))
    client.settimeout(SECONDS)

    def ask():
        client.connect((address, 80))
        client.send(b"?")
        client.recv(1)

    with pytest.raises(ConnectionRefusedError):
        ask()


@pytest.fixture
async def wall(node):
    """The node's watch over the machine's firewall, running."""
    links = PodLinks()
    links.layout, watch = LAYOUT, firewall.FirewallMonitor(links, lambda: None, lambda event: None)
    await links.rules.set_layout(LAYOUT)
    await links.rules.sync()
    tasks = [asyncio.create_task(each) for each in (links.rules.run(), watch.run(asyncio.Lock()))]
    yield watch
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)


@needs("iptables-nft", "iptables-legacy")
@pytest.mark.parametrize("variant", ["nft", "legacy"])
async def test_iptables_is_opened_when_it_begins_to_drop_and_its_owners_rules_come_first(wall, variant):
    four, six = f"iptables-{variant}", f"ip6tables-{variant}"
    own = LAYOUT.names.iptables_chain
    run(four, "-A", "FORWARD", "-s", "192.0.2.1", "-j", "DROP")
    run(four, "-A", "INPUT", "-j", "REJECT")
    await until(lambda: own("INPUT") in run(four, "-S"))
    # A change of a policy leaves the size of the table as it is.
    for program, chain in ((four, "FORWARD"), (four, "OUTPUT"), (six, "INPUT"), (six, "FORWARD")):
        run(program, "-P", chain, "DROP")
    await until(lambda: own("FORWARD") in run(four, "-S") and own("FORWARD") in run(six, "-S"))
    assert await wall.check(LAYOUT) == ""
    assert run(four, "-S", "FORWARD").splitlines()[1:] == [
        "-A FORWARD -s 192.0.2.1/32 -j DROP",
        f"-A FORWARD -j {own('FORWARD')}",
    ]
    assert iptables.accept_pod_traffic(LAYOUT) == []
    run(four, "-I", "FORWARD", "-s", "10.244.1.0/24", "-j", "DROP")
    assert "IPv4 packets between pods" in await wall.check(LAYOUT)
    iptables.remove_rules(LAYOUT.names)
    assert "ORCHESTRA" not in run(four, "-S") + run(six, "-S")


async def test_a_firewall_that_cannot_be_opened_is_named_for_as_long_as_it_drops(wall):
    run("nft", "table ip6 theirs { chain wall { type filter hook input priority 0; policy drop; }; }")
    await until(lambda: "drops IPv6 packets from pods to the node's DNS" in wall.problem)
    run("nft", "flush ruleset")
    await until(lambda: not wall.problem)

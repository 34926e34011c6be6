"""The rules of the iptables chain INPUT hold for the ports that a node DNATs, in a real kernel."""

import asyncio
import contextlib
import itertools
import os
import random
import select
import socket
import subprocess
from ipaddress import ip_address

import pytest

from orchestra_agent.network import devices
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import iptables, nftables
from orchestra_agent.network.pod_network.links import PodLinks
from orchestra_agent.network.routing.firewall import FirewallMonitor
from orchestra_agent.network.routing.incoming_rules import IncomingRules
from orchestra_agent.network.services.endpoints import Address
from orchestra_agent.network.services.frontends import NatFrontend, NatTarget, Rank
from tests.integration.network.test_kernel_rules import SECONDS, Node, run
from tests.needs import needs, needs_pod_network
from tests.unit.agents.network.samples import LAYOUT
from tests.waiting import until

pytestmark = [needs_pod_network, needs("iptables-nft", "iptables-legacy")]

TCP, UDP = 6, 17
PORTS = (8081, 8082, 9000)
POD_PORT = 8080
# A port that no rule of a test denies.
FREE_PORT = 7
POD = {4: "10.244.1.2", 6: "fd01:0:0:1::2"}
# The beginning of the addresses on each of the machine's two links. The machine has 1, and clients 2 and 3.
LINKS = {4: ("192.0.2.", "203.0.113."), 6: ("2001:db8:a::", "2001:db8:b::")}
CLIENTS = list(itertools.product((0, 1), (2, 3)))


class Machine(Node):
    """A node with a pod that listens, and with clients behind eth0 and eth1."""

    def __init__(self, stack):
        super().__init__(stack)
        self.source_ports = itertools.count(10000)
        with netns.entered(None):
            self.outside = netns.open_current()
        stack.callback(os.close, self.outside)
        for link in (0, 1):
            peer = f"peer name eth{link} netns /proc/{os.getpid()}/fd/{self.outside}"
            run(*f"ip link add eth{link} type veth {peer}".split())
            self._configure(link, 1)
            with netns.entered(self.outside):
                self._configure(link, 2, 3)
        self.listeners = [self.listen(port, protocol) for port in PORTS for protocol in (TCP, UDP)]
        self.pod_namespace = self.pod(2)
        with netns.entered(self.pod_namespace):
            self.listeners += [self.listen(POD_PORT, protocol) for protocol in (TCP, UDP)]
        self.publish()

    def _configure(self, link, *hosts):
        commands = [f"link set eth{link} up"]
        for host in hosts:
            commands.append(f"address add {LINKS[4][link]}{host}/24 dev eth{link}")
            commands.append(f"address add {LINKS[6][link]}{host}/64 dev eth{link} nodad")
        # With fixed neighbors, no packet waits for ARP, and no rule can block neighbor discovery.
        commands.append(f"link set eth{link} address 02:00:00:00:00:0{hosts[0]}")
        for version, host in itertools.product((4, 6), {1, 2, 3} - set(hosts)):
            address = f"{LINKS[version][link]}{host}"
            commands.append(f"neighbor add {address} lladdr 02:00:00:00:00:0{min(host, 2)} dev eth{link}")
        subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)

    def listen(self, port, protocol):
        kind = socket.SOCK_STREAM if protocol == TCP else socket.SOCK_DGRAM
        listener = self.stack.enter_context(socket.socket(socket.AF_INET6, kind | socket.SOCK_NONBLOCK))
        listener.bind(("::", port))
        if protocol == TCP:
            listener.listen(128)
        return listener

    def publish(self, *ports, endpoints=None, **more):
        """DNATs these ports to the pod. At the others, the machine's own sockets get the connections."""
        frontends = {}
        for version, link, protocol in itertools.product((4, 6), (0, 1), (TCP, UDP)):
            address = ip_address(f"{LINKS[version][link]}1")
            pod = Address(POD[version], POD_PORT)
            frontends[NatFrontend(address, protocol, FREE_PORT)] = NatTarget(Rank.NODE, (pod,))
            target = NatTarget(Rank.NODE, (endpoints[version] if endpoints else pod,), **more)
            frontends |= {NatFrontend(address, protocol, port): target for port in ports}
        self.rules.set_frontends(("default", "web"), frontends)
        nftables.commit(self.rules.take_transaction().commands)

    def client(self, stack, version, link, host, protocol):
        family = socket.AF_INET if version == 4 else socket.AF_INET6
        with netns.entered(self.outside):
            client = socket.socket(family, socket.SOCK_STREAM if protocol == TCP else socket.SOCK_DGRAM)
        stack.enter_context(client)
        # A port is never used twice, so that each probe is a new connection.
        client.bind((f"{LINKS[version][link]}{host}", next(self.source_ports)))
        return client

    def served(self, version, ports=PORTS):
        """Returns the link, the client, the protocol and the port of each connection that arrives."""
        probes = {}
        with contextlib.ExitStack() as stack:
            for (link, host), protocol, port in itertools.product(CLIENTS, (TCP, UDP), ports):
                client = self.client(stack, version, link, host, protocol)
                probes[client] = (link, host, protocol, port)
                client.setblocking(False)
                client.connect_ex((f"{LINKS[version][link]}1", port))
                if protocol == UDP:
                    client.send(repr(probes[client]).encode())
            # A processor handles packets in order, so the probes have had their answers when this has.
            last = self.client(stack, version, 0, 2, TCP)
            last.settimeout(SECONDS)
            last.connect((f"{LINKS[version][0]}1", FREE_PORT))
            received = self._drain()
            return {
                probe
                for client, probe in probes.items()
                if (_is_connected(client) if probe[2] == TCP else repr(probe).encode() in received)
            }

    def _drain(self):
        received = set()
        while ready := select.select(self.listeners, [], [], 0)[0]:
            for listener in ready:
                if listener.type == socket.SOCK_STREAM:
                    listener.accept()[0].close()
                else:
                    received.add(listener.recv(100))
        return received

    def open_ports(self, version=4):
        return {port for _, _, _, port in self.served(version)}


def _is_connected(client):
    # The first byte of struct tcp_info is the state: 2 is SYN_SENT, and 7 is CLOSE.
    return client.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] not in (2, 7)


@pytest.fixture
def machine():
    processors = os.sched_getaffinity(0)
    with netns.entered(None), contextlib.ExitStack() as stack:
        stack.callback(os.sched_setaffinity, 0, processors)
        os.sched_setaffinity(0, {max(processors)})
        yield Machine(stack)


def load(rules, version=4, backend="nft", policy="ACCEPT"):
    """Replaces the filter table, and lets the node react as its monitor would."""
    chains = [f":{name} - [0:0]" for name in ("outer", "inner", "banned")]
    lines = ["*filter", f":INPUT {policy} [0:0]", f":FORWARD {policy} [0:0]", *chains]
    lines += [f"-A INPUT -p tcp --dport {FREE_PORT} -j ACCEPT", *rules, "COMMIT", ""]
    program = f"{'iptables' if version == 4 else 'ip6tables'}-{backend}-restore"
    subprocess.run([program], input="\n".join(lines), text=True, check=True)


def apply_rules(nodes=(), ports=None):
    iptables.accept_pod_traffic(LAYOUT, ports)
    incoming = IncomingRules()
    incoming.update(LAYOUT, nodes)
    assert incoming.is_current(LAYOUT), incoming.warnings(LAYOUT)
    return incoming


def random_matches(chance, version, with_unknown):
    """Returns matches of which at least one names an interface, an address or a port."""
    link = chance.choice(LINKS[version])
    network = f"{link}0/24" if version == 4 else f"{link}/64"
    protocol = chance.choice(("tcp", "udp"))
    negation = lambda: chance.choice(("", "", "", "!"))  # noqa: E731
    ports = (f"{negation()} --dport {chance.choice((*PORTS, POD_PORT, '8000:8081', '8082:9000'))}",)
    ports += (f"-m multiport {negation()} --dports 22,8080:8081,{chance.choice(PORTS)}",)
    specific = [
        f"{negation()} -i {chance.choice(('eth0', 'eth1', 'eth+', 'wlan0'))}",
        f"{negation()} -s {chance.choice((f'{link}2', f'{link}3', network))}",
        f"{negation()} -d {chance.choice((f'{link}1', network, POD[version]))}",
        f"-m iprange {negation()} --src-range {link}3-{link}9",
    ]
    port_match = chance.choice((*ports, *ports, f"{negation()} --sport 1024:65000"))
    chosen = chance.sample(specific, chance.choice((0, 1, 1, 2)))
    if not chosen or chance.random() < 0.5:
        flags = chance.choice(("", "", "--syn", "! --syn")) if protocol == "tcp" else ""
        chosen.append(f"-p {protocol} {flags} {port_match}")
    further = ["-m conntrack --ctstate NEW", "-m state --state INVALID", "-m addrtype --dst-type LOCAL"]
    further += ['-m comment --comment "a \\" -j ACCEPT"', "-m comment --comment -j", "", "", ""]
    if with_unknown:
        further += ["-m mark --mark 1", "-m mark ! --mark 1"] * 2
    return " ".join((*chosen, chance.choice(further)))


def random_rules(chance, version, with_unknown):
    rules = ["-A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT", "-A banned -j DROP"]
    for chain, callees in (("INPUT", ("outer", "inner")), ("outer", ("inner",)), ("inner", ())):
        targets = [
            "-j ACCEPT",
            "-j DROP",
            "-j DROP",
            "-j REJECT",
            "-j RETURN",
            "-j banned",
            "-j MARK --or-mark 2",
        ]
        targets += (f"{verb} {callee}" for callee in callees for verb in ("-j", "-g"))
        for _ in range(chance.randint(1, 6)):
            matches = random_matches(chance, version, with_unknown)
            rules.append(f"-A {chain} {matches} {chance.choice(targets)}")
        rules += (f"-A {chain} -j {callee}" for callee in callees if chance.random() < 0.5)
    return rules


@pytest.mark.parametrize("backend", ["nft", "legacy"])
@pytest.mark.parametrize("version", [4, 6])
def test_a_published_port_gets_the_verdict_of_a_local_socket(machine, version, backend):
    first, last = map(int, os.environ.get("ORCHESTRA_TEST_SEEDS", "0..8").split(".."))
    verdicts = set()
    for seed in range(first, last):
        chance = random.Random(f"{seed} {version} {backend}")
        rules = random_rules(chance, version, with_unknown=seed % 4 == 3)
        machine.publish()
        iptables.remove_rules(LAYOUT.names)
        load(rules, version, backend)
        local = machine.served(version)

        machine.publish(*PORTS)
        defaults = chance.choice(
            ([], ["-A INPUT -j REJECT"], ["-A INPUT -p udp -j DROP", "-A INPUT -j banned"])
        )
        # Neighbor discovery between the node and its pod has to pass.
        icmp = ["-I INPUT -p ipv6-icmp -j ACCEPT"]
        load([*rules, *defaults, *icmp], version, backend, chance.choice(("ACCEPT", "DROP")))
        warnings = apply_rules().warnings(LAYOUT)
        published = machine.served(version)
        # With a rule that is not understood, more may be closed, but only with a warning.
        assert published <= local if warnings else published == local, (seed, rules)
        assert seed % 4 == 3 or not warnings
        verdicts.add(frozenset(local))
    assert len(verdicts) > 2


@pytest.mark.parametrize("version", [4, 6])
def test_a_rejected_client_is_told_at_once(machine, version):
    machine.publish(8081)
    load(["-A INPUT -p tcp --dport 8081 -j REJECT --reject-with tcp-reset"], version)
    apply_rules()
    client = machine.client(machine.stack, version, 0, 2, TCP)
    client.settimeout(SECONDS)
    with pytest.raises(ConnectionRefusedError):
        client.connect((f"{LINKS[version][0]}1", 8081))


@pytest.mark.parametrize("affinity_seconds", [0, 60])
def test_the_rules_hold_for_an_endpoint_that_is_no_pod(machine, affinity_seconds):
    endpoints = {version: Address(f"{LINKS[version][1]}1", 9000) for version in (4, 6)}
    machine.publish(8081, 8082, endpoints=endpoints, affinity_seconds=affinity_seconds)
    load(["-A INPUT -p tcp --dport 8081 -j DROP", "-A INPUT -p udp --dport 8081 -j DROP"])
    apply_rules()
    assert machine.open_ports() == {8082, 9000}


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        # The rules of `ufw limit 8081`.
        (
            [
                "-A banned -j REJECT",
                "-A INPUT -p tcp --dport 8081 -m recent --update --seconds 30 --hitcount 6 -j banned",
                "-A INPUT -p udp --dport 8081 -m recent --update --seconds 30 --hitcount 6 -j banned",
                "-A INPUT -j ACCEPT",
            ],
            {8082, 9000},
        ),
        (["-A INPUT -m mark --mark 1 -j DROP"], set()),
    ],
)
def test_a_rule_that_cannot_be_copied_closes_its_ports(machine, rules, expected):
    machine.publish(*PORTS)
    load(rules)
    apply_rules()
    assert machine.open_ports() == expected


def test_rules_that_cannot_be_translated_close_all_ports(machine):
    machine.publish(*PORTS)
    chains = [f"-N c{n}" for n in range(15)]
    load([*chains, "-A INPUT -j c0", *(f"-A c{n} -j c{n + 1}" for n in range(14))], backend="legacy")
    incoming = IncomingRules()
    incoming.update(LAYOUT, [ip_address("192.0.2.2")])
    assert "nested" in incoming.warnings(LAYOUT)[0]
    assert {(link, host) for link, host, _, _ in machine.served(4)} == {(0, 2)}


def test_a_saved_ruleset_can_be_loaded_again(machine):
    load(["-A INPUT -d 192.0.2.1 -p udp --sport 67 --dport 68:70 -j DROP"])
    apply_rules()
    saved = run("nft", "list", "table", "ip", LAYOUT.names.incoming_table("nft"))
    nftables.commit([saved])


def test_pods_nodes_and_the_ports_of_other_programs_are_not_affected(machine):
    machine.publish(8081)
    run("nft", "table ip docker { chain in { type nat hook prerouting priority -100; tcp dport 8082 redirect to 9000; }; }")  # fmt: skip
    load(["-A INPUT -p tcp --dport 8081:8082 -j DROP", "-A INPUT -p udp --dport 8081:8082 -j DROP"])
    apply_rules(nodes=[ip_address("192.0.2.3")])
    assert machine.served(4, [8081]) == {(0, 3, TCP, 8081), (0, 3, UDP, 8081)}
    assert machine.served(4, [8082]) == {(link, host, TCP, 8082) for link, host in CLIENTS}
    socket.create_connection(("192.0.2.1", 8081), SECONDS).close()
    with netns.entered(machine.pod(3)):
        socket.create_connection(("192.0.2.1", 8081), SECONDS).close()


def test_a_denial_beats_a_port_that_the_agent_opens(machine):
    # As with ufw, a chain with a default drop comes before the administrator's rules.
    rules = ["-A INPUT -j outer", "-A outer -m addrtype --dst-type LOCAL -j RETURN", "-A outer -j DROP"]
    rules += ["-A INPUT -p tcp --dport 8081 -j DROP", "-A INPUT -s 192.0.2.3 -j DROP"]
    load(rules, policy="DROP")
    iptables.accept_pod_traffic(LAYOUT, {8081, 8082}, {"INPUT": ["-p udp -m udp --dport 9000"]})
    IncomingRules().update(LAYOUT, ())
    allowed = [client for client in CLIENTS if client != (0, 3)]
    assert machine.served(4) == {
        (*client, *port) for client in allowed for port in ((TCP, 8082), (UDP, 9000))
    }


def test_both_backends_hold_until_the_pod_network_is_removed(machine):
    machine.publish(*PORTS)
    for backend, port in (("nft", 8081), ("legacy", 8082)):
        rules = [f"-A INPUT -p {protocol} --dport {port} -j DROP" for protocol in ("tcp", "udp")]
        load([*rules, "-A INPUT -j ACCEPT"], backend=backend)
    apply_rules()
    assert machine.open_ports() == {9000}
    devices.remove(LAYOUT.names)
    assert "orchestra" not in run("nft", "list", "tables")


def test_the_fingerprint_of_legacy_rules_changes_with_a_port_but_not_with_traffic(machine):
    for version in (4, 6):
        load(["-A INPUT -p tcp --dport 8081 -j DROP", "-A INPUT -m limit --limit 1/s"], version, "legacy")
        before = iptables.legacy_fingerprint(version)
        machine.served(version)
        assert iptables.legacy_fingerprint(version) == before
        load(["-A INPUT -p tcp --dport 8082 -j DROP", "-A INPUT -m limit --limit 1/s"], version, "legacy")
        assert iptables.legacy_fingerprint(version) != before


async def test_the_monitor_follows_changes_and_reports_what_it_cannot_apply(machine):
    events = []
    links = PodLinks()
    links.layout = LAYOUT
    reported = []
    monitor = FirewallMonitor(links, lambda: reported.append(monitor.closed_ports), events.append)
    await links.rules.set_layout(LAYOUT)
    target = NatTarget(Rank.NODE, (Address(POD[4], POD_PORT),))
    links.rules.set_extra_frontends("web", lambda _: {NatFrontend(LAYOUT.address, TCP, 8081): target})
    await links.rules.sync()
    tasks = [asyncio.create_task(each) for each in (links.rules.run(), monitor.run(asyncio.Lock()))]
    try:
        limited = [f"-A INPUT -p tcp --dport {port} -m recent --update -j DROP" for port in (22, 8081)]
        load([*limited, "-A INPUT -s 192.0.2.9 -j DROP"])
        await until(lambda: events)
        assert "192.0.2.9 drop" in run("nft", "list", "table", "ip", LAYOUT.names.incoming_table("nft"))
        (event,) = events
        assert event.reason == "FirewallRuleNotApplied"
        assert event.message.startswith("IPv4 port 8081/tcp is closed")
        assert "--dport 8081 -m recent" in event.message
        assert "--dport 8081 -m recent" in reported[-1]
        load(["-A INPUT -p tcp --dport 8081 -j ACCEPT", *limited])
        await until(lambda: not reported[-1])
        load([])
        await until(lambda: "orchestra-incoming" not in run("nft", "list", "tables"))
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

"""The kernel's verdicts on real packets, beside those of `orchestra can-reach`."""

import contextlib
import itertools
import random
import socket
from collections import Counter

import pytest

from orchestra.objects.traffic.verdicts import PolicyEvaluator
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter.conntrack import ConntrackEntry
from orchestra_agent.network.policies import flows, table
from orchestra_agent.network.policies.drops import Drop
from orchestra_agent.network.services.endpoints import Address
from tests.integration.network.policy_rig import (
    HOSTS,
    NUMBERS,
    OUTSIDE,
    SERVICE_PORT,
    TARGET_PORT,
    Rig,
    addresses,
    cluster_ips,
)
from tests.needs import needs_pod_network
from tests.unit.objects.traffic.making import namespace, node, pod, policy
from tests.unit.objects.traffic.test_node_needs import (
    BLOCKS,
    LABELS,
    NAMESPACES,
    PORTS,
    Cluster,
    selector,
    some,
)
from tests.variants import exhaustive_except
from tests.waiting import DEADLINE_SECONDS, until_blocking

pytestmark = needs_pod_network

PLACES = tuple(itertools.product((1, 2), HOSTS))
MORE_BLOCKS = (
    *BLOCKS,
    {"cidr": "0.0.0.0/0"},
    {"cidr": "192.0.2.0/24", "except": ["192.0.2.1/32"]},
    {"cidr": "10.1.1.4/30"},
    {"cidr": "fd00:1::/126"},
    {"cidr": "fd00::/8", "except": ["fd00:1::3/128", "fd99::/64"]},
)
MORE_PORTS = (
    *PORTS,
    {"port": 53, "protocol": "UDP"},
    {"port": 81},
    {"port": 79, "endPort": 81, "protocol": "UDP"},
    {"port": 80, "protocol": "SCTP"},
    {"port": 81, "endPort": 65535, "protocol": "SCTP"},
)
PROBED_PORTS = (49, 50, 53, 53, 79, 80, 80, 80, 81, 81, 82, 65535)
CLOSED = "{podSelector: {}, policyTypes: [Ingress, Egress]}"


class Trial:
    """A cluster's objects, whose orders pass from the leader's compiler to the kernels of a rig."""

    def __init__(self, rig):
        self.rig, self.cluster = rig, Cluster()
        self.cluster.received.update({f"n{number}": each for number, each in rig.nodes.items()})
        for each in (*map(node, rig.nodes), *map(namespace, NAMESPACES)):
            self.cluster.set(each)
        self._pods = {}

    def set_pod(self, place, name="", labels="", **ports):
        """Replaces the pod at a place, or only removes it if there is no name."""
        roster = self.rig.nodes[place[0]].pods
        if old := self._pods.pop(place, None):
            self.cluster.set(old, removed=True)
            roster.remove_pod(old.metadata.uid)
        if name:
            made = self._pods[place] = pod(name, labels, " ".join(addresses(*place)), f"n{place[0]}", **ports)
            made.metadata.uid = name
            self.cluster.set(made)
            roster.set_pod(made, place[1])

    def sync(self, **how):
        for each in self.rig.nodes.values():
            each.sync(**how)

    def passing(self, sent, expected):
        """Returns which of the packets arrive, once all expected ones have. sent: id -> destination."""
        found = set()

        def look():
            found.update(each for each, address in self.rig.arrived() if sent.get(each) == address)
            return set(expected) - found

        until_blocking(look, lambda missing: not missing)
        return found

    def has_pod(self, place):
        return place in self._pods


@pytest.fixture
def trial():
    with contextlib.ExitStack() as stack:
        yield Trial(Rig(stack))


def random_policy(rng):
    def peer():
        fields = some(rng, ("podSelector", "namespaceSelector"))
        return {field: selector(rng) for field in fields} or {"ipBlock": rng.choice(MORE_BLOCKS)}

    def rules(peers):
        return [
            {peers: [peer() for _ in range(rng.choice((0, 1, 1, 2, 3)))], "ports": some(rng, MORE_PORTS, 3)}
            for _ in range(rng.randint(0, 3))
        ]

    spec = {"podSelector": selector(rng), "ingress": rules("from"), "egress": rules("to")}
    spec["policyTypes"] = rng.choice((["Ingress"], ["Egress"], ["Ingress", "Egress"]))
    return policy(f"{rng.choice(NAMESPACES)}/p{rng.randrange(3)}", spec)


def change(trial, rng, kind, place):
    labels = ",".join(f"{key}={rng.choice(LABELS[key])}" for key in some(rng, LABELS))
    if kind == "pod":
        trial.set_pod(
            place, f"{rng.choice(NAMESPACES)}/p{place[0]}{place[1]}", labels, http=rng.choice((80, 81))
        )
    elif kind == "no pod":
        trial.set_pod(place)
    elif kind == "namespace":
        trial.cluster.set(namespace(rng.choice(NAMESPACES), labels))
    elif kind == "sweep":
        trial.cluster.sweep_twice()
    else:
        made = random_policy(rng)
        is_known = (made.metadata.namespace, made.metadata.name) in trial.cluster.policies
        trial.cluster.set(made, removed=is_known and kind == "no policy")


def probes(trial, rng, count):
    """Yields a source, a destination, a protocol, a port, and the address of a Service or ""."""
    places = list(filter(trial.has_pod, PLACES))
    for _ in range(count):
        place, family = rng.choice(places), rng.randrange(2)
        own, protocol = addresses(*place)[family], rng.choice(("TCP", "TCP", "UDP", "UDP", "SCTP", "ICMP"))
        other = addresses(*rng.choice(places))[family]
        if protocol in ("TCP", "UDP") and rng.random() < 0.15:
            yield other, own, protocol, TARGET_PORT, cluster_ips(*place)[family]
            continue
        if own == other or rng.random() < 0.4:
            other = rng.choice([each for each in trial.rig.places if (":" in each) == family and each != own])
        yield *rng.sample((own, other), 2), protocol, rng.choice(PROBED_PORTS) * (protocol != "ICMP"), ""


def disagreements(trial, rng, count, tally):
    """Returns the probes that pass although they should not. It fails if one is lost that should pass."""
    world, sent, verdicts = PolicyEvaluator(*trial.cluster.objects), {}, {}
    checkers = [
        (each, flows.FlowChecker(each.layout, each.installer.model)) for each in trial.rig.nodes.values()
    ]
    for probe in probes(trial, rng, count):
        source, destination, protocol, port, service = probe
        each = trial.rig.send(source, destination, protocol, SERVICE_PORT if service else port, to=service)
        passes = world.between(*probe[:4]).passes
        sent[each], verdicts[each] = destination, (probe, passes)
        tally[protocol, ":" in source, passes] += 1
        ends = Address(source, 1024), Address(destination, port)
        flow, forbids = ConntrackEntry(NUMBERS.get(protocol, 1), *ends, *ends[::-1], b""), False
        for checked_node, checker in checkers:
            with netns.entered(checked_node.namespace):
                forbids |= checker.forbids(flow)
        assert forbids != passes, probe
    found = trial.passing(sent, [each for each, (_, passes) in verdicts.items() if passes])
    return [probe for each, (probe, passes) in verdicts.items() if each in found and not passes]


def populate(trial, rng):
    for place in PLACES:
        change(trial, rng, "pod", place)
    for _ in range(6):
        change(trial, rng, "policy", None)
    trial.sync()


@pytest.mark.parametrize("seed", exhaustive_except([0], range(3)))
def test_the_kernel_decides_as_the_explaining_command_does(trial, seed):
    rng, tally = random.Random(seed), Counter()
    populate(trial, rng)
    kinds = ("pod", "pod", "pod", "no pod", "namespace", "policy", "policy", "policy", "no policy", "sweep")
    for step in range(25):
        assert disagreements(trial, rng, 120, tally) == []
        for _ in range(rng.randint(1, 3)):
            # One pod always stays.
            kind = rng.choice(kinds)
            change(trial, rng, kind, rng.choice(PLACES[kind == "no pod" :]))
        trial.sync(rebuild=step == 15)
    assert len(tally) == 16
    # The changes have left nothing behind.
    for each in trial.cluster.objects[0]:
        trial.cluster.set(each, removed=True)
    trial.sync()
    for each in trial.rig.nodes.values():
        listed = each.nft("list", "table", "inet", each.installer.name)
        filled = [part.split()[1] for part in listed.split("\n\n") if "elements" in part]
        assert [name for name in filled if name != "pace" and "dropped" not in name] == []


def test_the_comparison_finds_a_planted_fault(trial, monkeypatch):
    right = table.port_elements
    monkeypatch.setattr(table, "port_elements", lambda *span: right(*span[:3], span[3] + 1))
    trial.set_pod((1, 2), "a/server")
    trial.set_pod((2, 2), "b/client")
    trial.cluster.set(policy("a/p", "{podSelector: {}, ingress: [{ports: [{port: 50, endPort: 80}]}]}"))
    trial.sync()
    found = disagreements(trial, random.Random(1), 600, Counter())
    assert {probe[2:4] for probe in found} == {("TCP", 81)}


@pytest.fixture
def pair(trial):
    """The server on node 1 takes the client, and no other pod."""
    trial.set_pod((1, 2), "a/server")
    trial.set_pod((1, 3), "b/client", "app=x")
    trial.set_pod((1, 4), "b/other")
    allowed = "{namespaceSelector: {}, podSelector: {matchLabels: {app: x}}}"
    trial.cluster.set(policy("a/p", f"{{podSelector: {{}}, ingress: [{{from: [{allowed}]}}]}}"))
    trial.sync()
    return trial


@pytest.mark.parametrize("family", [0, 1], ids=["IPv4", "IPv6"])
def test_a_forged_source_gets_into_no_new_flow_and_no_old_one(pair, family):
    rig, (server, client, other) = pair.rig, (addresses(1, host)[family] for host in HOSTS)
    with netns.entered(rig.places[other]):
        forger = socket.socket((socket.AF_INET, socket.AF_INET6)[family], socket.SOCK_RAW, 17)
    with forger:
        # IP_TRANSPARENT or IPV6_TRANSPARENT
        forger.setsockopt(*((socket.SOL_IP, 19), (socket.IPPROTO_IPV6, 75))[family], 1)
        forger.bind((client, 0))
        real = rig.send(client, server, "UDP", 80, source_port=4000)
        answer = rig.send(server, client, "UDP", 4000, source_port=80)
        pair.passing({real: server, answer: client}, [real, answer])
        sent = [rig.send(client, server, "UDP", 80, source_port=port, sender=forger) for port in (4000, 4001)]
    last = rig.send(client, server, "UDP", 80)
    assert pair.passing(dict.fromkeys([*sent, last], server), [last]) == {last}


@pytest.mark.parametrize("family", [0, 1], ids=["IPv4", "IPv6"])
@pytest.mark.parametrize("kind", [socket.SOCK_DGRAM, socket.SOCK_STREAM], ids=["UDP", "TCP"])
def test_a_connection_ends_when_it_is_forbidden_and_no_other_does(pair, family, kind):
    pair.set_pod((1, 4), "b/other", "app=x")
    pair.sync()
    rig, (server, *clients) = pair.rig, (addresses(1, host)[family] for host in HOSTS)
    links = []
    for port, source in enumerate((*clients, addresses(1, 1)[family]), 80):
        near, far = rig.socket(source, kind), rig.socket(server, kind, port=port)
        if kind == socket.SOCK_STREAM:
            far.listen()
        near.connect((server, port))
        far = far.accept()[0] if kind == socket.SOCK_STREAM else far
        if kind == socket.SOCK_DGRAM:
            far.connect(near.getsockname())
        links.append((near, far))

    def exchange(near, far):
        # Datagrams of this size are sent in fragments.
        for sender, receiver in ((near, far), (far, near)):
            sender.sendall(bytes(4000))
            receiver.settimeout(DEADLINE_SECONDS)
            left = 4000
            while left:
                left -= len(receiver.recv(left))

    for link in links:
        exchange(*link)
    pair.set_pod((1, 3), "b/client")
    pair.sync()
    rig.nodes[1].end_forbidden()
    # The server speaks first, which must not open the way back.
    for each in reversed(links[0]):
        each.send(b"?")
    for link in links[1:]:
        exchange(*link)
    for each in links[0]:
        each.setblocking(False)
        with pytest.raises(BlockingIOError):
            each.recv(1)
    for _, far in links:
        far.close()


def test_drops_are_counted_and_a_scan_leaves_room_for_others(pair):
    rig, first = pair.rig, pair.rig.nodes[1]
    pair.cluster.set(policy("b/closed", CLOSED))
    pair.sync()
    for port in range(1000, 6000):
        rig.send(OUTSIDE[0], "10.1.1.2", "TCP", port)
    for _ in range(3):
        rig.send("10.1.1.3", "10.1.1.1", "UDP", 53)
    rig.send(OUTSIDE[1], "fd00:1::4", "ICMP", 0)
    found = Counter()

    def others():
        for device, drop, packets in first.installer.take_drops():
            found[int(device[-3:], 16), drop] += packets
        return {key: packets for key, packets in found.items() if key[0] != 2}

    wanted = {(3, Drop("egress", "10.1.1.1", 17, 53)): 3, (4, Drop("ingress", OUTSIDE[1], 58, 0)): 1}
    until_blocking(others, lambda seen: seen == wanted)
    assert 40 <= len(found) - 2 < 2500
    assert first.installer.take_drops() == []

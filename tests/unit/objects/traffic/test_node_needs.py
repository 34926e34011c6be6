"""The orders for nodes: they say what the verdicts say, and a change costs little."""

import random
from collections import defaultdict, deque
from collections.abc import Iterable
from itertools import chain

import pytest

from orchestra.objects.traffic.compiling import compile_policy
from orchestra.objects.traffic.node_needs import NodePolicyTracker
from orchestra.objects.traffic.peers import Role
from orchestra.objects.traffic.verdicts import PolicyEvaluator, Reason
from orchestra.pb import core, networking
from orchestra.pb import policies_v1_pb2 as wire
from tests.unit.objects.traffic.making import Receiver, namespace, node, pod, policy

NAMESPACES = ("a", "b", "kube-system")
LABELS = {"app": ("x", "y"), "k8s-app": ("kube-dns",), "app.kubernetes.io/name": ("orchestra-proxy",)}
BLOCKS = (
    {"cidr": "0.0.0.0/0", "except": ["10.1.1.0/24", "10.1.1.4/30", "10.1.2.3/32"]},
    {"cidr": "10.1.1.0/30"},
    {"cidr": "10.1.2.7/16", "except": ["10.1.0.0/23"]},
    {"cidr": "::/0", "except": ["fd00:2::/64"]},
)
PORTS = (
    {"port": 80},
    {"port": 50, "endPort": 80},
    {"port": "http"},
    {"protocol": "UDP"},
    {"port": "dns", "protocol": "UDP"},
)


def entries_for(
    node: str,
    policies: Iterable[networking.NetworkPolicy],
    pods: Iterable[core.Pod],
    namespaces: Iterable[core.Namespace],
    nodes: Iterable[core.Node] = (),
) -> list[wire.Piece]:
    """Returns all updates that a node needs in a cluster with these objects."""
    tracker = NodePolicyTracker(send=lambda _nodes, _update: None)
    changes = chain(
        (tracker.set_namespace(each.metadata.name, dict(each.metadata.labels)) for each in namespaces),
        (tracker.set_node(each.metadata.name, each) for each in nodes),
        (tracker.set_pod((each.metadata.namespace, each.metadata.name), each) for each in pods),
        (
            tracker.set_policy((each.metadata.namespace, each.metadata.name), compile_policy(each))
            for each in policies
        ),
    )
    # Exhaust all generators.
    deque(chain.from_iterable(changes), maxlen=0)
    return [wire.Piece.FromString(update.encoded_entry) for update in tracker.updates_for(node)]


class Cluster:
    """Objects, the Needs that follow them, and what each node has received."""

    def __init__(self):
        self.policies, self.pods, self.namespaces, self.nodes = {}, {}, {}, {}
        self.received, self.sent, self.steps = defaultdict(Receiver), [], 0
        self.needs = NodePolicyTracker(self._send)

    def _send(self, nodes, order):
        for name in nodes:
            self.received[name].take(order.encoded_entry, order.removed)
            self.sent.append(
                (name, wire.Piece.FromString(order.encoded_entry).WhichOneof("piece"), order.removed)
            )

    def do(self, steps):
        self.steps += sum(1 for _ in steps)

    def set(self, obj, *, removed=False):
        key, kept = (obj.metadata.namespace, obj.metadata.name), None if removed else obj
        match type(obj).__name__:
            case "Pod":
                table, steps = self.pods, self.needs.set_pod(key, kept)
            case "Node":
                table, steps = self.nodes, self.needs.set_node(key[1], kept)
            case "Namespace":
                table, steps = (
                    self.namespaces,
                    self.needs.set_namespace(key[1], kept and dict(obj.metadata.labels)),
                )
            case _:
                table, steps = self.policies, self.needs.set_policy(key, kept and compile_policy(obj))
        table[key] = obj
        if removed:
            del table[key]
        self.do(steps)

    def sweep_twice(self):
        self.do(self.needs.sweep())
        self.do(self.needs.sweep())

    @property
    def objects(self):
        return [list(each.values()) for each in (self.policies, self.pods, self.namespaces, self.nodes)]


def some(rng, choices, most=2):
    return rng.sample(list(choices), rng.randint(0, most))


def selector(rng):
    def expression(key):
        operator = rng.choice(("In", "In", "NotIn", "Exists", "DoesNotExist"))
        values = rng.sample(LABELS[key], rng.randint(1, len(LABELS[key]))) if operator.endswith("In") else []
        return {"key": key, "operator": operator, "values": values}

    return {"matchExpressions": [expression(key) for key in some(rng, LABELS, rng.choice((1, 1, 2)))]}


def rules(rng, peers):
    def peer():
        fields = some(rng, ("podSelector", "namespaceSelector"))
        return {field: selector(rng) for field in fields} or {"ipBlock": rng.choice(BLOCKS)}

    return [
        {peers: [peer() for _ in range(rng.randint(0, 2))], "ports": some(rng, PORTS)}
        for _ in range(rng.randint(0, 2))
    ]


def random_object(rng):
    labels = ",".join(f"{key}={rng.choice(LABELS[key])}" for key in some(rng, LABELS))
    name, number, host = f"{rng.choice(NAMESPACES)}/o{rng.randrange(3)}", rng.randint(1, 2), rng.randint(2, 5)
    match rng.choice(("pod", "pod", "pod", "policy", "policy", "namespace", "node")):
        case "pod":
            addresses = f"10.1.{number}.{host} fd00:{number}::{host}" * (rng.random() < 0.9)
            made = pod(name, labels, addresses, f"n{number}", http=rng.choice((80, 81)))
            made.status.startTime.seconds, made.spec.hostNetwork = rng.randrange(3), rng.random() < 0.1
            made.status.phase = "Failed" if rng.random() < 0.1 else "Running"
            return made
        case "policy":
            spec = {"podSelector": selector(rng), "ingress": rules(rng, "from"), "egress": rules(rng, "to")}
            return policy(name, {**spec, "policyTypes": some(rng, ("Ingress", "Egress"))})
        case "namespace":
            return namespace(rng.choice(NAMESPACES), labels)
    return node(number)


def compare(cluster, rng):
    """Compares the nodes' orders with the verdicts on some connections of each pod."""
    world = PolicyEvaluator(*cluster.objects)
    hosts = [f"10.1.{n}.{host}" for n in (1, 2) for host in (1, 2, 3, 4, 5, 255)]
    hosts += [f"fd00:{n}::{host}" for n in (1, 2) for host in (1, 2, 3, 4, 5, "ffff:ffff:ffff:ffff")]
    for address in hosts:
        if (end := world.endpoint_at(address)).role is not Role.POD:
            continue
        own, received = cluster.pods[end.namespace, end.name], cluster.received[end.node]
        for peer in rng.sample([each for each in hosts if (":" in each) == (":" in address)], 4):
            port = rng.choice((("TCP", 80), ("TCP", 81), ("TCP", 53), ("UDP", 53), ("SCTP", 80)))
            sides = {
                "egress": world.between(address, peer, *port).egress,
                "ingress": world.between(peer, address, *port).ingress,
            }
            for direction, side in sides.items():
                if side.reason not in (Reason.SAME_POD, Reason.OWN_NODE):
                    assert received.allows(own, direction, peer, *port) == side.passes, (
                        address,
                        direction,
                        peer,
                        port,
                    )


@pytest.mark.parametrize("seed", range(20))
def test_after_any_changes_the_orders_agree_with_the_verdicts_and_with_a_fresh_start(seed):
    rng, cluster = random.Random(seed), Cluster()
    for name in NAMESPACES:
        cluster.set(namespace(name))
    for step in range(120):
        obj = random_object(rng)
        # A namespace goes only after its pods.
        cluster.set(obj, removed=rng.random() < 0.2 and type(obj).__name__ != "Namespace")
        if rng.random() < 0.1:
            cluster.do(cluster.needs.sweep())
        if step % 8 == 7:
            compare(cluster, rng)
    cluster.sweep_twice()
    for name in ("n1", "n2"):
        fresh = Receiver()
        for entry in entries_for(name, *cluster.objects):
            fresh.take(entry.SerializeToString())
        assert vars(fresh) == vars(cluster.received[name])


def allowing(name, own, peer):
    pods = [{"matchLabels": {"tier": "back", "app": each}} for each in (own, peer)]
    return policy(name, {"podSelector": pods[0], "ingress": [{"from": [{"podSelector": pods[1]}]}]})


def test_a_new_pod_costs_one_member_on_the_nodes_that_care_however_many_policies_there_are():
    cluster = Cluster()
    for each in range(300):
        cluster.set(allowing(f"a/p{each}", f"server{each}", f"client{each}"))
        cluster.set(pod(f"a/server{each}", f"tier=back,app=server{each}", node=f"n{each % 3}"))
    assert cluster.steps < 10 * 300
    cluster.sent.clear()
    cluster.set(pod("a/client", "tier=back,app=client7", "10.1.2.9", "n2"))
    assert cluster.sent == [("n1", "members", False)]
    assert len(cluster.received["n1"].policies) == 100


def test_a_policy_stays_for_a_whole_interval_after_its_last_pod():
    cluster, server = Cluster(), pod("a/server", "tier=back,app=server")
    for obj in (allowing("a/p", "server", "client"), server):
        cluster.set(obj)
    cluster.set(server, removed=True)
    cluster.do(cluster.needs.sweep())
    assert cluster.sent == [("n1", "group", False), ("n1", "policy", False)]
    cluster.do(cluster.needs.sweep())
    assert cluster.sent[2:] == [("n1", "policy", True), ("n1", "group", True)]
    assert not cluster.needs.has_unused


def test_blocks_and_ports_are_merged():
    blocks = "{ipBlock: {cidr: '::/0'}}, {ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8]}}, {ipBlock: {cidr: 10.0.0.0/9}}"
    spec = f"{{ingress: [{{from: [{blocks}], ports: [{{port: 81}}, {{port: 70, endPort: 80}}]}}]}}"
    (rule,) = compile_policy(policy("a/p", spec)).policy.ingress.rules
    assert [each.first for each in rule.ranges] == ["0.0.0.0", "11.0.0.0", "::"]
    assert rule.ranges[0].last == "10.127.255.255"
    assert [(each.first, each.last) for each in rule.ports] == [(70, 81)]

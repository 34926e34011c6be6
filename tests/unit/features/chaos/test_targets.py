import pytest

from orchestra.base.errors import UsageError
from orchestra.features.chaos.commands.session import with_all_masters
from orchestra.features.chaos.engine.health import ClusterState
from orchestra.features.chaos.engine.targets import (
    KINDS,
    affected_nodes,
    candidates,
    in_seeded_order,
    parse_target,
)
from orchestra.pb.api_v1_pb2 import ClusterMember
from orchestra.pb.faults_v1_pb2 import FaultSpec
from tests.unit.features.chaos.clusters import web

MASTERS = [
    ClusterMember(name="n1", started=True),
    ClusterMember(name="m2", active=True, api_address="192.0.2.2:7070"),
    ClusterMember(name="m3", started=True, unreached=True),
]
STATE = ClusterState.of(web("n3", "n2", "n3"), MASTERS)


def resolve(action, text, **fields):
    specs = candidates(FaultSpec(kind=KINDS[action], **fields), parse_target(text), STATE, "default")
    return [f"{each.WhichOneof('target')} {each.node}{each.master}".strip() for each in specs]


@pytest.mark.parametrize(
    ("action", "text", "expected"),
    [
        ("kill", "n2", ["node n2"]),
        ("kill", "m2", ["master m2"]),
        ("kill", "nodes/n1", ["node n1"]),
        ("kill", "master/n1", ["master n1"]),
        ("kill", "leader", ["leader"]),
        ("partition", "n1", ["node n1"]),
        ("kill", "random-master", ["master m2", "master n1"]),
        ("kill", "random-node", ["node n1", "node n2", "node n3"]),
        ("kill", "deploy/web", ["node n2", "node n3"]),
    ],
)
def test_candidates(action, text, expected):
    assert resolve(action, text) == expected


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("n1", "write node/n1 or master/n1"),
        ("n9", 'no node or master "n9": the nodes are n1, n2, n3; the masters are m2, m3, n1'),
        ("node/m2", 'no node "m2"'),
        ("sts/web", "statefulset/web does not run in the namespace default"),
        ("node/", "is not a target"),
    ],
)
def test_refusals(text, message):
    with pytest.raises(UsageError, match=message):
        resolve("kill", text)


def test_a_random_target_is_not_one_of_its_peers():
    assert resolve("partition", "random-node", peers=["n2"]) == ["node n1", "node n3"]


def test_choices_depend_only_on_the_seed_and_their_number():
    specs = [FaultSpec(node=f"n{number}") for number in range(1, 4)]

    def choices(seed, among):
        return [in_seeded_order(among, seed, choice)[0].node for choice in range(20)]

    assert choices(1, specs) == choices(1, specs[::-1]) != choices(2, specs)
    assert set(choices(1, specs)) == {"n1", "n2", "n3"}


def test_a_masters_machine_takes_its_node_along():
    state = ClusterState.of(web(), MASTERS)
    state.inventory.nodes[2].status.addresses.add(address="192.0.2.2")
    assert affected_nodes(FaultSpec(kind=FaultSpec.PARTITION, master="m2"), state) == {"n3"}
    assert not affected_nodes(FaultSpec(kind=FaultSpec.KILL, master="m2"), state)


def test_loopback_addresses_of_masters_are_used_only_on_their_machine():
    assert with_all_masters("a:1", ["a:1", "b:1", ""]) == "a:1,b:1"
    assert with_all_masters("127.0.0.1:1", ["127.0.0.1:1", "127.0.0.1:2"]) == "127.0.0.1:1,127.0.0.1:2"
    assert with_all_masters("127.0.0.1:9", ["127.0.0.1:1"]) == "127.0.0.1:9"

"""The doctor puts together what the nodes say about their paths."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.features.diagnosis.model.nodes import node_problems
from orchestra.objects.pods.path_faults import PathFault, PathFaultType, describe_faults, faults_in
from orchestra.pb import core


def problems(**faults):
    nodes = []
    for name, own in faults.items():
        reason, message = describe_faults(own) if own else ("Routes", "")
        network = {"type": "PodNetwork", "status": str(not own), "reason": reason, "message": message}
        conditions = [{"type": "Ready", "status": "True"}, network]
        nodes.append(core.Node(metadata={"name": name}, status={"conditions": conditions}))
    return [problem.cause for problem in node_problems(nodes, absent=())]


@pytest.mark.parametrize("fault_type", PathFaultType)
def test_every_type_of_fault_has_a_problem(fault_type):
    (problem,) = problems(vm=[PathFault(fault_type, "pi")], pi=[])
    assert "vm" in problem
    assert "pi" in problem


@pytest.mark.parametrize("reason", ["NoAnswer", "ReasonOfANewerAgent"])
def test_a_fault_in_the_words_of_another_version_is_quoted(reason):
    network = {"type": "PodNetwork", "status": "False", "reason": reason, "message": "b is silent"}
    node = core.Node(
        metadata={"name": "a"}, status={"conditions": [{"type": "Ready", "status": "True"}, network]}
    )
    assert [(each.subject.name, each.cause) for each in node_problems([node], absent=())] == [
        ("a", "the pod network does not work: b is silent")
    ]


def test_the_end_that_knows_the_direction_speaks_for_both():
    assert problems(
        a=[PathFault(PathFaultType.NoAnswer, "b")], b=[PathFault(PathFaultType.PacketsDoNotArrive, "a")], c=[]
    ) == ["packets from node b do not arrive at a, although those in the other direction do"]


def test_the_node_that_all_lossy_paths_share_is_named():
    def loss(peer):
        return PathFault(PathFaultType.PacketLoss, peer, 30)

    assert problems(a=[loss("c")], b=[loss("c")], c=[loss("a"), loss("b")]) == [
        "node c loses packets on its way to and from a, b: about 30 % of probes are lost"
    ]
    assert problems(a=[loss("b")], b=[loss("a")]) == [
        "packets get lost between the nodes a and b: about 30 % of probes are lost"
    ]


def test_a_node_that_is_not_ready_because_it_hears_nothing_is_told_from_one_that_is_off():
    message = (
        f"nftables serves Services; {describe_faults([PathFault(PathFaultType.PacketsDoNotArrive, 'b')])[1]}"
    )
    conditions = [
        {"type": "Ready", "status": "True"},
        {"type": "PodNetwork", "status": "True", "message": message},
    ]
    nodes = [core.Node(metadata={"name": name}) for name in "abc"]
    nodes[0].status.MergeFrom(core.NodeStatus(conditions=conditions))
    assert [(each.id, each.cause) for each in node_problems(nodes, absent=())] == [
        ("node/b", "it is not ready: packets have come from there, but none arrives there"),
        ("node/c", "it is not ready"),
    ]


def test_a_fault_towards_a_node_that_has_gone_is_left_out():
    assert problems(a=[PathFault(PathFaultType.NoAnswer, "gone")]) == []


@given(
    st.sets(st.tuples(st.sampled_from(PathFaultType), st.text("a1.-", min_size=1)), min_size=1, max_size=5)
)
def test_a_condition_is_read_as_it_was_written(pairs):
    faults = {PathFault(trouble, peer, 20 * (trouble is PathFaultType.PacketLoss)) for trouble, peer in pairs}
    assert set(faults_in(describe_faults(faults)[1] + "; VXLAN does not work here")) == faults


@pytest.mark.parametrize(
    ("reason", "advice"),
    [("AgentRestarting", "service start agent"), ("NodeStatusUnknown", "switch the machine on")],
)
def test_a_machine_that_vouches_for_its_pods_need_not_be_switched_on(reason, advice):
    ready = {"type": "Ready", "status": "Unknown", "reason": reason}
    node = core.Node(metadata={"name": "n1"}, status={"conditions": [ready]})
    (problem,) = node_problems([node], absent=())
    assert advice in problem.remedy

"""What the leader concludes about the ports of the nodes of `orchestra up`, for `why` and the scheduler."""

import pytest

from orchestra.control.scheduling.model.pod_shape import shape_of
from orchestra.features.diagnosis.control.explanations.containers import may_lack_port, shared_ports_advice
from orchestra.objects.pods.network import HOST_NAMESPACE, HOST_NETWORK_LABEL, NO_RANGE, nodes_sharing_ports
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb
from orchestra_agent.network.condition import host_network
from tests.unit.control.scheduling.algorithm import test_cycle

LABELS = {HOST_NETWORK_LABEL: HOST_NAMESPACE}


def node(name, labels=None, address="127.77.0.11", cidr="10.244.1.0/24", conditions=()):
    status = {"addresses": [{"type": "InternalIP", "address": address}], "conditions": conditions}
    return core.Node(
        metadata={"name": name, "labels": labels or {}}, spec={"podCIDRs": [cidr]}, status=status
    )


@pytest.mark.parametrize(
    ("second", "shares"),
    [
        (node("n2"), True),
        (node("n2", LABELS), False),
        (node("n2", LABELS, conditions=[host_network(NO_RANGE)]), False),
        (node("n2", LABELS, conditions=[host_network("the firewall drops packets")]), True),
        (node("n2", LABELS, cidr="fd01::/64"), True),
        (node("n2", address="192.168.7.2"), False),
    ],
)
def test_which_nodes_share_ports(second, shares):
    assert nodes_sharing_ports([second, node("n1")]) == (["n1", "n2"] if shares else [])


def crashed(address="127.77.0.12", reason="Error", **spec):
    status = {"name": "c", "lastState": {"terminated": {"reason": reason, "exitCode": 1}}}
    return core.Pod(spec={"nodeName": "n2", **spec}, status={"podIP": address, "containerStatuses": [status]})


@pytest.mark.parametrize(
    ("pod", "is_suspect"),
    [
        (crashed(hostNetwork=True), True),
        (crashed(containers=[{"ports": [{"hostPort": 9100}]}]), True),
        (crashed(), False),
        (crashed(hostNetwork=True, reason="OOMKilled"), False),
        (crashed("192.168.7.2", hostNetwork=True), False),
    ],
)
def test_only_a_crash_on_the_ports_of_a_local_node_is_suspect(pod, is_suspect):
    assert may_lack_port(pod, pb.Step(container="c")) == is_suspect


def test_why_says_that_the_nodes_share_ports():
    (advice,) = shared_ports_advice(crashed(), [node("n1"), node("n2")])
    assert "2 nodes share the ports of one machine" in advice.text
    assert shared_ports_advice(crashed(), [node("n1"), node("n2", LABELS), node("n3")]) == []


def test_the_first_host_network_replica_gets_the_network_of_the_machine():
    nodes = [
        test_cycle.node("n1"),
        test_cycle.node("n2", labels=LABELS),
        test_cycle.node("n3", labels=LABELS),
    ]
    view, cycle = test_cycle.cluster(*nodes)
    view.place("busy", "n1", shape_of(test_cycle.pod()))
    replica = test_cycle.pod(owner="set")
    assert cycle.choose(shape_of(replica)).node != "n1"
    replica.spec.hostNetwork = True
    chosen = []
    for number in range(3):
        chosen.append(cycle.choose(shape_of(replica)).node)
        view.place(str(number), chosen[-1], shape_of(replica))
    assert chosen[0] == "n1"
    assert sorted(chosen) == ["n1", "n2", "n3"]

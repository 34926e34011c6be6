"""Which nodes count for the zones' shares of a Service's endpoints."""

from orchestra.control.controllers.network.plans.topology_hints import capacity_of
from orchestra.objects.nodes import CONTROL_PLANE_LABEL, CONTROL_PLANE_LABEL_ADDED
from orchestra.pb import core


def test_a_masters_node_counts_unless_an_administrator_has_labeled_it():
    node = core.Node(
        metadata={"labels": {CONTROL_PLANE_LABEL: "", "topology.kubernetes.io/zone": "a"}},
        status={"conditions": [{"type": "Ready", "status": "True"}], "allocatable": {"cpu": {"string": "2"}}},
    )
    assert capacity_of(node) is None
    node.metadata.annotations[CONTROL_PLANE_LABEL_ADDED] = "true"
    node.spec.taints.add(key="node.kubernetes.io/unschedulable", effect="NoSchedule")
    assert capacity_of(node) == ("a", 2000)

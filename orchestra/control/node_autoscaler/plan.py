"""The entry point of the node autoscaler's planning: which nodes to add, to drain and to remove.

It does no I/O. `controller.py` calls it in each round, and carries out the plan.
"""

from collections.abc import Iterator

from orchestra.control.node_autoscaler.model import ClusterModel, ScalingInput, ScalingPlan
from orchestra.control.node_autoscaler.scale_down import ScaleDownPlanner
from orchestra.control.node_autoscaler.scale_up import ScaleUpPlanner


def fill_plan(cluster: ScalingInput, plan: ScalingPlan) -> Iterator[None]:
    """Fills an empty plan. It is a generator that yields often, so that the caller can run other tasks."""
    # A simulated cluster, in which the planners try out placements of pods. `fill` loads its nodes and pods.
    model = ClusterModel(cluster)
    yield from model.fill()
    # Pending pods are placed first, so that no node is removed which such a pod is about to use.
    yield from ScaleUpPlanner(cluster, model, plan).run()
    yield from ScaleDownPlanner(cluster, model, plan).run()

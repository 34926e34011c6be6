"""The entry point of the node autoscaler's planning: which nodes to add, to drain and to remove.

It does no I/O.
"""

from collections.abc import Iterator

from orchestra.features.node_autoscaler.scale_down import ScaleDownPlanner
from orchestra.features.node_autoscaler.scale_up import ScaleUpPlanner
from orchestra.features.node_autoscaler.snapshot import ClusterModel, ScalingInput, ScalingPlan


def fill_plan(cluster: ScalingInput, plan: ScalingPlan) -> Iterator[None]:
    """Writes the decisions for a snapshot of the cluster into an empty `plan`.

    It is a generator that yields often, so that the caller can run other tasks.
    """
    model = ClusterModel(cluster)
    yield from model.fill()
    # Scale-up comes first: it places the pending pods in the model, so that their nodes are not removed.
    yield from ScaleUpPlanner(cluster, model, plan).run()
    yield from ScaleDownPlanner(cluster, model, plan).run()

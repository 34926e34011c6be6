"""Plans which nodes to order, to drain and to remove, as a pure function of the cluster."""

from collections.abc import Iterator

from orchestra.control.node_autoscaler.model import Cluster, Model, Plan
from orchestra.control.node_autoscaler.scale_down import Shrinkage
from orchestra.control.node_autoscaler.scale_up import Growth


def fill_plan(cluster: Cluster, plan: Plan) -> Iterator[None]:
    """Fills an empty plan. It yields between short pieces of work, so that the caller can pause."""
    model = Model(cluster)
    yield from model.fill()
    # Waiting pods take their room first, so that no node leaves which one of them is about to get.
    yield from Growth(cluster, model, plan).run()
    yield from Shrinkage(cluster, model, plan).run()

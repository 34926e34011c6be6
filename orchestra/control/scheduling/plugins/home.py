"""Keeps a pod at home in a simulated cluster, whose nodes may differ from the real ones."""

from collections.abc import Mapping
from dataclasses import replace

from orchestra.control.home.applications import Standing
from orchestra.control.home.nodes import allowed_nodes, away_nodes
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.pb import core


def kept_at_home(
    shape: PodShape, pod: core.Pod, standing: Standing | None, nodes: Mapping[str, core.Node]
) -> PodShape:
    """Returns the shape with the constraint of a standing that keeps the pod at home, if it has one."""
    if standing is None:
        return shape
    allowed = allowed_nodes(pod.spec, nodes, away_nodes(nodes.values()))
    constraints = *shape.claim_constraints, (allowed, standing.rejection_reason)
    return replace(shape, claim_constraints=constraints, home_nodes=standing.spread_nodes(allowed))

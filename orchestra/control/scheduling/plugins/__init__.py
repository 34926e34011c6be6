"""Filters, which exclude nodes, and scores, which compare the others.

A new plugin is a class in this package and a line in FILTERS or SCORES.
"""

from orchestra.control.scheduling.plugins.affinity import NodeAffinity
from orchestra.control.scheduling.plugins.contract import Filter, Score
from orchestra.control.scheduling.plugins.failures import RecentFailures
from orchestra.control.scheduling.plugins.images import ImageLocality
from orchestra.control.scheduling.plugins.isolation import NodeIsolation
from orchestra.control.scheduling.plugins.network import NodePodNetwork, NodePolicies
from orchestra.control.scheduling.plugins.ports import NodePorts
from orchestra.control.scheduling.plugins.readiness import NodeReady, NodeUnschedulable
from orchestra.control.scheduling.plugins.resources import LeastAllocated, NodeResourcesFit
from orchestra.control.scheduling.plugins.spreading import OwnerSpread
from orchestra.control.scheduling.plugins.taints import TaintToleration
from orchestra.control.scheduling.plugins.volumes import VolumeNodes

# Those that the end of other pods can satisfy.
FILTERS_OF_ROOM: tuple[Filter, ...] = (NodePorts(), NodeResourcesFit())
# The first refusal is reported, so the clearest reasons come first, and cheap filters before expensive ones.
FILTERS: tuple[Filter, ...] = (
    NodeUnschedulable(),
    TaintToleration(),
    NodeReady(),
    NodeAffinity(),
    VolumeNodes(),
    NodeIsolation(),
    NodePodNetwork(),
    NodePolicies(),
    *FILTERS_OF_ROOM,
)

# (plugin, weight): Kubernetes' weights where it has the plugin.
SCORES: tuple[tuple[Score, int], ...] = (
    (LeastAllocated(), 1),
    (ImageLocality(), 1),
    (OwnerSpread(), 2),
    (NodeAffinity(), 2),
    (TaintToleration(), 3),
    # More than the sum of the others.
    (RecentFailures(), 10),
)

__all__ = ["FILTERS", "FILTERS_OF_ROOM", "SCORES", "Filter", "Score"]

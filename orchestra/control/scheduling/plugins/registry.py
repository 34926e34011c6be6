"""The scheduler's plugins, in the order in which the scheduling cycle runs them.

A new plugin needs a line in one of these lists. Only the first filter that rejects a node is reported, so the
filters with the clearest reasons come first.
"""

from orchestra.control.scheduling.plugins.affinity import NodeAffinity
from orchestra.control.scheduling.plugins.contract import (
    CapacityFilter,
    InterPodFilter,
    NodeFilter,
    ScorePlugin,
)
from orchestra.control.scheduling.plugins.failures import RecentFailures
from orchestra.control.scheduling.plugins.images import ImageLocality
from orchestra.control.scheduling.plugins.isolation import NodeIsolation
from orchestra.control.scheduling.plugins.network import NodePodNetwork, NodePolicies
from orchestra.control.scheduling.plugins.pod_affinity import InterPodAffinity
from orchestra.control.scheduling.plugins.ports import NodePorts
from orchestra.control.scheduling.plugins.readiness import NodeReady, NodeUnschedulable
from orchestra.control.scheduling.plugins.resources import FreeShare, NodeResourcesFit, ShareTaken
from orchestra.control.scheduling.plugins.spreading import OwnerSpread, PodTopologySpread, ZoneSpread
from orchestra.control.scheduling.plugins.taints import TaintToleration

NODE_FILTERS: tuple[NodeFilter, ...] = (
    NodeUnschedulable(),
    TaintToleration(),
    NodeReady(),
    NodeAffinity(),
    # The pod requires a feature of the container runtime.
    NodeIsolation(),
    # The pod must not share its node's network.
    NodePodNetwork(),
    # A NetworkPolicy selects the pod, so the node must be able to enforce policies.
    NodePolicies(),
)
CAPACITY_FILTERS: tuple[CapacityFilter, ...] = (NodePorts(), NodeResourcesFit())
INTER_POD_FILTERS: tuple[InterPodFilter, ...] = (PodTopologySpread(), InterPodAffinity())

# (plugin, weight). A plugin that kube-scheduler also has keeps its weight. The search for the best node is
# quickest if the plugins are sorted by descending weight.
SCORES: tuple[tuple[ScorePlugin, int], ...] = (
    # This weight exceeds the sum of all others, so a node with a recent failure is the last resort.
    (RecentFailures(), 16),
    (TaintToleration(), 3),
    (NodeAffinity(), 2),
    (InterPodAffinity(), 2),
    (PodTopologySpread(), 2),
    # These two spread the pods of one owner over nodes and over zones.
    (OwnerSpread(), 2),
    (ZoneSpread(), 1),
    (ImageLocality(), 1),
    # Prefers the node of which the pod would take the smallest share.
    (ShareTaken(), 1),
    # Prefers the node with the largest free share of cpu and memory.
    (FreeShare(), 1),
)

"""The kinds of scheduler plugins, which the Cycle calls."""

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple, Protocol

from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.node_sets import NodesByValue, NodeSet
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.placement_rules import AffinityTerm, SpreadConstraint
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.model.topology_counts import DomainCounter

MAX_SCORE: Final = 100


class NodeFilter(Protocol):
    """Excludes nodes for what they are, whichever pods they have.

    The Cycle keeps its answers. A filter that reads a further field of the shape adds it to the key there.
    """

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        """Why the node cannot run the pod, for people (`node(s) were not ready`). None if it can."""
        ...


class CapacityFilter(Protocol):
    """Excludes nodes whose own pods leave no room. It reads only the shape's requests and host ports."""

    def rejection_reasons(self, shape: PodShape, node: NodeView) -> list[str]:
        """Returns all that the node lacks, such as `Insufficient cpu`."""
        ...


class Exclusion(NamedTuple):
    """A rule of affinity or spread, and the nodes that it keeps a pod from."""

    nodes: NodeSet
    reason: str
    # Whether the end of pods on such a node may lift the bar.
    is_resolvable: bool = False
    # The rule, which is another pod's for the reason "existing pods anti-affinity", and its counts. A pod
    # with an invalid selector has neither.
    rule: AffinityTerm | SpreadConstraint | None = None
    counter: DomainCounter | None = None
    # For a spread: the count of the emptiest domain.
    min_count: int = 0

    @property
    def key(self) -> str:
        """The topology key of the rule."""
        return "" if self.rule is None else self.rule.key


class InterPodFilter(Protocol):
    """Excludes nodes because of the pods in their domain."""

    def exclusions(self, view: ClusterView, shape: PodShape) -> Iterable[Exclusion]:
        """Yields a bar for each required rule that concerns the pod."""
        ...


class Candidates(NamedTuple):
    """The nodes among which a pod's node is chosen. They pass all filters, but some may lack room."""

    view: ClusterView
    shape: PodShape
    nodes: NodeSet
    # Returns a node of a set that has room. The number tells where to begin.
    find_node: Callable[[NodeSet, int], NodeView | None]

    def value_range(self, levels: NodesByValue) -> tuple[int, int]:
        """Returns the lowest and the highest level that has a node with room; zeros if none has."""
        rising = sorted(levels)
        low = next((each for each in rising if self.find_node(levels[each], 0)), 0)
        return low, next((each for each in reversed(rising) if self.find_node(levels[each], 0)), 0)


class ScorePlugin(Protocol):
    """Compares nodes for a pod."""

    @property
    def name(self) -> str:
        """The name under which people see the score."""
        ...

    def score(self, candidates: Candidates) -> NodesByValue:
        """Returns nodes by their score, in a range of MAX_SCORE. More is better, and other nodes have 0."""
        ...

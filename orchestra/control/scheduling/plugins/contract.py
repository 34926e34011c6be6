"""The two kinds of scheduler plugins, which the Cycle calls."""

from typing import Protocol

from orchestra.control.scheduling.view import NodeView, PodShape


class Filter(Protocol):
    """Excludes nodes that cannot run a pod."""

    def refusal(self, shape: PodShape, node: NodeView) -> str | None:
        """Why the node cannot run the pod, for people (`Insufficient cpu`). None if it can."""
        ...


class Score(Protocol):
    """Compares nodes for a pod."""

    def score(self, shape: PodShape, node: NodeView) -> int:
        """How well the node suits the pod, from 0 (worst) to 100 (best)."""
        ...

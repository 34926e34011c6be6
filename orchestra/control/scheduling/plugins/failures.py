"""Keeps pods away from nodes where pods of the same owner have failed."""

from orchestra.control.scheduling.view import NodeView, PodShape

MAX_SCORE = 100


class RecentFailures:
    """Prefers nodes where no pod of the same owner has failed lately, since the next one may fail there too.

    It is a score and no filter: there may be no other node, and the cause may be gone.
    """

    def score(self, shape: PodShape, node: NodeView) -> int:
        """0 after a failure, else 100."""
        return 0 if shape.owner in node.failures else MAX_SCORE

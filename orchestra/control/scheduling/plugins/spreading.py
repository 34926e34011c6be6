"""Spreads the pods of an owner over nodes."""

from orchestra.control.scheduling.view import NodeView, PodShape

MAX_SCORE = 100


class OwnerSpread:
    """Prefers nodes with fewer pods of the same owner, so that the loss of a node affects few of them."""

    def score(self, shape: PodShape, node: NodeView) -> int:
        """100, 50, 33, … for 0, 1, 2, … pods. It depends on no other node, so that Cycle can keep it."""
        return MAX_SCORE // (1 + node.owners.get(shape.owner, 0)) if shape.owner else MAX_SCORE

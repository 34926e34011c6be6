"""Prefers nodes that have a pod's images. Source: Kubernetes' ImageLocality."""

from functools import lru_cache

from orchestra.control.scheduling.view import NodeView, PodShape
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import parse_reference

# Kubernetes multiplies the score by the share of nodes that have the image, so that pods do not heap up on
# one node. Cycle needs scores that depend on no other node, so that share is fixed here at one node in three.
MAX_SCORE = 33
_BYTES_MIN = 23 << 20
_BYTES_MAX_PER_IMAGE = 1000 << 20


class ImageLocality:
    """Scores a node by how much of a pod's images it has already.

    Only nodes without a pod of the same owner score, so that this plugin never works against OwnerSpread.
    """

    def score(self, shape: PodShape, node: NodeView) -> int:
        """Returns a score that grows with the bytes that the node need not pull."""
        if not shape.images or not node.images or shape.owner in node.owners:
            return 0
        present = sum(max(node.images.get(name, 0) for name in _names(each)) for each in shape.images)
        if present <= _BYTES_MIN:
            return 0
        most = _BYTES_MAX_PER_IMAGE * len(shape.images)
        return max(1, MAX_SCORE * (min(present, most) - _BYTES_MIN) // (most - _BYTES_MIN))


@lru_cache(maxsize=1024)
def _names(image: str) -> tuple[str, ...]:
    try:
        return parse_reference(image).names_on_nodes()
    except FormatError:
        return (image,)

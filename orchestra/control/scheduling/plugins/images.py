"""Prefers nodes that have a pod's images. Source: Kubernetes' ImageLocality."""

from functools import lru_cache

from orchestra.control.scheduling.model.node_sets import NodesByValue, add_to_values, map_values, union
from orchestra.control.scheduling.plugins.contract import Candidates
from orchestra.control.scheduling.plugins.spreading import sibling_counter
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import parse_reference

# Kubernetes multiplies the score by the share of nodes that have the image, so that pods do not heap up on
# one node. That share is fixed here at one node in three, so that a pull changes only one node's score.
MAX_SCORE = 33
_BYTES_MIN = 23 << 20
_BYTES_MAX_PER_IMAGE = 1000 << 20


class ImageLocality:
    """Scores a node by how much of a pod's images it has already.

    Only nodes without a pod of the same owner score, so that this plugin never works against OwnerSpread.
    """

    name = "ImageLocality"

    def score(self, candidates: Candidates) -> NodesByValue:
        """Returns scores that grow with the bytes that a node need not pull."""
        view, shape, nodes, _ = candidates
        holders = view.node_index.images
        present = {0: nodes}
        for image in shape.images if holders else ():
            rest = nodes
            for name in _names_on_nodes(image):
                if sizes := holders.get(name):
                    present = add_to_values(
                        present, [(size, having & rest) for size, having in sizes.items()]
                    )
                    rest &= ~union(sizes.values())
        if len(present) == 1:
            return {}
        taken = sibling_counter(view, shape).occupied if shape.owner else 0
        most = _BYTES_MAX_PER_IMAGE * len(shape.images)
        return map_values(
            {size: having & ~taken for size, having in present.items() if size > _BYTES_MIN},
            lambda size: max(1, MAX_SCORE * (min(size, most) - _BYTES_MIN) // (most - _BYTES_MIN)),
        )


@lru_cache(maxsize=1024)
def _names_on_nodes(image: str) -> tuple[str, ...]:
    try:
        return parse_reference(image).names_on_nodes()
    except FormatError:
        return (image,)

"""A score plugin of the scheduler that prefers nodes which already have a pod's images.

It is based on kube-scheduler's ImageLocality.
"""

from functools import lru_cache

from orchestra.control.scheduling.model.node_sets import NodesByValue, add_to_values, map_values, union
from orchestra.control.scheduling.plugins.contract import Candidates
from orchestra.control.scheduling.plugins.spreading import sibling_counter
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import parse_reference

# Kubernetes multiplies its score of up to 100 by the fraction of nodes that have the image, so that pods do
# not pile up on one node. This plugin uses the constant 1/3 instead of that fraction, so that a node's score
# does not change when another node pulls the image.
MAX_SCORE = 33
# Kubernetes' thresholds: the total image sizes at which the score begins, and at which it is highest.
_BYTES_MIN = 23 << 20
_BYTES_MAX_PER_IMAGE = 1000 << 20


class ImageLocality:
    """Scores a node by how much of a pod's images it has already.

    Nodes that already have a pod of the same owner score 0, so that this plugin never works against the
    OwnerSpread plugin, which spreads replicas.
    """

    name = "ImageLocality"

    def score(self, candidates: Candidates) -> NodesByValue:
        """Returns scores that grow with the bytes that a node need not pull. Omitted nodes score 0."""
        view, shape, nodes, _find_node = candidates
        nodes_by_image = view.node_index.images
        if not nodes_by_image:
            return {}
        # The candidate nodes, by how many bytes of the pod's images they have.
        by_bytes = {0: nodes}
        for image in shape.images:
            # A node may list an image under several names, but it counts only once.
            uncounted = nodes
            for name in _names_on_nodes(image):
                if sizes := nodes_by_image.get(name):
                    by_bytes = add_to_values(
                        by_bytes, [(size, group & uncounted) for size, group in sizes.items()]
                    )
                    uncounted &= ~union(sizes.values())
        if len(by_bytes) == 1:
            # All candidates have the same number of bytes, so none is preferred.
            return {}
        with_sibling = sibling_counter(view, shape).occupied if shape.owner else 0
        bytes_max = _BYTES_MAX_PER_IMAGE * len(shape.images)
        return map_values(
            {size: group & ~with_sibling for size, group in by_bytes.items() if size > _BYTES_MIN},
            lambda size: max(1, MAX_SCORE * (min(size, bytes_max) - _BYTES_MIN) // (bytes_max - _BYTES_MIN)),
        )


@lru_cache(maxsize=1024)
def _names_on_nodes(image: str) -> tuple[str, ...]:
    """Returns the names under which a node's status may list an image."""
    try:
        return parse_reference(image).names_on_nodes()
    except FormatError:
        return (image,)

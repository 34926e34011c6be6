"""Limits the size of a node's reports about its container images, as the kubelet's nodeStatusMaxImages does.

The node applies the limits before it reports, and the control plane applies them again to what it receives.
"""

from collections.abc import Iterable
from typing import Final

from orchestra.pb import core

# In Orchestra, nodes can download images from each other. A node offers at most this many to the others.
SHARED_IMAGES_MAX: Final = 200
# Longer image names are left out of reports.
IMAGE_NAME_CHARS_MAX: Final = 700
# The maximum number of images in Node.status.images, and of names for each image.
_IMAGES_MAX: Final = 50
_NAMES_MAX: Final = 5


def largest_images(images: Iterable[core.ContainerImage]) -> list[core.ContainerImage]:
    """Returns the largest images, for Node.status.images.

    The result does not depend on the order of `images`, so an unchanged set causes no write to the Node.
    """
    ordered = sorted(images, key=lambda each: (-each.sizeBytes, each.names[:1]))
    return [
        core.ContainerImage(
            names=[name for name in each.names[:_NAMES_MAX] if len(name) <= IMAGE_NAME_CHARS_MAX],
            sizeBytes=max(each.sizeBytes, 0),
        )
        for each in ordered[:_IMAGES_MAX]
    ]

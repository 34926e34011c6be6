"""Limits how much a node reports about its images. Source: the kubelet's nodeStatusMaxImages."""

from collections.abc import Iterable
from typing import Final

from orchestra.pb import core

# The most images that a node offers to other nodes.
SHARED_MAX: Final = 200
NAME_CHARS_MAX: Final = 700
_IMAGES_MAX: Final = 50
_NAMES_MAX: Final = 5


def largest_images(images: Iterable[core.ContainerImage]) -> list[core.ContainerImage]:
    """Returns the largest images, for Node.status.images.

    The same images in another order give the same list, and so cause no write.
    """
    ordered = sorted(images, key=lambda each: (-each.sizeBytes, each.names[:1]))
    return [
        core.ContainerImage(
            names=[name for name in each.names[:_NAMES_MAX] if len(name) <= NAME_CHARS_MAX],
            sizeBytes=max(each.sizeBytes, 0),
        )
        for each in ordered[:_IMAGES_MAX]
    ]

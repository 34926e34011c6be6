"""Helpers for the container images of pods: their names, pull secrets, and the progress of pulls.

The agent reports the progress of a pull in the status message of the waiting container, and Orchestra's
client parses that message.
"""

import re
from typing import Final

from orchestra.pb import core

# The reasons with which a container waits when its image cannot be pulled.
PULL_FAILURES: Final = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")


def images_of(spec: core.PodSpec) -> list[str]:
    """Returns the images of a pod's containers and image volumes, exactly as the spec writes them."""
    # The scheduler calls this for every pod. `[:]` makes a list, which iterates faster than a protobuf field.
    images = [each.image for each in spec.containers[:] if each.image]
    if spec.initContainers:
        images += [each.image for each in spec.initContainers if each.image]
    if spec.volumes:
        images += filter(None, (each.volumeSource.image.reference for each in spec.volumes))
    return images


def docker_configs_of(secret: core.Secret) -> list[bytes]:
    """Returns the Docker configuration files that a pull secret holds."""
    return [secret.data[key] for key in (".dockerconfigjson", ".dockercfg") if key in secret.data]


def format_pull_progress(pulled: int, total: int) -> str:
    """Turns byte counts into a message suffix such as ": 1.5 of 20.0 MB", or "" if `total` is 0 (unknown)."""
    return f": {pulled / 1e6:.1f} of {total / 1e6:.1f} MB" if total else ""


def megabytes_pulled(message: str) -> float:
    """Parses the megabytes pulled so far from a waiting container's message. Returns 0 for other messages."""
    match = re.fullmatch(r'pulling image "[^"]*": (\d+\.\d) of \d+\.\d MB', message)
    return float(match[1]) if match else 0

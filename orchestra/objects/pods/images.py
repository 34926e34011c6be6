"""The images that a pod names, and what its status says while they are pulled."""

import re
from typing import Final

from orchestra.pb import core

PULL_FAILURES: Final = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")


def images_of(spec: core.PodSpec) -> list[str]:
    """Returns the images of a pod's containers and image volumes, as the spec spells them."""
    found = [each.image for each in spec.containers[:] if each.image]
    if spec.initContainers:
        found += [each.image for each in spec.initContainers if each.image]
    if spec.volumes:
        found += filter(None, (each.volumeSource.image.reference for each in spec.volumes))
    return found


def logins_of(secret: core.Secret) -> list[bytes]:
    """Returns the Docker configuration files that a pull secret holds."""
    return [secret.data[key] for key in (".dockerconfigjson", ".dockercfg") if key in secret.data]


def amount_pulled(arrived: int, total: int) -> str:
    """Returns a pull's progress as the end of a message, or "" while its total size is unknown."""
    return f": {arrived / 1e6:.1f} of {total / 1e6:.1f} MB" if total else ""


def megabytes_pulled(message: str) -> float:
    """Reads from a waiting container's message how many megabytes have arrived. Other messages give 0."""
    found = re.fullmatch(r'pulling image "[^"]*": (\d+\.\d) of \d+\.\d MB', message)
    return float(found[1]) if found else 0

"""The error that the agent raises when it cannot set up a pod's volume, and its text for Events."""

import contextlib
from collections.abc import Iterator
from typing import Final

from orchestra.base.errors import OrchestraError

# This is the kubelet's wording.
SINGLE_POD_MESSAGE: Final = (
    "volume uses the ReadWriteOncePod access mode and is already in use by another pod"
)


class VolumeFailure(OrchestraError):
    """A volume cannot be set up, although a retry may succeed. The message goes into the pod's Events."""


class PodRejected(OrchestraError):
    """A pod can never get one of its volumes on this node, and has to fail with this status.reason."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(message)
        self.reason = reason


def describe_error(error: VolumeFailure | OSError) -> str:
    """Returns an error's text for an Event. An OSError need not have a file name; ENOSPC often has none."""
    if isinstance(error, VolumeFailure):
        return str(error)
    return f"{error.strerror}: {error.filename}" if error.filename else str(error.strerror)


@contextlib.contextmanager
def errors_with_volume_name(name: str) -> Iterator[None]:
    """Turns an error in the `with` block into a VolumeFailure that names the volume, as the kubelet does."""
    try:
        yield
    except (VolumeFailure, OSError) as error:
        raise VolumeFailure(
            f'MountVolume.SetUp failed for volume "{name}": {describe_error(error)}'
        ) from None

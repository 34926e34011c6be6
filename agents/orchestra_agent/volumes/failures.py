"""The error that the node agent raises when it cannot set up a pod's volume, and its text for Events."""

from orchestra.base.errors import OrchestraError


class VolumeFailure(OrchestraError):
    """A volume cannot be set up, although a retry may succeed. The message goes into the pod's Events."""


def describe_error(error: VolumeFailure | OSError) -> str:
    """Returns an error's text for an Event. An OSError need not have a file name; ENOSPC often has none."""
    if isinstance(error, VolumeFailure):
        return str(error)
    return f"{error.strerror}: {error.filename}" if error.filename else str(error.strerror)

"""The error that says why a volume cannot be provided, and its wording for events."""

from orchestra.base.errors import OrchestraError


class VolumeFailure(OrchestraError):
    """A volume cannot be provided, at least not now. The message goes into the pod's events."""


def in_words(error: VolumeFailure | OSError) -> str:
    """Returns the text of an error for an event. An OSError may name no file, as that of a full disk."""
    if isinstance(error, VolumeFailure):
        return str(error)
    return f"{error.strerror}: {error.filename}" if error.filename else str(error.strerror)

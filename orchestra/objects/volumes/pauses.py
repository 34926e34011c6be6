"""How long pods may be paused for a crash-consistent copy of their data."""

from collections.abc import Mapping
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.times import parse_duration_ns

MAX_PAUSE: Final = "orchestra.dev/max-pause"
# Why a copy is not consistent.
PAUSE_TOO_SHORT: Final = (
    f"copying the last changes takes longer than the pods may pause: raise the annotation {MAX_PAUSE}"
)
OTHER_WRITERS: Final = "something other than the volume's pods keeps changing its files"


def max_pause_seconds(annotations: Mapping[str, str]) -> float | None:
    """Returns the value for `CopyCommand.max_pause_seconds`. Raises: BadRequest."""
    if MAX_PAUSE not in annotations:
        return None
    try:
        return max(0.0, parse_duration_ns(annotations[MAX_PAUSE].strip()) / NS_PER_SECOND)
    except ValueError as error:
        raise BadRequest(f"the annotation {MAX_PAUSE}: {error}") from None

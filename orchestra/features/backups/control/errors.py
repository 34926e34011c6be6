"""The errors of backup destinations."""

from orchestra.base.errors import OrchestraError


class DestinationUnavailable(OrchestraError):
    """The destination is gone, does not answer, or reports a failure of its own. Another attempt may work."""


class NoAnswer(DestinationUnavailable):
    """Nothing has answered as S3 does, which may also mean that the address is wrong."""

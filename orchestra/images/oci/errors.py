"""The error of this package."""

from orchestra.base.errors import OrchestraError


class FormatError(OrchestraError):
    """A reference, a digest or a document breaks its specification."""

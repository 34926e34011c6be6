"""The error that is raised for a malformed reference, digest or image document."""

from orchestra.base.errors import OrchestraError


class FormatError(OrchestraError):
    """A reference, a digest or a document breaks its specification."""

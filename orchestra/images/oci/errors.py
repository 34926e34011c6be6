"""The error for a malformed image reference (such as nginx:1.27), digest or OCI JSON document."""

from orchestra.base.errors import OrchestraError


class FormatError(OrchestraError):
    """An image reference, a digest or a document such as an image manifest breaks its specification."""

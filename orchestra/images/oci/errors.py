"""The error for a malformed image reference (such as nginx:1.27), digest or OCI JSON document."""

from orchestra.base.errors import OrchestraError

# Begins the message of a pull that has failed because of the node's disk, and not because of the image.
STORAGE_FAILURE = "cannot store the image in"


class FormatError(OrchestraError):
    """An image reference, a digest or a document such as an image manifest breaks its specification."""

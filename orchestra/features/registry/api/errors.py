"""The errors of the built-in image registry.

Source: OCI distribution specification, "Error Codes".
"""

from orchestra.base.errors import BadRequest


class RegistryApiError(BadRequest):
    """The registry rejects a request with an `oci_code`, such as BLOB_UNKNOWN.

    `status` is the HTTP status of the response. Despite the base class, it need not be 400.
    """

    def __init__(self, status: int, oci_code: str, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.oci_code = oci_code

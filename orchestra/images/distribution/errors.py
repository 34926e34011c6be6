"""The error for a failed request to an image registry, and the parsing of the registry's error response."""

from orchestra.base.errors import OrchestraError
from orchestra.images.oci.documents import load_object, member, members
from orchestra.images.oci.errors import FormatError


class RegistryError(OrchestraError):
    """A request to a registry has failed.

    `status` is the HTTP status, or 0 if no complete answer came. `path` is the URL path of a refused request.
    """

    def __init__(self, message: str, status: int = 0, path: str = "") -> None:
        super().__init__(message)
        self.status = status
        self.path = path

    @property
    def is_transient(self) -> bool:
        """Whether another attempt, or another server of the same registry, may succeed."""
        return self.status in (0, 408) or self.status >= 500

    @property
    def is_outage(self) -> bool:
        """Whether the registry is unreachable, failing or rate-limiting, so it said nothing of the image."""
        return self.is_transient or self.status == 429


def error_text_of(body: bytes) -> str:
    """Returns the messages in the body of an error response, as one short line that is safe to print."""
    try:
        document = load_object(body, what="the answer", bytes_max=len(body))
        errors = members(document, "errors", dict)
        text = "; ".join(member(each, "message", str) or member(each, "code", str) for each in errors)
    except FormatError:
        text = ""
    is_html = body.lstrip().startswith(b"<")
    if not text and not is_html:
        text = body.decode(errors="replace")
    return "".join(filter(str.isprintable, " ".join(text.split())))[:500]

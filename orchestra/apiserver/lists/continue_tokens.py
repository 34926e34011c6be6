"""Encodes and decodes the continue tokens of paginated lists.

A token is base64-encoded JSON with the key and the store's revision (the list's resourceVersion) at which the
next page begins. A token expires when that revision is compacted. A token that is issued through the REST API
also expires after TOKEN_SECONDS. One issued through the gRPC API has no age limit.
"""

import base64
import binascii
import json
from dataclasses import dataclass, replace
from typing import Final

from orchestra.base.base64url import decode_base64url
from orchestra.base.errors import BadRequest, Expired

# The age limit, counted from the list's first page. It imitates Kubernetes, which compacts every 5 minutes.
TOKEN_SECONDS: Final = 300
# In place of a revision, this means that the list continues at the newest revision.
NEWEST: Final = -1
_VERSION: Final = "orchestra/v1"
_NOT_VALID: Final = "continue key is not valid: use the token of the page before unchanged"


@dataclass(frozen=True, slots=True)
class ListPosition:
    """The position at which a list continues."""

    # The key prefix of the whole list.
    prefix: bytes
    # The first key of the next page. It begins with `prefix`.
    start: bytes
    # The revision of the list, or NEWEST.
    revision: int
    # When the first page was read, in Unix seconds. It is 0 if the token does not expire by age.
    began: int = 0

    def token(self) -> str:
        """Returns the opaque continue token for this position."""
        start = self.start[len(self.prefix) :].decode()
        fields = {"v": _VERSION, "rv": self.revision, "of": self.prefix.decode(), "start": start}
        if self.began:
            fields["at"] = self.began
        return (
            base64.urlsafe_b64encode(json.dumps(fields, separators=(",", ":")).encode()).decode().rstrip("=")
        )

    def is_aged(self, now: int) -> bool:
        """Returns whether the token has expired by age. `now` is in Unix seconds."""
        return bool(self.began) and now - self.began > TOKEN_SECONDS

    def expired(self) -> Expired:
        """Returns the error for an expired token, with a new token that continues at the newest revision."""
        error = Expired(
            "The provided continue parameter is too old to display a consistent list result. You can start a "
            "new list without the continue parameter, or use the continue token in this response to retrieve "
            "the remainder of the results. Continuing with the provided token results in an inconsistent "
            "list - objects that were created, modified, or deleted between the time the first chunk was "
            "returned and now may show up in the list."
        )
        # The client receives this as `metadata.continue` of the error's Status.
        error.continue_ = replace(self, revision=NEWEST, began=0).token()
        return error


def read_token(token: str, prefix: bytes) -> ListPosition:
    """Decodes a token, which must belong to the list with this key prefix. Raises: BadRequest."""
    token_prefix, start, revision, began = _fields(token)
    if token_prefix != prefix.decode():
        raise BadRequest("continue key is not valid: it belongs to a list of another kind or namespace")
    return ListPosition(prefix, prefix + start, revision, began)


def revision_in(token: str) -> int:
    """Returns the revision at which a token continues, or NEWEST. Raises: BadRequest."""
    return _fields(token)[2]


def _fields(token: str) -> tuple[object, bytes, int, int]:
    """Returns the fields of a token's ListPosition, with `start` relative to `prefix`. Raises: BadRequest."""
    try:
        fields = json.loads(decode_base64url(token + "=" * (-len(token) % 4), validate=True))
        version = fields["v"]
        token_prefix = fields["of"]
        start = fields["start"].encode()
        revision = fields["rv"]
        began = fields.get("at", 0)
    except (binascii.Error, ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise BadRequest(_NOT_VALID) from error
    has_valid_numbers = (
        type(revision) is int and type(began) is int and (0 < revision < 1 << 63 or revision == NEWEST)
    )
    if version != _VERSION or not has_valid_numbers or not start:
        raise BadRequest(_NOT_VALID)
    return token_prefix, start, revision, began

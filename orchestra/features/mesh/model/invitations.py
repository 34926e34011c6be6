"""The two lines of text with which a machine is invited to the mesh.

`orchestra mesh request` prints a "request" on the new machine, with its name, addresses and public keys.
`orchestra mesh invite` answers with an "invitation", which lists the members. Neither has a secret. Each is a
prefix and a compressed protobuf message in base64, so that a damaged copy fails the checksum.
"""

import base64
import zlib
from typing import Final, TypeVar

from google.protobuf.message import DecodeError, Message

from orchestra.base.base64url import decode_base64url
from orchestra.base.errors import UsageError
from orchestra.pb import mesh_v1_pb2 as mesh
from orchestra.pb import sites_v1_pb2 as sites

MessageT = TypeVar("MessageT", bound=Message)

# The limit of a text, and of its message after decompression. A mesh of 500 members takes about 100 KB.
BYTES_MAX: Final = 1 << 20
_REQUEST_PREFIX: Final = "orchestra-request."
_INVITATION_PREFIX: Final = "orchestra-invitation."


def request_text(request: sites.InviteRequest) -> str:
    """Returns a request as a user copies it."""
    return _encode(_REQUEST_PREFIX, request)


def invitation_text(invitation: mesh.Mesh) -> str:
    """Returns an invitation as a user copies it."""
    return _encode(_INVITATION_PREFIX, invitation)


def parse_request(text: str) -> sites.InviteRequest:
    """Returns the message in a request's text. Raises: UsageError."""
    return _decode(_REQUEST_PREFIX, text, sites.InviteRequest(), "request", "orchestra mesh request")


def parse_invitation(text: str) -> mesh.Mesh:
    """Returns the mesh in an invitation's text. Raises: UsageError."""
    return _decode(_INVITATION_PREFIX, text, mesh.Mesh(), "invitation", "orchestra mesh invite")


def _encode(prefix: str, message: Message) -> str:
    return prefix + base64.urlsafe_b64encode(zlib.compress(message.SerializeToString())).decode().rstrip("=")


def _decode(prefix: str, text: str, message: MessageT, noun: str, command: str) -> MessageT:
    # A terminal or a mail program may have broken the line.
    line = "".join(text[:BYTES_MAX].split())
    if not line.startswith(prefix):
        raise UsageError(f'this is no {noun}: `{command}` prints one, which begins with "{prefix}"')
    damaged = UsageError(f"the {noun} is damaged: copy the whole line")
    decompressor = zlib.decompressobj()
    try:
        compressed = decode_base64url(line.removeprefix(prefix) + "==")
        message.ParseFromString(decompressor.decompress(compressed, BYTES_MAX))
    except (ValueError, zlib.error, DecodeError):
        raise damaged from None
    if not decompressor.eof:
        raise damaged
    return message

"""Connects a DRBD resource over generic netlink, as `drbdsetup connect` does.

That program takes the link's secret only as an argument, which every user of the node can read in /proc.

Source: linux/drbd_genl.h, linux/drbd_genl_api.h and linux/drbd.h.
"""

import struct
from collections.abc import Mapping
from ipaddress import ip_address
from typing import Final

from orchestra.linux.generic_netlink import GENERIC, GENERIC_HEADER, encode_socket_address, family_id
from orchestra.linux.netlink import NESTED, Netlink, decode_attributes, encode_attribute
from orchestra.objects.volumes import drbd
from orchestra_agent.volumes.failures import VolumeFailure

_ADM_CONNECT = 10
_API_VERSION = 1
# struct drbd_genlmsghdr: the minor number, and a request's flags or a reply's result.
_DRBD_HEADER: Final = struct.Struct("=Ii")
_NO_MINOR = 0xFFFFFFFF
# The top-level attributes.
_REPLY = 1
_CONTEXT = 2
_NET_CONF = 5
# The attribute of a reply.
_INFO_TEXT = 1
# The attributes of a context.
_RESOURCE_NAME = 2
_MY_ADDRESS = 3
_PEER_ADDRESS = 4
# The attributes of a network configuration. The kernel has defaults for the others.
_SHARED_SECRET = 1
_CRAM_HMAC_ALG = 2
_VERIFY_ALG = 4
_CSUMS_ALG = 5
_WIRE_PROTOCOL = 6
_CONNECT_INTERVAL = 7
_PING_INTERVAL = 9
_PING_TIMEOUT = 10
_DISCARD_MY_DATA = 25
# A write is acknowledged once both nodes have it on disk.
_PROTOCOL_C = 3
# The results from SS_SUCCESS to NO_ERROR. Lower ones are refused changes of state.
_SUCCESSES: Final = range(1, 102)
_ERRORS: Final = {
    102: "the local address and port are already in use",
    103: "the peer's address and port are already in use",
    120: "the kernel has no HMAC-SHA-256",
    122: "the kernel is out of memory",
    123: "a primary cannot discard its data",
    125: "the resource already has a connection",
    144: "the kernel has no SHA-256",
    146: "the kernel has no SHA-256",
    158: "the resource does not exist",
}


def connect_request(
    resource: str, own_endpoint: str, other_endpoint: str, secret: str, *, discards_data: bool
) -> bytes:
    """Encodes the request for `connect`. An endpoint is "ADDRESS:PORT". Raises: VolumeFailure."""
    context: dict[int, bytes | str] = {
        _RESOURCE_NAME: resource,
        _MY_ADDRESS: _socket_address(own_endpoint),
        _PEER_ADDRESS: _socket_address(other_endpoint),
    }
    settings: dict[int, bytes | str | int] = {
        _SHARED_SECRET: secret,
        _CRAM_HMAC_ALG: "sha256",
        _VERIFY_ALG: "sha256",
        # A resynchronization compares checksums first, and sends only the blocks that really differ.
        _CSUMS_ALG: "sha256",
        _WIRE_PROTOCOL: _PROTOCOL_C,
        _CONNECT_INTERVAL: 2,
        _PING_INTERVAL: drbd.PING_INTERVAL_SECONDS,
        # This one is in tenths of a second.
        _PING_TIMEOUT: drbd.PING_TIMEOUT_SECONDS * 10,
        _DISCARD_MY_DATA: bytes((discards_data,)),
    }
    head = GENERIC_HEADER.pack(_ADM_CONNECT, _API_VERSION) + _DRBD_HEADER.pack(_NO_MINOR, 0)
    return head + _nested(_CONTEXT, context) + _nested(_NET_CONF, settings)


def connect(request: bytes) -> None:
    """Sends the request, and blocks until the driver has carried it out. Raises: VolumeFailure, OSError."""
    with Netlink(GENERIC) as kernel:
        for reply in kernel.request(family_id(kernel, "drbd"), request):
            if why := refusal_in(reply):
                raise VolumeFailure(f"DRBD cannot connect: {why}")


def refusal_in(reply: bytes) -> str:
    """Returns why the driver has refused a request, or "" if it has not."""
    _, result = _DRBD_HEADER.unpack_from(reply, GENERIC_HEADER.size)
    if result in _SUCCESSES:
        return ""
    attributes = decode_attributes(reply, GENERIC_HEADER.size + _DRBD_HEADER.size)
    text = decode_attributes(attributes.get(_REPLY, b"")).get(_INFO_TEXT, b"").rstrip(b"\0")
    why = _ERRORS.get(result) or text.decode(errors="replace") or "the driver refuses"
    return f"{why} (code {result})"


def _nested(kind: int, attributes: Mapping[int, bytes | str | int]) -> bytes:
    return encode_attribute(kind | NESTED, b"".join(encode_attribute(*each) for each in attributes.items()))


def _socket_address(endpoint: str) -> bytes:
    address, _, port = endpoint.rpartition(":")
    try:
        return encode_socket_address(ip_address(address), int(port))
    except (ValueError, OverflowError):
        raise VolumeFailure(f'the link\'s endpoint "{endpoint}" is no IP address and port') from None

"""What the families of generic netlink share. Source: linux/genetlink.h."""

import struct
import sys
from typing import Final

from orchestra.linux.ip import Ip
from orchestra.linux.netlink import Netlink, decode_attributes, encode_attribute
from orchestra.linux.rtnetlink import family_of

# The netlink protocol NETLINK_GENERIC.
GENERIC: Final = 16
# struct genlmsghdr: the command and the version. The family's own header or attributes follow it.
GENERIC_HEADER: Final = struct.Struct("=BBxx")
# The controller, which looks up the message type of a family by the family's name.
_GENL_ID_CTRL = 16
_CTRL_CMD_GETFAMILY = 3
_CTRL_ATTR_FAMILY_ID = 1
_CTRL_ATTR_FAMILY_NAME = 2


def family_id(kernel: Netlink, name: str) -> int:
    """Returns the message type of a family. Raises: OSError, with ENOENT if the kernel lacks the family."""
    request = GENERIC_HEADER.pack(_CTRL_CMD_GETFAMILY, 1) + encode_attribute(_CTRL_ATTR_FAMILY_NAME, name)
    reply = decode_attributes(kernel.request(_GENL_ID_CTRL, request)[0], GENERIC_HEADER.size)
    return int.from_bytes(reply[_CTRL_ATTR_FAMILY_ID], sys.byteorder)


def encode_socket_address(ip: Ip, port: int) -> bytes:
    """Returns a struct sockaddr_in or sockaddr_in6."""
    head = family_of(ip).to_bytes(2, sys.byteorder) + port.to_bytes(2, "big")
    if ip.version == 4:
        return head + ip.packed + bytes(8)
    # The flow label precedes the address, and the scope follows it.
    return head + bytes(4) + ip.packed + bytes(4)

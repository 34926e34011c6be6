"""Lets the kernel drop the packets that a socket does not want, so that they wake nobody.

Source: the kernel's Documentation/networking/filter.rst.
"""

import socket
import struct
from array import array
from collections.abc import Sequence
from typing import Final

# One instruction of classic BPF: (operation, jump if true, jump if false, value).
Instruction = tuple[int, int, int, int]
LOAD_BYTE = 0x30
LOAD_HALF = 0x28
JUMP_IF_EQUAL = 0x15
RETURN = 0x06
# The first two set the offset from which the third one counts.
SET_PAYLOAD_OFFSET = 0x01
FIND_IPV4_PAYLOAD = 0xB1
LOAD_PAYLOAD_HALF = 0x48
_SO_ATTACH_FILTER: Final = 26


def attach_filter(made: socket.socket, steps: Sequence[Instruction]) -> None:
    """Replaces a socket's filter."""
    program = array("B", b"".join(struct.pack("HBBI", *step) for step in steps))
    pointer = struct.pack("HP", len(steps), program.buffer_info()[0])
    made.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, pointer)

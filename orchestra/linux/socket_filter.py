"""Attaches classic BPF filters to sockets, so that unwanted packets do not wake the reading process.

Source: the kernel's Documentation/networking/filter.rst.
"""

import socket
import struct
from array import array
from collections.abc import Sequence
from typing import Final

# One instruction: (opcode, instructions to skip if true, instructions to skip if false, operand k).
Instruction = tuple[int, int, int, int]
# Opcodes, each with its assembler form. Each LOAD_ opcode reads a big-endian number from the packet into the
# accumulator.
LOAD_BYTE = 0x30  # ldb [k]
LOAD_HALF = 0x28  # ldh [k], which loads 16 bits
JUMP_IF_EQUAL = 0x15  # jeq #k
RETURN = 0x06  # ret #k, which accepts the first k bytes of the packet, or drops the packet if k is 0
# SET_PAYLOAD_OFFSET or FIND_IPV4_PAYLOAD puts the offset of the IP payload into the index register x.
# LOAD_PAYLOAD_HALF then reads relative to it.
SET_PAYLOAD_OFFSET = 0x01  # ldx #k
FIND_IPV4_PAYLOAD = 0xB1  # ldxb 4*([k]&0xf), which is the length of the IPv4 header at offset k
LOAD_PAYLOAD_HALF = 0x48  # ldh [x + k]
_SO_ATTACH_FILTER: Final = 26


def attach_filter(sock: socket.socket, instructions: Sequence[Instruction]) -> None:
    """Replaces a socket's filter."""
    program = array("B", b"".join(struct.pack("HBBI", *each) for each in instructions))
    # struct sock_fprog: the number of instructions, and a pointer to them.
    sock_fprog = struct.pack("HP", len(instructions), program.buffer_info()[0])
    sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, sock_fprog)

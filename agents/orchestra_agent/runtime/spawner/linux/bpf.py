"""Encodes classic BPF, the language of seccomp filters and socket filters."""

import struct

LOAD = 0x20
AND = 0x54
JUMP = 0x05
EQUAL = 0x15
AT_LEAST = 0x35
ANY_BIT = 0x45
RETURN = 0x06
INSTRUCTION_BYTES = 8


def instruction(code: int, value: int, yes: int = 0, no: int = 0) -> bytes:
    """Encodes one instruction. A comparison skips `yes` instructions if it is true, and otherwise `no`."""
    return struct.pack("=HBBI", code, yes, no, value)


def if_equal(value: int, then: bytes) -> bytes:
    """Returns code that skips `then`, of at most 255 instructions, unless the accumulator has this value."""
    return instruction(EQUAL, value, yes=0, no=len(then) // INSTRUCTION_BYTES) + then

"""The constants and the binary layout of HTTP/2 frames. Source: RFC 9113 §4.1, §6."""

import struct
from typing import Final

# Frame types.
DATA: Final = 0x0
HEADERS: Final = 0x1
PRIORITY: Final = 0x2
RST_STREAM: Final = 0x3
SETTINGS: Final = 0x4
PUSH_PROMISE: Final = 0x5
PING: Final = 0x6
GOAWAY: Final = 0x7
WINDOW_UPDATE: Final = 0x8
CONTINUATION: Final = 0x9

# Flags. PRIORITIZED is the RFC's flag PRIORITY.
END_STREAM: Final = 0x1
ACK: Final = 0x1
END_HEADERS: Final = 0x4
PADDED: Final = 0x8
PRIORITIZED: Final = 0x20

HEADER_BYTES: Final = 9
# What a client sends first. Source: RFC 9113 §3.4.
PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

STREAM_ID_MAX: Final = (1 << 31) - 1
WINDOW_BYTES_MAX: Final = (1 << 31) - 1
WINDOW_BYTES_DEFAULT: Final = 65_535
HEADER_TABLE_BYTES_DEFAULT: Final = 4096
# The default and the highest value of the setting MAX_FRAME_SIZE, which limits a frame's payload.
FRAME_BYTES_DEFAULT: Final = 16_384
FRAME_BYTES_MAX: Final = (1 << 24) - 1

# Settings. Source: RFC 9113 §6.5.2.
HEADER_TABLE_SIZE: Final = 0x1
ENABLE_PUSH: Final = 0x2
MAX_CONCURRENT_STREAMS: Final = 0x3
INITIAL_WINDOW_SIZE: Final = 0x4
MAX_FRAME_SIZE: Final = 0x5
MAX_HEADER_LIST_SIZE: Final = 0x6
# Orchestra's own setting, which other servers ignore (RFC 9113 §5.5). With it, a client that may be too busy
# to answer PING frames asks the server to keep the connection open even if a PING goes unanswered.
MAY_STALL: Final = 0xF0C0
# Orchestra's own settings with which a master offers its local socket.
LOCAL_SOCKET: Final = (0xF0C1, 0xF0C2, 0xF0C3)
# Orchestra's own setting with a server's release: the major number in the upper 16 bits, the minor one below.
RELEASE: Final = 0xF0C4

# A frame header: the 24-bit length and the 8-bit type as one number, the flags, and the stream ID.
HEADER: Final = struct.Struct(">IBI")


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    """Encodes a frame of the type `kind`."""
    return HEADER.pack(len(payload) << 8 | kind, flags, stream) + payload


def settings(values: dict[int, int]) -> bytes:
    """Encodes a SETTINGS frame."""
    return frame(SETTINGS, 0, 0, b"".join(struct.pack(">HI", *item) for item in values.items()))


def window_update(stream: int, size: int) -> bytes:
    """Encodes a WINDOW_UPDATE frame. Stream 0 means the whole connection."""
    return frame(WINDOW_UPDATE, 0, stream, size.to_bytes(4, "big"))

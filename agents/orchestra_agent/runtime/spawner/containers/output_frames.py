"""The frames in which a container's output reaches the agent, for a client that is attached.

A frame is a byte with its kind, the length of its payload in 4 big-endian bytes, and the payload. EXIT is the
last frame, so a pipe that ends without it has lost output.
"""

STDOUT = 1
STDERR = 2
# The payload is the container's exit code in decimal digits.
EXIT = 3
_HEADER_BYTES = 5


def header(kind: int, payload_bytes: int) -> bytes:
    return bytes((kind,)) + payload_bytes.to_bytes(_HEADER_BYTES - 1, "big")


def take_frames(received: bytearray) -> list[tuple[int, bytes]]:
    """Removes the complete frames from the start of a buffer, and returns their kinds and payloads."""
    frames = []
    start = 0
    while len(received) - start >= _HEADER_BYTES:
        payload_start = start + _HEADER_BYTES
        end = payload_start + int.from_bytes(received[start + 1 : payload_start], "big")
        if end > len(received):
            break
        frames.append((received[start], bytes(received[payload_start:end])))
        start = end
    del received[:start]
    return frames

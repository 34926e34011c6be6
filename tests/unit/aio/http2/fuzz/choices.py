"""Reads decisions and frames from a fuzzer's input."""

from orchestra.aio.http2 import frames
from orchestra.aio.http2.grpc import headers

REQUEST = headers.fixed_request_block("/a.B/C", "h", b"http", "u")


class Choices:
    """Reads decisions from an input. Behind its end they are all 0."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    def __bool__(self) -> bool:
        return self._at < len(self._data)

    def take(self, size: int) -> bytes:
        part = self._data[self._at : self._at + size]
        self._at += size
        return part

    def below(self, bound: int) -> int:
        return (self.take(1) or b"\0")[0] % bound

    def number(self) -> int:
        """Mostly small ones, and some at the edges of what the protocol knows."""
        first = self.below(256)
        edges = (0, 1, 255, 16_383, 16_384, 16_385, 65_535, 65_536, (1 << 31) - 1, 1 << 31, (1 << 32) - 1)
        return edges[first - 245] if first >= 245 else first * 8 if first > 128 else first


def any_frame(choices: Choices) -> bytes:
    """A frame that is at least well cut, of a likely kind for its payload."""
    kind, flags, stream = choices.below(12), choices.below(256), choices.below(12)
    if kind in (frames.RST_STREAM, frames.WINDOW_UPDATE):
        return frames.frame(kind, flags, stream, choices.number().to_bytes(4, "big"))
    if kind == frames.SETTINGS:
        setting = choices.below(8).to_bytes(2, "big") + choices.number().to_bytes(4, "big")
        return frames.frame(
            kind, flags & 1 and choices.below(2), choices.below(16) == 1, setting * (not flags & 1)
        )
    if kind == frames.PING:
        return frames.frame(kind, flags & 1, 0, choices.take(8).ljust(8))
    if kind == frames.GOAWAY:
        return frames.frame(kind, 0, 0, choices.number().to_bytes(4, "big") + bytes(4))
    if kind == frames.HEADERS and choices.below(4):
        flags &= frames.END_STREAM
        block = REQUEST if choices.below(4) else headers.OK_TRAILERS_BLOCK
        return frames.frame(kind, flags | frames.END_HEADERS, stream, block)
    return frames.frame(kind, flags, stream, choices.take(choices.number() & 0x7FFF))

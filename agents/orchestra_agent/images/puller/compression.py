"""Decompresses an image layer as a stream, in pieces of bounded size.

The compression format is detected from the first bytes, because the media types in manifests are often wrong.
"""

import itertools
import sys
import zlib
from collections.abc import Iterator
from typing import Final

from orchestra_agent.images.puller.limits import LayerRejected

PIECE_BYTES: Final = 1 << 18


def decompressed(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Returns the uncompressed pieces of a gzip, zstd or plain stream. No piece is empty.

    A truncated stream is not detected here. The caller detects it by the digest of the uncompressed bytes
    (the layer's diff id). Raises: LayerRejected.
    """
    start = b""
    while len(start) < 4:
        chunk = next(chunks, b"")
        if not chunk:
            break
        start += chunk
    chunks = itertools.chain([start], chunks)
    if start.startswith(b"\x1f\x8b\x08"):
        chunks = _gzip(chunks)
    # A zstd stream begins with a frame, or with a skippable frame. Source: RFC 8878 §3.1.
    elif start.startswith(b"\x28\xb5\x2f\xfd") or (start[1:4] == b"\x2a\x4d\x18" and start[0] >> 4 == 5):
        chunks = _zstd(chunks)
    return filter(None, chunks)


def _gzip(chunks: Iterator[bytes]) -> Iterator[bytes]:
    # Adding 16 selects the gzip format. A gzip stream may consist of several concatenated members.
    member = zlib.decompressobj(16 + zlib.MAX_WBITS)
    try:
        for data in chunks:
            while data:
                if member.eof:
                    member = zlib.decompressobj(16 + zlib.MAX_WBITS)
                yield member.decompress(data, PIECE_BYTES)
                data = member.unused_data if member.eof else member.unconsumed_tail
    except zlib.error as error:
        raise LayerRejected(f"its gzip data is damaged ({error})") from None


def _zstd(chunks: Iterator[bytes]) -> Iterator[bytes]:
    if sys.version_info >= (3, 14):
        from compression import zstd
    else:
        from backports import zstd

    # The decompressor refuses a window of more than 128 MiB, which bounds its memory.
    frame = zstd.ZstdDecompressor()
    try:
        for data in chunks:
            while data or not (frame.eof or frame.needs_input):
                if frame.eof:
                    frame = zstd.ZstdDecompressor()
                yield frame.decompress(data, PIECE_BYTES)
                data = frame.unused_data
    except zstd.ZstdError as error:
        raise LayerRejected(f"its zstd data is damaged ({error})") from None

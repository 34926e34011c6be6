"""Compression of header fields. Source: RFC 7541."""

from orchestra.aio.http2.hpack.decoder import Decoder, Fields, TooManyFields
from orchestra.aio.http2.hpack.encoder import encode
from orchestra.aio.http2.hpack.integers import HpackError

__all__ = ("Decoder", "Fields", "HpackError", "TooManyFields", "encode")

"""HPACK, the compression of HTTP/2's header fields. Start reading at `decoder`. Source: RFC 7541."""

from orchestra.aio.http2.hpack.decoder import HeaderBlock, HpackDecoder, TooManyFields
from orchestra.aio.http2.hpack.encoder import encode
from orchestra.aio.http2.hpack.integers import HpackError

__all__ = ("HeaderBlock", "HpackDecoder", "HpackError", "TooManyFields", "encode")

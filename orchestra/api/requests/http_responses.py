"""Reads an HTTP/1.1 response from a `ByteStream` with h11."""

import asyncio
from typing import Final

import h11

from orchestra.aio.rpc.web import Headers
from orchestra.api.requests.tunnel import ByteStream

# For callers that decompress a body: zlib's `wbits` argument, by Content-Encoding. 47 accepts both a gzip
# header and a zlib header.
ZLIB_WBITS_BY_ENCODING: Final = {"gzip": 47, "deflate": 47}


async def next_event(http: h11.Connection, stream: ByteStream) -> object:
    """Returns the next h11 event of the response. Raises: ApiError, OSError, h11.ProtocolError."""
    while (event := http.next_event()) is h11.NEED_DATA:
        data = await stream.read()
        if not data and http.their_state is h11.SEND_RESPONSE:
            raise ConnectionResetError("it closed the connection without a response")
        http.receive_data(data)
    # Yield to the event loop, because one read may hold thousands of small chunks.
    await asyncio.sleep(0)
    return event


def headers_of(head: h11.Response | h11.InformationalResponse) -> Headers:
    """Returns a response's headers as text."""
    return [(name.decode(), value.decode(errors="replace")) for name, value in head.headers]

"""Writes the responses on a pod's socket, and limits the work that the pod causes."""

import asyncio
import contextlib
import json
from collections.abc import AsyncGenerator
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra_agent.server.http.messages import Request, Response, format_head

API_VERSION: Final = "1.48"
JSON: Final = "application/json"
_HEADERS: Final = {"Api-Version": API_VERSION, "Docker-Experimental": "false", "Ostype": "linux"}
# How long a client may take to read a response, or one piece of a stream.
_WRITE_SECONDS: Final = 60.0
# A unit of cost is about the work for a small request. This rate takes about a tenth of a core.
_UNITS_PER_SECOND: Final = 400
_BURST_SECONDS: Final = 5.0
_BYTES_PER_UNIT: Final = 8 << 10


class Throttle:
    """A token bucket for one pod. It delays requests, because few of Docker's clients retry."""

    def __init__(self) -> None:
        # When the bucket is full again, by the event loop's clock.
        self._refilled_at = 0.0

    async def spend(self, units: float) -> None:
        now = asyncio.get_running_loop().time()
        self._refilled_at = max(self._refilled_at, now) + units / _UNITS_PER_SECOND
        await asyncio.sleep(self._refilled_at - now - _BURST_SECONDS)


def encode(document: object) -> bytes:
    return json.dumps(document, separators=(",", ":")).encode() + b"\n"


def error_response(status: int, message: str) -> bytes:
    """Returns a whole response, after which the connection is closed."""
    body = encode({"message": message})
    return (
        format_head(Response(status, body, JSON, headers=_HEADERS), keeps_alive=False, is_chunked=False)
        + body
    )


class Reply:
    """The response to one request. Its methods raise OSError if the client has gone, or does not read."""

    def __init__(
        self, request: Request, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, throttle: Throttle
    ) -> None:
        self._request = request
        self._reader = reader
        self._writer = writer
        self._throttle = throttle
        self.has_begun = False
        # Whether the connection may carry another request.
        self.keeps_alive = request.keeps_alive

    async def send(self, body: bytes, content_type: str = JSON, status: int = 200) -> None:
        self.has_begun = True
        response = Response(status, body, content_type, headers=_HEADERS)
        head = format_head(response, keeps_alive=self.keeps_alive, is_chunked=False)
        await self._write(head if self._request.method == "HEAD" else head + body)

    async def stream(
        self, pieces: AsyncGenerator[bytes, None], content_type: str, *, is_endless: bool
    ) -> None:
        """Sends a body of unknown length. After an error from `pieces`, the body is left incomplete."""
        self.has_begun = True
        self.keeps_alive = False
        async with contextlib.aclosing(pieces):
            response = Response(200, pieces, content_type, headers=_HEADERS)
            await self._write(
                format_head(response, keeps_alive=False, is_chunked=self._request.accepts_chunks)
            )
            if is_endless:
                # Otherwise a quiet stream would outlast its client.
                await first_of(self._copy(pieces), self._reader.read(1))
            else:
                await self._copy(pieces)

    async def _copy(self, pieces: AsyncGenerator[bytes, None]) -> None:
        is_chunked = self._request.accepts_chunks
        async for piece in pieces:
            if piece:
                await self._write(b"%x\r\n%b\r\n" % (len(piece), piece) if is_chunked else piece)
        if is_chunked:
            await self._write(b"0\r\n\r\n")

    async def _write(self, data: bytes) -> None:
        self._writer.write(data)
        async with asyncio.timeout(_WRITE_SECONDS):
            await self._writer.drain()
        await self._throttle.spend(len(data) / _BYTES_PER_UNIT)

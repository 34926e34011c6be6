"""Writes the responses on a pod's socket, and limits the work that the pod causes."""

import asyncio
import contextlib
import json
from collections.abc import AsyncGenerator
from typing import Final

from orchestra.aio.http1 import ServerConnection
from orchestra.aio.waiting import first_of

API_VERSION: Final = "1.48"
JSON: Final = "application/json"
_HEADERS: Final = {
    "Api-Version": API_VERSION,
    "Docker-Experimental": "false",
    "Ostype": "linux",
    "X-Content-Type-Options": "nosniff",
}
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


def error_response(http: ServerConnection, status: int, message: str) -> bytes:
    """Returns a whole response, after which the connection is closed."""
    return http.response(status, {"Content-Type": JSON, **_HEADERS}, encode({"message": message}))


class Reply:
    """The response to one request. Its methods raise OSError if the client has gone, or does not read."""

    def __init__(
        self,
        http: ServerConnection,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        throttle: Throttle,
    ) -> None:
        self._http = http
        self._reader = reader
        self._writer = writer
        self._throttle = throttle
        self.has_begun = False

    async def send(self, body: bytes, content_type: str = JSON, status: int = 200) -> None:
        self.has_begun = True
        headers = {"Content-Type": content_type, **_HEADERS}
        await self._write(self._http.response(status, headers, body, close=False))

    async def stream(
        self, pieces: AsyncGenerator[bytes, None], content_type: str, *, is_endless: bool
    ) -> None:
        """Sends a body of unknown length. After an error from `pieces`, the body is left incomplete."""
        self.has_begun = True
        async with contextlib.aclosing(pieces):
            await self._write(self._http.head(200, {"Content-Type": content_type, **_HEADERS}))
            if is_endless:
                # Otherwise a quiet stream would outlast its client.
                await first_of(self._copy(pieces), self._reader.read(1))
            else:
                await self._copy(pieces)

    async def _copy(self, pieces: AsyncGenerator[bytes, None]) -> None:
        async for piece in pieces:
            await self._write(self._http.piece(piece))
        await self._write(self._http.end())

    async def _write(self, data: bytes) -> None:
        self._writer.write(data)
        async with asyncio.timeout(_WRITE_SECONDS):
            await self._writer.drain()
        await self._throttle.spend(len(data) / _BYTES_PER_UNIT)

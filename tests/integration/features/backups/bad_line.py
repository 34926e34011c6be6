"""A slow and unreliable line in front of the real S3 server: a proxy that counts the bytes and adds faults."""

import asyncio
import contextlib
import io
import math
import random
import ssl
import time

import aiohttp
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from yarl import URL

from tests.integration.features.backups.conftest import Where

# The status and S3's error code with which the proxy answers.
ERRORS = {
    "internal": (500, "InternalError"),
    "unavailable": (503, "ServiceUnavailable"),
    "slow down": (429, "SlowDown"),
    "timeout": (400, "RequestTimeout"),
    "error in 200": (200, "InternalError"),
    "denied": (403, "AccessDenied"),
}
# "reset" and "deaf" come halfway through the request, and "cut" and "stall" halfway through the response. With
# "lost", the server carries the request out, but the response is lost.
RANDOM_FAULTS = ("internal", "slow down", "timeout", "reset", "cut", "lost")
_CHUNK_BYTES = 64 << 10


class BadLine:
    """`fault_for` gets each request, and returns the name of a fault or None."""

    def __init__(self, session, upstream):
        self._session = session
        self._upstream = upstream
        self._free_at = 0.0
        self._outage = None
        self._outage_ends = 0.0
        self.closed = asyncio.Event()
        self.where = None
        self.fault_for = lambda request: None
        # For both directions together.
        self.bytes_per_second = math.inf
        # With the HTTP headers.
        self.transferred = 0
        self.faults = []

    def fail_randomly(self, one_in, seed):
        rng = random.Random(seed)
        self.fault_for = lambda _: rng.choice(RANDOM_FAULTS) if rng.randrange(one_in) == 0 else None

    def plan_outage(self, after_bytes, seconds, fault="unavailable"):
        self._outage = self.transferred + after_bytes, seconds
        self._outage_fault = fault

    @property
    def is_down(self):
        return time.monotonic() < self._outage_ends

    def end_outage(self):
        self._outage_ends = 0.0

    async def _pass(self, count):
        self.transferred += count
        now = time.monotonic()
        if self._outage and self.transferred >= self._outage[0]:
            self._outage_ends = now + self._outage[1]
            self._outage = None
        self._free_at = max(self._free_at, now - 0.05) + count / self.bytes_per_second
        await asyncio.sleep(self._free_at - now)

    async def _break_off(self, request, fault):
        if fault in ("deaf", "stall"):
            await self.closed.wait()
        if request.transport:
            request.transport.abort()
        return web.Response()

    async def handle(self, request):
        fault = self._outage_fault if self.is_down else self.fault_for(request)
        if fault:
            self.faults.append(fault)
        await self._pass(
            len(request.raw_path) + sum(len(b": \r\n".join(each)) for each in request.raw_headers)
        )
        body = bytearray()
        with contextlib.suppress(ConnectionError):
            while chunk := await request.content.read(_CHUNK_BYTES):
                await self._pass(len(chunk))
                body += chunk
                if fault in ("reset", "deaf") and len(body) >= request.content_length // 2:
                    break
        if fault in ("reset", "deaf") or len(body) < (request.content_length or 0):
            return await self._break_off(request, fault)
        if fault in ERRORS:
            status, code = ERRORS[fault]
            return web.Response(status=status, text=f"<Error><Code>{code}</Code></Error>")
        url = URL(self._upstream + request.raw_path, encoded=True)
        async with self._session.request(
            request.method, url, headers=request.headers, data=io.BytesIO(body) if body else None
        ) as answer:
            content = await answer.read()
        if fault == "lost":
            return await self._break_off(request, fault)
        return await self._respond(request, answer, content, fault)

    async def _respond(self, request, answer, content, fault):
        headers = {name: value for name, value in answer.headers.items() if name != "Transfer-Encoding"}
        response = web.StreamResponse(
            status=answer.status, headers={"Content-Length": str(len(content))} | headers
        )
        await self._pass(sum(len(b": \r\n".join(each)) for each in answer.raw_headers))
        sent = content[: len(content) // 2] if fault else content
        with contextlib.suppress(ConnectionError):
            await response.prepare(request)
            for start in range(0, len(sent), _CHUNK_BYTES):
                await self._pass(len(chunk := sent[start : start + _CHUNK_BYTES]))
                await response.write(chunk)
        if len(sent) < len(content):
            await self._break_off(request, fault)
        return response


@contextlib.asynccontextmanager
async def bad_line(bucket):
    """Yields a line without faults. Its `where` leads through it to the bucket."""
    address = bucket.location
    connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=address.ca_file))
    async with aiohttp.ClientSession(connector=connector, auto_decompress=False) as session:
        line = BadLine(session, address.endpoint)
        async with RawTestServer(line.handle) as server:
            endpoint = f"--s3-endpoint=http://127.0.0.1:{server.port}"
            line.where = Where(bucket.text, endpoint, f"--s3-credentials-file={address.credentials_file}")
            try:
                yield line
            finally:
                line.closed.set()

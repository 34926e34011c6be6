"""Sends requests to the REST API without a connection."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from orchestra.aio.rpc.contract import RequestOrigin
from orchestra.aio.rpc.web import HttpRequest
from orchestra.api.grpc.cluster_info import MasterInfo
from orchestra.api.grpc.server import GrpcApi
from orchestra.apiserver import ObjectStore
from orchestra.master.routes import rest_api
from orchestra.master.services import FeatureServices


class Exchange(HttpRequest):
    """A request and its response, in memory. It is a third transport, beside HTTP/1.1 and HTTP/2."""

    def __init__(self, method: str, target: str, body: object, headers: dict[str, str]) -> None:
        super().__init__(
            method,
            target,
            [(name.replace("_", "-"), value) for name, value in headers.items()],
            RequestOrigin(),
        )
        self._body = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.status, self.response_headers = 0, []
        # The pieces of the response's body, and None after the last one.
        self.pieces: asyncio.Queue[bytes | None] = asyncio.Queue()
        self.body = b""
        self.is_aborted = False

    async def read(self) -> bytes:
        body, self._body = self._body, b""
        return body

    async def begin(self, status, headers) -> None:
        self.has_begun, self.status, self.response_headers = True, status, list(headers)

    async def write(self, data, seconds=None) -> None:
        self.body += data
        self.pieces.put_nowait(data)

    def abort(self) -> None:
        self.is_aborted = True

    def response_header(self, name: str) -> str:
        return dict(self.response_headers).get(name, "")

    @property
    def json(self):
        return json.loads(self.body)

    @property
    def events(self) -> list:
        return [json.loads(line) for line in self.body.splitlines()]


class Rest:
    """A client of the REST API of a store, which lets everybody in."""

    def __init__(self, objects: ObjectStore, problem=str) -> None:
        self.objects = objects
        self.api = rest_api(objects, FeatureServices(GrpcApi(objects, MasterInfo("m1"))), None, problem)

    async def _run(self, exchange: Exchange) -> None:
        try:
            if (reply := await self.api.answer(exchange)) is not None:
                await exchange.begin(reply.status, reply.headers)
                await exchange.write(reply.body)
        finally:
            exchange.pieces.put_nowait(None)

    async def ask(self, method: str, target: str, body: object = b"", **headers: str) -> Exchange:
        """Returns once the whole response is there. A body that is not bytes is sent as JSON."""
        await self._run(exchange := Exchange(method, target, body, headers))
        assert not exchange.is_aborted
        return exchange

    @asynccontextmanager
    async def watching(self, target: str, **headers: str) -> AsyncIterator[Exchange]:
        """Yields a response that goes on growing, once all other work is done."""
        running = asyncio.create_task(self._run(exchange := Exchange("GET", target, b"", headers)))
        try:
            await asyncio.sleep(0.1)
            yield exchange
        finally:
            running.cancel()
            await asyncio.wait([running])

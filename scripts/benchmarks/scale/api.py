"""The benchmark's client of Kubernetes' REST API, which asks masters and kube-apiserver in the same way."""

import asyncio
import contextlib
import itertools
import json
from collections.abc import AsyncIterator, Sequence

import aiohttp

from orchestra.api.rest.formats import JSON, PROTOBUF, PROTOBUF_MAGIC
from orchestra.pb import apps, meta
from orchestra.pb.rest_v1_pb2 import Unknown
from scripts.benchmarks.scale.progress import say
from scripts.benchmarks.scale.workload import Manifest

_CALL_SECONDS = 60.0
_RETRY_SECONDS = 0.5
_TRIES = 20
_PAGE = 500


class CallFailed(RuntimeError):
    """A request has been refused with an HTTP status, or has had no answer: then `status` is 0."""

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status


class Api:
    """Sends requests to the servers in turn."""

    def __init__(self, session: aiohttp.ClientSession, addresses: Sequence[str], scheme: str) -> None:
        self._session = session
        self._scheme = scheme
        self._addresses = itertools.cycle(addresses)
        # The requests that `insist` has had to repeat.
        self.repeated = 0

    @contextlib.asynccontextmanager
    async def _request(
        self, method: str, path: str, body: Manifest | None, accept: str, address: str, seconds: float | None
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        url = f"{self._scheme}://{address or next(self._addresses)}{path}"
        sent = "application/merge-patch+json" if method == "PATCH" else JSON
        headers = {"Accept": accept, "Content-Type": sent}
        data = None if body is None else json.dumps(body)
        try:
            async with (
                asyncio.timeout(seconds),
                self._session.request(method, url, data=data, headers=headers) as answer,
            ):
                if not answer.ok:
                    said = "".join(
                        filter(str.isprintable, (await answer.read())[:300].decode(errors="ignore"))
                    )
                    raise CallFailed(f"{method} {url}: {answer.status} {said}", answer.status)
                yield answer
        except (aiohttp.ClientError, TimeoutError, asyncio.IncompleteReadError) as error:
            raise CallFailed(f"{method} {url}: {type(error).__name__} {error}") from None

    async def call(self, method: str, path: str, body: Manifest | None = None, *, address: str = "") -> bytes:
        """Sends one request, and returns the answer's JSON without decoding it. Raises: CallFailed."""
        async with self._request(method, path, body, JSON, address, _CALL_SECONDS) as answer:
            return await answer.read()

    async def insist(self, method: str, path: str, body: Manifest | None = None) -> bytes:
        """Like `call`, but repeats the request while the servers are busy or away.

        It takes an object that exists already for one that it has created.
        """
        for left in reversed(range(_TRIES)):
            try:
                return await self.call(method, path, body)
            except CallFailed as error:
                if method == "POST" and error.status == 409:
                    break
                if not left or (0 < error.status < 500 and error.status != 429):
                    raise
                self.repeated += 1
                say(f"repeating a request: {error}")
                await asyncio.sleep(_RETRY_SECONDS)
        return b""

    async def items(self, path: str) -> AsyncIterator[Manifest]:
        """Yields the objects of a list, which it reads in pages. Raises: CallFailed."""
        token = ""
        while True:
            page = json.loads(await self.insist("GET", f"{path}?limit={_PAGE}&continue={token}"))
            for item in page["items"]:
                yield item
            if not (token := page["metadata"].get("continue")):
                return

    async def deployments(self) -> AsyncIterator[apps.Deployment]:
        """Yields all Deployments, and then each changed one, without end. Protobuf keeps that cheap."""
        while True:
            try:
                path = "/apis/apps/v1/deployments?watch=true"
                async with self._request("GET", path, None, PROTOBUF, "", None) as answer:
                    while True:
                        length = int.from_bytes(await answer.content.readexactly(4))
                        event = await answer.content.readexactly(length)
                        if event[2 : 2 + event[1]] == b"ERROR":
                            break
                        # After its type an event has one more field, with the number of `Unknown.raw`.
                        carried = meta.RawExtension.FromString(Unknown.FromString(event[2 + event[1] :]).raw)
                        yield apps.Deployment.FromString(
                            Unknown.FromString(carried.raw[len(PROTOBUF_MAGIC) :]).raw
                        )
            except CallFailed as error:
                say(f"the watch of Deployments has ended: {error}")
            await asyncio.sleep(_RETRY_SECONDS)


@contextlib.asynccontextmanager
async def connect(addresses: Sequence[str], token: str) -> AsyncIterator[Api]:
    """A client of servers that the benchmark has started on loopback. Without a token it uses no TLS."""
    headers = {"Accept-Encoding": "identity"} | ({"Authorization": f"Bearer {token}"} if token else {})
    connector = aiohttp.TCPConnector(ssl=False, limit=0)
    async with aiohttp.ClientSession(
        connector=connector, headers=headers, timeout=aiohttp.ClientTimeout()
    ) as session:
        yield Api(session, addresses, "https" if token else "http")

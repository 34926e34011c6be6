"""The REST handler of `pods/log`: streams a container's log as plain text or over a WebSocket."""

import base64
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Final

from orchestra.aio.rpc.web import HttpRequest, HttpResponse
from orchestra.aio.waiting import first_of
from orchestra.api.requests.pod_streams import PodStreams, choose_container, find_pod
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.pods.websockets import choose_protocol, is_websocket
from orchestra.apiserver import ObjectStore
from orchestra.kubelet.log_options import log_options
from orchestra.pb import api_v1_logs_pb2 as logs
from orchestra.pb import api_v1_pb2 as api

_BASE64_PROTOCOL: Final = "base64.binary.k8s.io"
_TEXT_HEADERS: Final = (("content-type", "text/plain"), ("x-content-type-options", "nosniff"))


class LogHandler:
    """The handler of `pods/log`. It sends a log only as fast as the client reads it."""

    def __init__(self, objects: ObjectStore, pod_streams: PodStreams) -> None:
        self._objects = objects
        self._pod_streams = pod_streams

    async def read(self, call: RestCall) -> HttpResponse | None:
        """Answers with a log. For a pod that is not scheduled yet, the response is empty.

        Returns None if it has written the response itself.
        """
        request = call.request
        namespace = call.target.namespace
        name = call.target.name
        options = log_options(call.query, name)
        protocol = (
            choose_protocol(request, ("binary.k8s.io", _BASE64_PROTOCOL)) if is_websocket(request) else None
        )
        pod = await find_pod(self._objects, namespace, name)
        options.container = choose_container(pod, options.container)
        if not pod.spec.nodeName:
            return HttpResponse(204)
        log_request = api.LogRequest(namespace=namespace, pod=name, options=options)
        async with aclosing(self._pod_streams.log(log_request)) as chunks:
            # The agent sends its first chunk immediately. Wait for it before the response begins, so that an
            # error from the agent can still become the HTTP status.
            pieces = _log_data(await anext(chunks, b""), chunks)
            if protocol is not None:
                await _over_websocket(request, protocol, pieces)
                return None
            await request.begin(200, _TEXT_HEADERS)
            async for piece in pieces:
                await request.write(piece)
        return None


async def _log_data(first: bytes, chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Yields the non-empty data of serialized LogChunks: of `first`, and then of `chunks`."""
    chunk: bytes | None = first
    while chunk is not None:
        if data := logs.LogChunk.FromString(chunk).data:
            yield data
        chunk = await anext(chunks, None)


async def _over_websocket(request: HttpRequest, protocol: str, pieces: AsyncIterator[bytes]) -> None:
    socket = await request.websocket(protocol, is_bulk=True)

    async def send() -> None:
        # For clients, an empty first message signals that the log is open.
        piece: bytes | None = b""
        while piece is not None:
            await socket.send(base64.b64encode(piece).decode() if protocol == _BASE64_PROTOCOL else piece)
            piece = await anext(pieces, None)

    async def wait_for_client_close() -> None:
        while await socket.receive() is not None:
            continue

    await first_of(send(), wait_for_client_close())
    await socket.close()

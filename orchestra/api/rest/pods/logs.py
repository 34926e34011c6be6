"""pods/log: a container's output, as plain text or on a WebSocket."""

import base64
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Final

from orchestra.aio.rpc.web import HttpRequest, HttpResponse
from orchestra.aio.waiting import first_of
from orchestra.api.requests.pod_streams import PodStreams, choose_container, find_pod
from orchestra.api.rest.calls import Call
from orchestra.api.rest.pods.websockets import choose_protocol, is_websocket
from orchestra.api.rest.request_info import Query
from orchestra.base.errors import BadRequest, Violation, invalid
from orchestra.objects.times import parse_time
from orchestra.pb import api_v1_logs_pb2 as logs
from orchestra.pb import api_v1_pb2 as api
from orchestra.store.objects import ObjectStore

_BASE64: Final = "base64.binary.k8s.io"
_TEXT: Final = (("content-type", "text/plain"), ("x-content-type-options", "nosniff"))


class Logs:
    """Sends logs as fast as their clients read."""

    def __init__(self, objects: ObjectStore, pod_streams: PodStreams) -> None:
        self._objects = objects
        self._pod_streams = pod_streams

    async def read(self, call: Call) -> HttpResponse | None:
        """Answers with a log. A pod that is on no node yet has an empty one."""
        request = call.request
        namespace = call.target.namespace
        name = call.target.name
        options = log_options(call.query, name)
        protocol = choose_protocol(request, ("binary.k8s.io", _BASE64)) if is_websocket(request) else None
        pod = await find_pod(self._objects, namespace, name)
        options.container = choose_container(pod, options.container)
        if not pod.spec.nodeName:
            return HttpResponse(204)
        asked = api.LogRequest(namespace=namespace, pod=name, options=options)
        async with aclosing(self._pod_streams.log(asked)) as chunks:
            # The agent's first chunk comes at once, so that its refusal can still be the response.
            pieces = _texts(await anext(chunks, b""), chunks)
            if protocol is not None:
                await _over_websocket(request, protocol, pieces)
                return None
            await request.begin(200, _TEXT)
            async for piece in pieces:
                await request.write(piece)
        return None


def log_options(query: Query, pod: str) -> logs.LogOptions:
    """Reads Kubernetes' PodLogOptions. Raises: BadRequest, Invalid."""
    options = logs.LogOptions(
        container=query.text("container"),
        follow=query.flag("follow"),
        previous=query.flag("previous"),
        timestamps=query.flag("timestamps"),
        tail_lines=query.number("tailLines"),
        limit_bytes=query.number("limitBytes"),
        since_seconds=query.number("sinceSeconds"),
    )
    if since := query.text("sinceTime"):
        try:
            options.since_time.CopyFrom(parse_time(since))
        except ValueError:
            raise BadRequest(f'sinceTime has to be a time in RFC 3339, and is "{since[:40]}"') from None
    wrong = [
        Violation(name, f"Invalid value: {value}: must be {rule} 0")
        for name, least, rule in (
            ("tailLines", 0, "greater than or equal to"),
            ("limitBytes", 1, "greater than"),
            ("sinceSeconds", 1, "greater than"),
        )
        if (value := query.number(name)) is not None and value < least
    ]
    if since and options.HasField("since_seconds"):
        why = "Forbidden: at most one of `sinceTime` or `sinceSeconds` may be specified"
        wrong.append(Violation("[]", why, "FieldValueForbidden"))
    if wrong:
        raise invalid("PodLogOptions", pod, wrong)
    return options


async def _texts(first: bytes, chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    chunk: bytes | None = first
    while chunk is not None:
        if data := logs.LogChunk.FromString(chunk).data:
            yield data
        chunk = await anext(chunks, None)


async def _over_websocket(request: HttpRequest, protocol: str, pieces: AsyncIterator[bytes]) -> None:
    socket = await request.websocket(protocol, is_bulk=True)

    async def send() -> None:
        # Clients take an empty first message for the sign that the log is open.
        piece: bytes | None = b""
        while piece is not None:
            await socket.send(base64.b64encode(piece).decode() if protocol == _BASE64 else piece)
            piece = await anext(pieces, None)

    async def listen() -> None:
        while await socket.receive() is not None:
            continue

    await first_of(send(), listen())
    await socket.close()

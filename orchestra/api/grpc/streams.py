"""The gRPC services Logs and Streams: logs, exec, attach, port-forward and the kubelet's pages.

It authorizes a stream and runs admission on it. `PodStreams` then connects the caller with the agent, through
the leader.
"""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

from orchestra.aio.rpc.contract import Context
from orchestra.aio.rpc.metadata import FORWARDED_BY
from orchestra.aio.rpc.services import with_encoded_requests
from orchestra.api.requests.connect_admission import review_stream
from orchestra.api.requests.pod_streams import PodStreams, right_to_open
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.security.access.calls import CALLER


class StreamsService:
    """Implements the Streams service, on the leading master and on all others."""

    def __init__(self, objects: ObjectStore, pod_streams: PodStreams) -> None:
        self._objects = objects
        self._pod_streams = pod_streams

    # The requests are passed on without re-encoding.
    @with_encoded_requests
    async def Open(self, requests: AsyncIterator[bytes], context: Context) -> AsyncGenerator[bytes, None]:
        request = _request_in(await anext(requests, b""))
        caller = CALLER.get()
        await caller.require(right_to_open(request))
        # A master that forwards a stream has run admission already, and adds the metadata key FORWARDED_BY.
        # Any client could add that key, so it counts only from a superuser. Masters authenticate as
        # superusers. `actor` is the authenticated user, before any impersonation.
        if not (caller.actor.is_superuser and FORWARDED_BY in dict(context.invocation_metadata())):
            await review_stream(self._objects, request)
        async with aclosing(self._pod_streams.open(request, requests, context)) as outputs:
            async for message in outputs:
                yield message


def _request_in(message: bytes) -> streams.StreamRequest:
    """Returns the request in the first message of a stream. Raises: BadRequest."""
    try:
        first = streams.StreamInput.FromString(message)
    except PARSE_ERRORS:
        raise BadRequest("the first message is not a StreamInput") from None
    # The type `use` connects to no pod: a client holds such a stream open to keep Orchestra from scaling a
    # Service's idle workloads to zero.
    if not first.HasField("open") or first.open.WhichOneof("what") is None:
        raise BadRequest("the first message has to say what to open: exec, attach, port, use or kubelet")
    return first.open


class LogsService:
    """Implements the Logs service. Every master runs it, not only the leader."""

    def __init__(self, pod_streams: PodStreams) -> None:
        self._pod_streams = pod_streams

    async def Read(self, request: api.LogRequest, context: Context) -> AsyncGenerator[bytes, None]:
        async with aclosing(self._pod_streams.log(request, context)) as chunks:
            async for chunk in chunks:
                yield chunk

    async def ListDeleted(self, request: api.DeletedPodsRequest, context: Context) -> bytes:
        return await self._pod_streams.deleted_pods(request, context)

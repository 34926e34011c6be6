"""The Logs gRPC service, which streams a container's log."""

from collections.abc import AsyncGenerator
from contextlib import aclosing

from orchestra.aio.rpc.contract import Context
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.pb import api_v1_pb2 as api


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

"""The Logs service: passes a container's log on to the caller."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Any

from orchestra.aio.rpc.contract import Context
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.pb import api_v1_pb2 as api


class LogsService:
    """Any master answers."""

    def __init__(self, pod_streams: PodStreams) -> None:
        self._pod_streams = pod_streams

    async def Read(self, request: api.LogRequest, context: Context) -> AsyncGenerator[Any, None]:
        async with aclosing(self._pod_streams.log(request, context)) as chunks:
            async for chunk in chunks:
                yield chunk

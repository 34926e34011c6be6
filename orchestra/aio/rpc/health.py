"""gRPC's standard health service, which all our gRPC servers have. It reports all services as serving.

Source: https://github.com/grpc/grpc/blob/master/doc/health-checking.md
"""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from typing import Any, Final

from grpc_health.v1 import health_pb2

from orchestra.aio.rpc.contract import Context
from orchestra.base.errors import NotFound

# Typed as Any, because the library's type stubs lack the messages of the method List.
pb: Any = health_pb2
SERVICE: Final[Any] = pb.DESCRIPTOR.services_by_name["Health"]
_SERVING: Final = pb.HealthCheckResponse(status=pb.HealthCheckResponse.SERVING)
_UNKNOWN: Final = pb.HealthCheckResponse(status=pb.HealthCheckResponse.SERVICE_UNKNOWN)


class HealthService:
    """Implements grpc.health.v1.Health for a server whose services are `names`."""

    def __init__(self, names: Sequence[str]) -> None:
        # "" stands for the server itself.
        self._names = ("", *names)

    async def Check(self, request: Any, context: Context) -> Any:
        if request.service not in self._names:
            raise NotFound(f'this server has no service "{request.service}"')
        return _SERVING

    async def List(self, request: Any, context: Context) -> Any:
        return pb.HealthListResponse(statuses=dict.fromkeys(self._names, _SERVING))

    async def Watch(self, request: Any, context: Context) -> AsyncGenerator[Any, None]:
        yield _SERVING if request.service in self._names else _UNKNOWN
        # The status changes only when the server stops, and that ends this stream. So wait forever.
        await asyncio.Event().wait()

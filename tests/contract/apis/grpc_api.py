"""The gRPC API: the real client calls the real server, through HTTP/2 on a connection in memory."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from orchestra.aio.rpc.engine import ENGINE_VARIABLE, HTTP2
from orchestra.api.grpc.cluster_info import MasterInfo
from orchestra.api.grpc.server import GrpcApi
from orchestra.apiserver import ObjectStore
from orchestra.client import Client, Credentials
from tests.contract.apis.memory_sockets import unix_sockets_in_memory
from tests.contract.apis.object_api import ObjectApi

_ADDRESS = "unix:/nonexistent/master"


@asynccontextmanager
async def grpc_api(objects: ObjectStore) -> AsyncIterator[ObjectApi]:
    """Serves the objects and yields a `Client`, which is an ObjectApi as it is."""
    with unix_sockets_in_memory(), pytest.MonkeyPatch.context() as environment:
        # The other engine, grpcio, opens its sockets without the event loop.
        environment.setenv(ENGINE_VARIABLE, HTTP2)
        server = GrpcApi(objects, MasterInfo("m1"))
        await server.start(_ADDRESS)
        try:
            async with Client(_ADDRESS, credentials=Credentials()) as client:
                yield client
        finally:
            await server.stop(0)

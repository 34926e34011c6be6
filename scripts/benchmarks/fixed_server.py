"""Answers etcd's Range with a fixed response: `python -m scripts.benchmarks.fixed_server PORT ENGINE`."""

import asyncio
import os
import sys

import uvloop

from orchestra.aio.rpc.engine import ENGINE_VARIABLE
from orchestra.aio.rpc.server import RpcServer
from orchestra.aio.rpc.services import method_of
from orchestra.pb import etcd_rpc_pb2 as rpc


async def main(port: int) -> None:
    """Serves until it is killed."""
    response = rpc.RangeResponse(header=rpc.ResponseHeader(revision=1)).SerializeToString()

    async def answer(request: bytes, context: object) -> bytes:
        return response

    service = rpc.DESCRIPTOR.services_by_name["KV"]
    server = RpcServer()
    server.add_methods(service, [method_of(service.methods_by_name["Range"], answer, takes_encoded=True)])
    await server.start(f"127.0.0.1:{port}")
    await asyncio.Event().wait()


if __name__ == "__main__":
    os.environ[ENGINE_VARIABLE] = sys.argv[2]
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(main(int(sys.argv[1])))

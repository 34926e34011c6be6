"""A webhook on loopback that records what it gets."""

import asyncio
from contextlib import asynccontextmanager

from aiohttp import web

from orchestra.hosts.local.addresses import free_port


class Receiver:
    """It refuses connections until `start`. The path /hang never answers, and /gone answers with 404."""

    def __init__(self):
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.messages = []
        self.paths = []
        self.runner = web.ServerRunner(web.Server(self._handle), shutdown_timeout=0.1)

    async def start(self, tls=None):
        await web.TCPSite(self.runner, "127.0.0.1", self.port, ssl_context=tls).start()

    async def _handle(self, request):
        self.paths.append(request.path_qs)
        if request.path == "/hang":
            await asyncio.Event().wait()
        if request.path == "/gone":
            return web.Response(status=404, text=request.path_qs)
        if request.method == "POST":
            self.messages.append(await request.json())
        return web.json_response({})

    def _paragraphs(self, *types):
        bodies = (each["message"] for each in self.messages if each["type"] in types)
        return [paragraph for body in bodies for paragraph in body.split("\n\n")]

    def problems(self):
        return self._paragraphs("failure", "warning")

    def recoveries(self):
        return self._paragraphs("success")


@asynccontextmanager
async def receiving(*, is_reachable=True):
    receiver = Receiver()
    await receiver.runner.setup()
    try:
        if is_reachable:
            await receiver.start()
        yield receiver
    finally:
        await receiver.runner.cleanup()

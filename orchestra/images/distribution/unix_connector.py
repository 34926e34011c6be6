"""A connector for Unix sockets that, unlike aiohttp's own, reaches abstract ones under uvloop."""

import asyncio
import socket
from typing import TYPE_CHECKING

import aiohttp
from aiohttp.client_proto import ResponseHandler

if TYPE_CHECKING:
    from aiohttp.tracing import Trace


class UnixConnector(aiohttp.UnixConnector):
    # aiohttp has no public way to use a socket that is connected already.
    async def _create_connection(
        self, req: aiohttp.ClientRequest, traces: "list[Trace]", timeout: aiohttp.ClientTimeout
    ) -> ResponseHandler:
        if not self.path.startswith("\0"):
            return await super()._create_connection(req, traces, timeout)
        local = socket.socket(socket.AF_UNIX)
        try:
            local.setblocking(False)
            # A Unix socket connects or fails at once.
            local.connect(self.path)
        except OSError as error:
            local.close()
            raise aiohttp.ClientConnectorError(req.connection_key, error) from error
        _, protocol = await asyncio.get_running_loop().create_unix_connection(self._factory, sock=local)
        return protocol

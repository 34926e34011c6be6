"""A minimal HTTP server for the health checks of load balancers. It answers one request per connection."""

import asyncio
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from typing import Final, NamedTuple

_REQUEST_BYTES_MAX: Final = 8 << 10
_REQUEST_TIMEOUT_S: Final = 5.0
_CLIENTS_MAX: Final = 64


class HealthResponse(NamedTuple):
    status: HTTPStatus
    body: str
    content_type: str = "application/json"
    headers: tuple[tuple[str, str], ...] = ()


class HealthResponder:
    """Serves any number of health check ports. It keeps at most 64 connections, each for up to 5 seconds."""

    def __init__(self) -> None:
        # An ordered set, with the oldest connection first.
        self._clients: dict[asyncio.StreamWriter, None] = {}

    def accept(
        self, reply: Callable[[str], HealthResponse], is_forbidden: Callable[[str], bool]
    ) -> asyncio.Protocol:
        """Returns the protocol for a new connection.

        `reply` is called with the path of its request, and `is_forbidden` with the client's IP address.
        """
        reader = asyncio.StreamReader(_REQUEST_BYTES_MAX)
        return asyncio.StreamReaderProtocol(reader, partial(self._serve, reply, is_forbidden))

    def close(self) -> None:
        """Closes the open connections."""
        for client in self._clients:
            client.close()

    async def _serve(
        self,
        reply: Callable[[str], HealthResponse],
        is_forbidden: Callable[[str], bool],
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
    ) -> None:
        peer = writer.get_extra_info("peername")
        if peer is None or is_forbidden(peer[0]):
            writer.transport.abort()
            return
        if len(self._clients) >= _CLIENTS_MAX:
            # Evict the oldest, so that clients that send nothing cannot lock the load balancer out.
            oldest = next(iter(self._clients))
            del self._clients[oldest]
            oldest.close()
        self._clients[writer] = None
        # Imported lazily, so that an agent that gets no health checks does not load h11.
        from orchestra.aio.http1 import BadHead, ServerConnection

        http = ServerConnection(reader.read, _REQUEST_BYTES_MAX)
        try:
            async with asyncio.timeout(_REQUEST_TIMEOUT_S):
                request = await http.read_request()
            if not writer.is_closing():
                status, body, content_type, further_headers = reply(request.target.partition("?")[0])
                headers = {"Content-Type": content_type, "X-Content-Type-Options": "nosniff"}
                writer.write(http.response(status, headers | dict(further_headers), body.encode()))
        except BadHead as error:
            if not writer.is_closing():
                writer.write(http.text(error.status, str(error)))
        except OSError:
            writer.transport.abort()
        finally:
            self._clients.pop(writer, None)
            writer.close()

"""Unix sockets that exist only in memory, so that a real client reaches a real server on virtual time."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

MakeProtocol = Callable[[], asyncio.Protocol]


class _End(asyncio.Transport):
    """One side of a connection. Written data reaches the peer in a later event loop iteration."""

    other: "_End"

    def __init__(self, protocol: asyncio.Protocol) -> None:
        super().__init__()
        self._loop = asyncio.get_running_loop()
        self._protocol = protocol
        self._unread = bytearray()
        self._paused = self._closed = False

    def set_protocol(self, protocol: asyncio.Protocol) -> None:
        self._protocol = protocol

    def write(self, data: bytes) -> None:
        self.other._unread += data
        self._loop.call_soon(self.other._read)

    def _read(self) -> None:
        if self._paused or self._closed:
            return
        if self._unread:
            data, self._unread = bytes(self._unread), bytearray()
            self._protocol.data_received(data)
        if self.other._closed and not self._paused:
            self.close()

    def pause_reading(self) -> None:
        self._paused = True

    def resume_reading(self) -> None:
        self._paused = False
        self._loop.call_soon(self._read)

    def is_closing(self) -> bool:
        return self._closed

    def close(self) -> None:
        if not self._closed:
            self._closed = True
            self._loop.call_soon(self._protocol.connection_lost, None)
            self._loop.call_soon(self.other._read)

    abort = close


@contextmanager
def unix_sockets_in_memory() -> Iterator[None]:
    """Makes the running event loop listen and connect in memory while the block runs."""
    listening: dict[str, MakeProtocol] = {}

    async def listen(accept: MakeProtocol, path: str, backlog: int) -> object:
        listening[path] = accept
        return SimpleNamespace(close=lambda: listening.pop(path))

    async def connect(make: MakeProtocol, path: str) -> tuple[asyncio.Transport, asyncio.Protocol]:
        client, server = make(), listening[path]()
        near, far = _End(client), _End(server)
        near.other, far.other = far, near
        server.connection_made(far)
        client.connection_made(near)
        return near, client

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(asyncio.get_running_loop(), "create_unix_server", listen)
        patch.setattr(asyncio.get_running_loop(), "create_unix_connection", connect)
        yield

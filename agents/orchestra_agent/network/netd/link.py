"""Method calls between an agent and its netd, in both directions.

Each side offers objects under names, its *targets*. A *post* has no reply, and is finished before the next
message is read. A *call* runs in a task of its own. Arguments are pickled, and may contain sockets. Pickle is
safe here: the connection is a socket pair between a process and its child.
"""

import asyncio
import inspect
import io
import itertools
import pickle
import socket
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from orchestra_agent.runtime.connection import FrameConnection

_CATCH_UP_POLL_S: Final = 0.001


class _Request(NamedTuple):
    # None for a post.
    call_id: int | None
    target: str
    method: str
    arguments: tuple[object, ...]


class _Reply(NamedTuple):
    call_id: int
    result: object


class _Pickler(pickle.Pickler):
    def __init__(self, output: io.BytesIO) -> None:
        super().__init__(output)
        self.descriptors: list[int] = []

    def reducer_override(self, obj: object) -> Any:
        if not isinstance(obj, socket.socket):
            return NotImplemented
        self.descriptors.append(obj.fileno())
        return _received_socket, ()


def _received_socket() -> socket.socket:
    raise NotImplementedError("_Unpickler replaces this function")


class _Unpickler(pickle.Unpickler):
    def __init__(self, frame: bytes, connection: FrameConnection) -> None:
        super().__init__(io.BytesIO(frame))
        self._connection = connection
        self._descriptors: list[int] | None = None

    def find_class(self, module: str, name: str) -> Any:
        found = super().find_class(module, name)
        return self._next_socket if found is _received_socket else found

    def _next_socket(self) -> socket.socket:
        if self._descriptors is None:
            self._descriptors = self._connection.take_descriptors()
        return socket.socket(fileno=self._descriptors.pop(0))


class Link:
    """One end of the connection. `find` returns this side's target with a name."""

    def __init__(self, connected: socket.socket, find: Callable[[str], object]) -> None:
        self._connection = FrameConnection(connected)
        self._find = find
        self._call_ids = itertools.count()
        self._replies: dict[int, asyncio.Future[object]] = {}
        self.is_closed = False

    @property
    def unsent_bytes(self) -> int:
        return self._connection.unsent_bytes

    def post(self, target: str, method: str, *arguments: object) -> None:
        """Does nothing once the link is closed. The caller keeps its sockets."""
        if not self.is_closed:
            self._send(_Request(None, target, method, arguments))

    async def call(self, target: str, method: str, *arguments: object) -> object:
        """Returns the method's result. Raises: ConnectionError."""
        if self.is_closed:
            raise ConnectionResetError("the other process has ended")
        call_id = next(self._call_ids)
        reply = self._replies[call_id] = asyncio.get_running_loop().create_future()
        try:
            self._send(_Request(call_id, target, method, arguments))
            return await reply
        finally:
            del self._replies[call_id]

    async def catch_up(self) -> None:
        """Returns once `run` has taken every message that has arrived."""
        while not self.is_closed and self._connection.has_input():  # noqa: ASYNC110 - it only yields to `run`
            await asyncio.sleep(_CATCH_UP_POLL_S)

    async def run(self) -> None:
        """Serves the other side until that closes the link. An error in a target ends it too."""
        try:
            async with asyncio.TaskGroup() as calls:
                while (message := await self._receive()) is not None:
                    if isinstance(message, _Reply):
                        self._deliver(message)
                    elif message.call_id is None:
                        await self._invoke(message)
                    else:
                        calls.create_task(self._answer(message.call_id, message))
                self.close()
        finally:
            self.close()

    def close(self) -> None:
        self.is_closed = True
        self._connection.close()
        for reply in self._replies.values():
            if not reply.done():
                reply.set_exception(ConnectionResetError("the other process has ended"))

    def _send(self, message: _Request | _Reply) -> None:
        frame = io.BytesIO()
        pickler = _Pickler(frame)
        pickler.dump(message)
        self._connection.write(frame.getvalue(), pickler.descriptors)

    async def _receive(self) -> _Request | _Reply | None:
        try:
            frame = await self._connection.read()
        except OSError:
            return None
        message: _Request | _Reply = _Unpickler(frame, self._connection).load()
        return message

    def _deliver(self, reply: _Reply) -> None:
        waiting = self._replies.get(reply.call_id)
        if waiting is not None and not waiting.done():
            waiting.set_result(reply.result)

    async def _invoke(self, request: _Request) -> object:
        result = getattr(self._find(request.target), request.method)(*request.arguments)
        return await result if inspect.isawaitable(result) else result

    async def _answer(self, call_id: int, request: _Request) -> None:
        result = await self._invoke(request)
        if not self.is_closed:
            self._send(_Reply(call_id, result))

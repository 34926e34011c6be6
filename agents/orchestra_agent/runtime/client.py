"""Requests to the spawner, its replies, and its events (see `spawner.connection` for the protocol)."""

import asyncio
import contextlib
import itertools
import json
import os
from collections.abc import AsyncIterator, Mapping
from typing import Any

from orchestra.base.log import get_logger
from orchestra_agent.runtime.connection import FRAME_MAX, SpawnerConnection
from orchestra_agent.runtime.contract import Command, Exit, RuntimeFailure, RuntimeLost
from orchestra_agent.runtime.spawner import syscalls
from orchestra_agent.runtime.spawner.descriptors import close_all

log = get_logger("agent.runtime")

REQUEST_TIMEOUT_S = 30.0
_SHUTDOWN_TIMEOUT_S = 10.0
# Killing containers can take a while on a machine that swaps.
CLOSE_TIMEOUT_S = 120.0
# From the end of the connection to the end of the spawner.
_REAP_TIMEOUT_S = 2.0
# The exit code of a container whose program could not be run.
_NOT_RUN = 128


class RequestTimeout(RuntimeFailure):
    """The spawner did not answer in time. It may still do what was asked."""


class SpawnerClient:
    """One task reads the connection, resolves replies and queues exits.

    child: the spawner's pid if this process started it, and so has to reap it; otherwise 0.
    """

    def __init__(self, connection: SpawnerConnection, child: int = 0) -> None:
        self.child = child
        self._connection = connection
        # Starts at random: replies to an earlier agent's requests may still come.
        self._ids = itertools.count(int.from_bytes(os.urandom(6), "big"))
        self._pending: dict[int, asyncio.Future[dict[str, Any]]] = {}
        # Exit codes of commands that run.
        self._commands: dict[str, asyncio.Future[int]] = {}
        # None: the spawner has ended. Bound: one exit a container, and the node's pods bound these.
        self._exits: asyncio.Queue[Exit | None] = asyncio.Queue()
        self._has_list = False
        # Why the spawner is lost, "" while it is there.
        self._lost = ""
        self._task = asyncio.get_running_loop().create_task(self._read(), name="spawner-client")

    # -- requests --------------------------------------------------------------------------------

    async def call(self, op: str, timeout_s: float = REQUEST_TIMEOUT_S, **fields: Any) -> dict[str, Any]:
        """Sends a request and returns its reply. Raises: RuntimeLost, RequestTimeout, RuntimeFailure."""
        if self._lost:
            raise RuntimeLost(self._lost)
        number = next(self._ids)
        reply = asyncio.get_running_loop().create_future()
        self._pending[number] = reply
        try:
            self._send(number, op, fields)
            async with asyncio.timeout(timeout_s):
                message: dict[str, Any] = await reply
        except TimeoutError:
            raise RequestTimeout(f"the spawner did not answer {op} within {timeout_s:g} s") from None
        finally:
            self._pending.pop(number, None)
        if not message["ok"]:
            raise RuntimeFailure(message["error"], message.get("errno", 0), message.get("stage", ""))
        return message

    def post(self, op: str, **fields: Any) -> None:
        """Sends a request that gets no reply. The spawner handles requests in order."""
        if not self._lost:
            self._send(None, op, fields)

    def _send(self, number: int | None, op: str, fields: Mapping[str, Any]) -> None:
        frame = json.dumps({"op": op, "id": number, **fields}).encode()
        if len(frame) > FRAME_MAX:
            raise RuntimeFailure("command and environment together are larger than 8 MiB")
        self._connection.write(frame)

    async def exits(self) -> AsyncIterator[Exit]:
        """Every container's end. Raises: RuntimeLost when the spawner ends."""
        while True:
            found = await self._exits.get()
            if found is None:
                raise RuntimeLost(self._lost)
            yield found

    # -- messages --------------------------------------------------------------------------------

    async def _read(self) -> None:
        try:
            while True:
                message = json.loads(await self._connection.read())
                match message.get("event"):
                    case "exit":
                        self._exits.put_nowait(exit_of(message))
                    case "command":
                        ended = self._commands.pop(message["command"], None)
                        if ended is not None and not ended.done():
                            ended.set_result(message["code"])
                    case _:
                        self._on_reply(message)
        except OSError as error:
            self._lose(f"the spawner is gone ({error})")
        except (ValueError, KeyError) as error:
            self._lose(f"the spawner sent a message that this agent does not understand ({error!r})")

    def _on_reply(self, message: dict[str, Any]) -> None:
        message["given"] = fds = self._connection.take_descriptors(message.get("given") or 0)
        pending = self._pending.pop(message["id"], None)
        self._has_list = self._has_list or (pending is not None and "records" in message)
        if pending is None and self._has_list and not message["ok"] and message.get("container"):
            # An earlier agent started this container, and `list` had it among the running ones.
            self._exits.put_nowait(_failed_start(message))
        if pending is None or pending.done():
            # The caller has given up. A command without its streams ends.
            close_all(fds)
            return
        if "command" in message:
            # Before the caller runs: the command's end may be the next message.
            ended = asyncio.get_running_loop().create_future()
            self._commands[message["command"]] = ended
            message["made"] = Command(message["command"], tuple(fds), ended)
        pending.set_result(message)

    def _lose(self, why: str) -> None:
        self._lost = why
        futures: list[asyncio.Future[Any]] = [*self._pending.values(), *self._commands.values()]
        for future in futures:
            if not future.done():
                future.set_exception(RuntimeLost(why))
                # Marks it as seen: nobody may be waiting for a command's end.
                future.exception()
        self._pending.clear()
        self._commands.clear()
        self._exits.put_nowait(None)

    # -- end -------------------------------------------------------------------------------------

    async def close(self, *, stop: bool) -> None:
        """Ends the connection. stop: ends every container and the spawner first."""
        if stop and not self._lost:
            with contextlib.suppress(RuntimeFailure):
                await self.call("shutdown", timeout_s=_SHUTDOWN_TIMEOUT_S)
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(asyncio.shield(self._task), CLOSE_TIMEOUT_S)
        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task
        self._connection.close()
        if self.child and self._lost:
            await _reap(self.child)


async def _reap(child: int) -> None:
    """Waits for the spawner's end. Bound: 2 s; it may live on if it only dropped this connection."""
    ended = asyncio.Event()
    loop = asyncio.get_running_loop()
    fd = syscalls.pidfd_open(child)
    loop.add_reader(fd, ended.set)
    try:
        async with asyncio.timeout(_REAP_TIMEOUT_S):
            await ended.wait()
        await asyncio.to_thread(os.waitpid, child, 0)
    except (TimeoutError, ChildProcessError):
        log.warning("the spawner has closed the connection but still runs", pid=child)
    finally:
        loop.remove_reader(fd)
        os.close(fd)


def _failed_start(message: Mapping[str, Any]) -> Exit:
    why = f"{message['stage']}: {message['error']}"
    started_ns = message["started_ns"]
    return Exit(message["container"], message["pod"], _NOT_RUN, 0, started_ns, started_ns, why)


def exit_of(message: Mapping[str, Any]) -> Exit:
    """A container that has ended, as the spawner describes it."""
    return Exit(
        message["container"],
        message["pod"],
        message["code"],
        message["signal"],
        message["started_ns"],
        message["exited_ns"],
        oom_killed=message.get("oom_killed", False),
        user=tuple(message.get("user", ())),
    )

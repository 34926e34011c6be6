"""A client for HAProxy's runtime API, and for the socket of its master process.

"Master" here always means HAProxy's master process. Each reload starts a new worker, while old workers finish
their requests. The admin socket reaches the newest worker. On the master's socket, the prefix `@!PID` passes
a command to the worker with that pid.

A worker's stamp is stored in routes.map under STAMP_KEY, so that we can ask the worker which configuration it
runs.

Source: HAProxy's management manual, 9.3 and 9.4.
"""

import asyncio
import contextlib
import errno
import os
import re
import socket
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra_agent.features.ingress.haproxy.files import MASTER_SOCKET, STAMP_KEY
from orchestra_agent.features.ingress.haproxy.global_sections import ADMIN_SOCKET, OLD_WORKERS_MAX, Version
from orchestra_agent.features.ingress.haproxy.state import RuntimeChange, RuntimeCommand

_REPLY_SECONDS: Final = 10
# A reload with thousands of TLS certificates can take this long on a slow machine.
_RELOAD_SECONDS: Final = 120
_POLL_SECONDS: Final = 0.01
_FIRST_ATTEMPT_SECONDS: Final = 0.25
_REPLY_BYTES_MAX: Final = 64 << 20
_COMMANDS_AT_ONCE: Final = 50
_PROMPT: Final = b"\n> "


class ProxyError(OrchestraError):
    """HAProxy has not applied a change, for example because a port is in use. The caller may retry later."""


class _Processes(NamedTuple):
    """The reply to `show proc`: the number of reloads so far, and the pids of the workers."""

    reloads: int
    # The current worker, if there is one.
    newest: list[str]
    # The workers from before a reload, oldest first.
    old: list[str]


class RuntimeApiClient:
    """Sends commands to the HAProxy whose files are in `folder`. `version` is its (major, minor) version."""

    def __init__(self, folder: Path, version: Version) -> None:
        self._folder = folder / "sockets"
        self._version = version

    async def stamp(self) -> str | None:
        """Returns the newest worker's stamp, "" if it has none, or None if no HAProxy runs.

        Raises: ProxyError.
        """
        try:
            reply = await self._ask(ADMIN_SOCKET, f"get map routes.map {STAMP_KEY}", _REPLY_SECONDS)
        except (FileNotFoundError, ConnectionError):
            return None
        if not reply:
            return None
        found = re.search(r'value="(\w+)"', reply)
        return found[1] if found else ""

    def connect(self) -> socket.socket:
        """Returns a new non-blocking connection to the admin socket. Raises: OSError."""
        connection = socket.socket(socket.AF_UNIX)
        try:
            connection.setblocking(False)
            # A Unix socket connects or fails at once.
            with short_path(self._folder, ADMIN_SOCKET.rpartition("/")[2]) as path:
                connection.connect(path)
        except OSError:
            connection.close()
            raise
        return connection

    async def busy_endpoints(self) -> set[tuple[str, int]]:
        """Returns the endpoints at which the newest worker has a request. Raises: ProxyError, OSError."""
        return _busy(await self._ask(ADMIN_SOCKET, "show servers conn", _REPLY_SECONDS))

    async def requests(self) -> dict[str, tuple[int, int]]:
        """Returns the newest worker's open and forwarded requests, by backend.

        A request that the proxy refuses, as for a wrong password, is not forwarded.
        Raises: ProxyError, OSError.
        """
        # The arguments mean: any proxy id (-1), only the rows of backends (2), any server id (-1).
        listed = await self._ask(ADMIN_SOCKET, "show stat -1 2 -1", _REPLY_SECONDS)
        heading, *lines = listed.split("\n")
        rows = [line.split(",") for line in lines if ",BACKEND," in line]
        if not rows:
            raise ProxyError(f"HAProxy's statistics have no backend: {listed[:200]!r}")
        # A forwarded request either opens a connection to a server, or reuses one.
        current, opened, reused = map(heading.split(",").index, ("scur", "connect", "reuse"))
        return {row[0]: (int(row[current]), int(row[opened]) + int(row[reused])) for row in rows}

    async def old_workers(self) -> tuple[int, set[tuple[str, int]]]:
        """Returns the number of reloads, and the endpoints at which an old worker has a request.

        Raises: ProxyError, OSError.
        """
        async with _answered_within(_REPLY_SECONDS):
            processes = await self._processes()
            listings = [await self._ask_master(f"@!{pid} show servers conn") for pid in processes.old]
        return processes.reloads, _busy("\n".join(listings))

    async def change(self, change: RuntimeChange, stamp: str) -> None:
        """Runs the commands of a change, and then gives the worker the new stamp.

        The commands run in three stages: `change.preparing` adds the servers and certificates of new routes,
        `change.switching` updates routes.map, and `change.clearing` disables the servers of old routes. Then
        the crt-list lines in `change.old_lines` and the certificates in `change.old_pems` are deleted.

        While the commands run, the worker's stamp is the word "changing". If they are interrupted, the stamp
        thus matches no configuration, which makes the agent reload HAProxy.

        Raises: ProxyError, OSError.
        """
        async with self._connected(ADMIN_SOCKET) as streams:
            # Before 2.6, `add server` is experimental.
            modes = ["prompt", *(["experimental-mode on"] if self._version < (2, 6) else [])]
            await _exchange(streams, modes)
            await _run(
                streams, [RuntimeCommand(f"set map routes.map {STAMP_KEY} changing"), *change.preparing]
            )
            await _run(streams, change.switching)
            cleanup = list(change.clearing)
            for frontend, lines_to_delete in change.old_lines.items():
                # A crt-list line is deleted by its number, which only HAProxy knows.
                (listed,) = await _exchange(streams, [f"show ssl crt-list -n {frontend}.list"])
                for file, number, names in re.findall(r"^(\S+):(\d+) (.*)$", listed, re.MULTILINE):
                    if f"{file} {names}" in lines_to_delete:
                        text = f"del ssl crt-list {frontend}.list {file}:{number}"
                        cleanup.append(RuntimeCommand(text, success="deleted"))
            cleanup += (RuntimeCommand(f"del ssl cert {file}", success="deleted") for file in change.old_pems)
            await _run(streams, cleanup)
            await _run(streams, [RuntimeCommand(f"set map routes.map {STAMP_KEY} {stamp}")])

    async def ping_master(self) -> None:
        """Raises ProxyError unless the master answers. A frozen one disturbs no request, but every reload."""
        async with _answered_within(_REPLY_SECONDS):
            await self._processes()

    async def reload(self) -> None:
        """Starts a new worker, and waits until the previous one is told to stop. Raises: ProxyError."""
        await self.ping_master()
        try:
            async with asyncio.timeout(_RELOAD_SECONDS):
                before = await self._processes()
                with contextlib.suppress(ConnectionResetError, BrokenPipeError):
                    await self._ask(MASTER_SOCKET, "reload")
                after = await self._processes()
                while after.reloads == before.reloads:
                    await asyncio.sleep(_POLL_SECONDS)
                    after = await self._processes()
                if after.newest in ([], before.newest):
                    raise ProxyError("HAProxy has not taken the new configuration: its log says why")
                # The previous worker reports "Stopping: 0" until it has been told to stop.
                for pid in before.newest:
                    while "Stopping: 0" in await self._ask_master(f"@!{pid} show info"):  # noqa: ASYNC110
                        await asyncio.sleep(_POLL_SECONDS)
                if len(after.old) > OLD_WORKERS_MAX and self._version >= (2, 6):
                    await self._stop_surplus_workers((await self._processes()).old)
        except TimeoutError:
            raise ProxyError(f"HAProxy has not reloaded within {_RELOAD_SECONDS} s") from None

    async def _stop_surplus_workers(self, old: list[str]) -> None:
        """Stops the old workers with the fewest requests and WebSockets, until OLD_WORKERS_MAX are left."""
        session_counts = {pid: (await self._ask_master(f"@!{pid} show sess")).count("\n") for pid in old}
        for pid in sorted(old, key=session_counts.__getitem__)[:-OLD_WORKERS_MAX]:
            # A debug command makes the worker exit. We cannot send it a signal: HAProxy reports the pids of
            # its own PID namespace, which is not ours.
            await self._ask(MASTER_SOCKET, f"expert-mode on; @!{pid} debug dev exit 0")

    async def _processes(self) -> _Processes:
        current, _, old = (await self._ask_master("show proc")).partition("# old workers")
        # Version 2.4 has a column with relative pids before the column of reloads.
        master = re.search(r"^\d+ +master +(?:\d+ +(?=\d+ ))?(\d+)", current, re.MULTILINE)
        if master is None:
            raise ProxyError(f"HAProxy's list of its processes has no master: {current[:200]!r}")
        return _Processes(int(master[1]), _workers(current), _workers(old))

    async def _ask_master(self, command: str) -> str:
        """Retries a command until the master answers. The caller needs a timeout.

        The master refuses connections while it re-executes. Since HAProxy 3.1, it also never answers a
        command for a worker that exits at that moment.
        """
        patience_seconds = _FIRST_ATTEMPT_SECONDS
        while True:
            try:
                async with asyncio.timeout(patience_seconds):
                    with contextlib.suppress(ConnectionError, FileNotFoundError):
                        if reply := await self._ask(MASTER_SOCKET, command):
                            return reply
            except TimeoutError:
                # The master or the worker may also just be slow.
                patience_seconds *= 2
            if await self.stamp() is None:
                raise ProxyError("HAProxy has ended during a reload: its log says why")
            await asyncio.sleep(_POLL_SECONDS)

    async def _ask(self, address: str, command: str, seconds: float | None = None) -> str:
        async with self._connected(address) as (reader, writer), _answered_within(seconds):
            writer.write(command.encode() + b"\n")
            writer.write_eof()
            return (await reader.read()).decode(errors="replace")

    @contextlib.asynccontextmanager
    async def _connected(self, address: str) -> AsyncIterator["_Streams"]:
        try:
            with short_path(self._folder, address.rpartition("/")[2]) as path:
                reader, writer = await asyncio.open_unix_connection(path, limit=_REPLY_BYTES_MAX)
            try:
                yield reader, writer
            finally:
                writer.transport.abort()
        except OSError as error:
            # The socket's backlog is full. Depending on the event loop, the connect or the first write fails.
            if error.errno in (errno.EAGAIN, errno.ENOTCONN):
                raise ProxyError("HAProxy accepts no connections on its socket") from None
            raise


_Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@contextlib.contextmanager
def short_path(folder: Path, name: str) -> Iterator[str]:
    """Yields an alias of `folder / name` that fits the 107 bytes of a Unix socket's path. Raises: OSError."""
    opened = os.open(folder, os.O_PATH | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{opened}/{name}"
    finally:
        os.close(opened)


def _busy(listed: str) -> set[tuple[str, int]]:
    """Returns the endpoints in a reply to `show servers conn` that have a connection in use."""
    # The columns are the name, the ids, the address, the port, a dash, the purge delay and `used_cur`.
    found = re.findall(r"^\S+ \S+ (\S+) (\d+) - \d+ [1-9]", listed, re.MULTILINE)
    return {(address, int(port)) for address, port in found}


def _workers(listing: str) -> list[str]:
    """Returns the pids in a part of `show proc`, oldest first, which is by the number of reloads survived."""
    found = re.findall(r"^(\d+) +worker +(?:\[was: \d+\] +)?(\d+)", listing, re.MULTILINE)
    return [pid for pid, _ in sorted(found, key=lambda each: -int(each[1]))]


@contextlib.asynccontextmanager
async def _answered_within(seconds: float | None) -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError:
        raise ProxyError(f"HAProxy has not answered within {seconds} s") from None


async def _exchange(streams: _Streams, commands: Sequence[str]) -> list[str]:
    """Sends commands on a connection in interactive mode, and returns the reply to each."""
    reader, writer = streams
    writer.write("".join(f"{command}\n" for command in commands).encode(errors="surrogateescape"))
    replies = []
    try:
        for _ in commands:
            async with _answered_within(_REPLY_SECONDS):
                replies.append((await reader.readuntil(_PROMPT))[: -len(_PROMPT)].decode(errors="replace"))
    except asyncio.IncompleteReadError:
        raise ProxyError("HAProxy has closed its socket") from None
    # A command may have a payload of several lines after `<<`. HAProxy prompts for each line with a plus.
    return [reply.lstrip("+ \n").rstrip() for reply in replies]


async def _run(streams: _Streams, commands: Sequence[RuntimeCommand]) -> None:
    """Sends commands in batches, and raises ProxyError for the first that fails."""
    for start in range(0, len(commands), _COMMANDS_AT_ONCE):
        batch = commands[start : start + _COMMANDS_AT_ONCE]
        for command, reply in zip(
            batch, await _exchange(streams, [each.text for each in batch]), strict=True
        ):
            has_succeeded = command.success in reply if command.success else not reply
            if not has_succeeded:
                # Omit the command's payload from the message, because it may be a private key.
                raise ProxyError(
                    f"HAProxy has refused `{command.text.partition(' <<')[0][:200]}`: {reply[:300]}"
                )

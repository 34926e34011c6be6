"""Reads the ring buffer of each HAProxy worker process, from the worker's start to its end.

The command `show events -w` streams a ring buffer over a connection to the admin socket. That socket leads to
the newest worker, so `follow_newest` must be called after each reload. The connection stays with its worker
when that is replaced, so the requests that an old worker finishes are counted too. But a worker does not exit
while it has such a connection. A second connection therefore asks it regularly whether it still has clients.
That connection also controls the sampling of busy routes, which only the newest worker does.
"""

import asyncio
import contextlib
import re
import socket
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Set
from typing import Final, Protocol

from orchestra.aio.waiting import spawn
from orchestra.base.log import get_logger
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.request_log.labels import Label, label_text_of
from orchestra_agent.features.ingress.haproxy.request_log.records import RING
from orchestra_agent.features.ingress.haproxy.request_log.sampling import BUSY_MAP, TABLE

log = get_logger("proxy")

_READ_BYTES: Final = 128 << 10
# After a short read, the next one waits this long. Both processes then handle the records in batches.
_PAUSE_SECONDS: Final = 0.05
_POLL_SECONDS: Final = 1.0
_REPLY_SECONDS: Final = 10.0
# The longest time for which HAProxy lets a connection to the admin socket be idle: about 23 days.
_IDLE_SECONDS_MAX: Final = 2_000_000
_PROMPT: Final = b"\n> "
_ENTRY: Final = re.compile(r" key=(\d+) .* http_req_cnt=(\d+)")
# HAProxy's counters wrap around at this value.
_COUNTER_RANGE: Final = 2**32


class RecordConsumer(Protocol):
    """Gets the records."""

    def expect(self, labels: Mapping[Label, bool | None], settings: routes.AccessLog) -> None:
        """Announces the labels of the configuration that is about to be applied, as `labels_in` has them."""
        ...

    def consume(self, messages: bytes) -> None:
        """Takes whole messages, each with a line break before it."""
        ...

    def busy_suffixes(self) -> Set[str]:
        """Returns the routes that HAProxy should sample from now on, as suffixes (see `sampling.py`)."""
        ...

    def consume_counts(self, counts: Mapping[str, int]) -> None:
        """Takes the numbers of successful requests that HAProxy has only counted, by their label's text."""
        ...


class _Prompt:
    """A connection to the admin socket that stays with one worker, for one command after another."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._lock = asyncio.Lock()

    async def ask(self, command: str) -> str:
        """Returns the reply to a command. The first command has to be `prompt`. Raises: OSError."""
        loop = asyncio.get_running_loop()
        reply = bytearray()
        async with self._lock:
            try:
                await loop.sock_sendall(self._connection, f"{command}\n".encode())
                while not reply.endswith(_PROMPT):
                    data = await loop.sock_recv(self._connection, _READ_BYTES)
                    if not data:
                        raise ConnectionResetError("HAProxy has closed its socket")
                    reply += data
            except asyncio.CancelledError:
                # The rest of this reply would be mistaken for the next one.
                self.close()
                raise
        return reply.decode(errors="replace")

    async def info(self) -> dict[str, int]:
        """Returns the numbers of `show info`. Raises: OSError."""
        reply = await self.ask("show info")
        return {name: int(value) for name, value in re.findall(r"^(\w+): (\d+)$", reply, re.MULTILINE)}

    def close(self) -> None:
        """Closes the connection. Further commands raise OSError."""
        self._connection.close()


class _WorkerSampling:
    """The map of busy routes and the stick table of one worker process. All methods raise OSError.

    `sampling.py` explains the design.

    `ask` sends a command to that worker, and returns the reply.
    """

    def __init__(self, ask: Callable[[str], Awaitable[str]]) -> None:
        self._ask = ask
        self._lock = asyncio.Lock()
        # The suffixes that are in the map.
        self._busy: Set[str] = frozenset()
        # The key in the table of each suffix that has ever been in the map.
        self._keys: dict[str, int] = {}
        self._first_key = 1
        # The table's counters when they were last read, by their keys.
        self._counters: dict[int, int] = {}

    async def reset(self) -> None:
        """Empties the map that an earlier agent has left, and avoids that agent's keys in the table."""
        await self._ask(f"clear map {BUSY_MAP}")
        self._first_key = max(await self._read_table(), default=0) + 1

    async def update(self, busy: Set[str]) -> Counter[str]:
        """Replaces the map's suffixes. Returns the requests counted since the last call, by label text."""
        async with self._lock:
            if not busy and not self._busy:
                return Counter()
            for suffix in self._busy - busy:
                await self._ask(f"del map {BUSY_MAP} {suffix}")
            for suffix in busy - self._busy:
                key = self._keys.setdefault(suffix, self._first_key + len(self._keys))
                await self._ask(f"add map {BUSY_MAP} {suffix} {key}")
            self._busy = busy
            return self._new_requests(await self._read_table())

    async def _read_table(self) -> dict[int, int]:
        reply = await self._ask(f"show table {TABLE}")
        return {int(key): int(value) for key, value in _ENTRY.findall(reply)}

    def _new_requests(self, counters: dict[int, int]) -> Counter[str]:
        requests: Counter[str] = Counter()
        for suffix, key in self._keys.items():
            if key in counters:
                increase = (counters[key] - self._counters.get(key, 0)) % _COUNTER_RANGE
                # A counter that has gone back belongs to a new entry: a stopping worker empties its tables.
                is_new = increase >= _COUNTER_RANGE // 2
                requests[label_text_of(suffix)] += counters[key] if is_new else increase
        self._counters = counters
        return requests


class RecordFollower:
    """Follows the workers of one HAProxy. It needs a running event loop."""

    def __init__(self, consumer: RecordConsumer) -> None:
        self.consumer = consumer
        self._loop = asyncio.get_running_loop()
        # One task for each worker.
        self._tasks: set[asyncio.Task[None]] = set()
        self._newest: asyncio.Task[None] | None = None
        # That of the newest worker. It is None during a reload.
        self._sampling: _WorkerSampling | None = None
        # Whether nobody has read the newest worker's messages yet. Otherwise those in its buffer may have
        # been counted, for example by the agent before its restart, and are skipped.
        self._is_unread = False

    def expect_start(self) -> None:
        """Notes that no HAProxy runs, so that the next one is read from its first message on."""
        self._is_unread = True

    async def follow_newest(self, connect: Callable[[], socket.socket], *, has_reloaded: bool) -> None:
        """Begins to follow the newest worker, unless it is followed already.

        `connect` returns a new non-blocking connection to the admin socket. A failure is only logged, because
        routing must go on, and the caller calls again at its next probe.
        """
        if self._newest in self._tasks and not has_reloaded:
            return
        self._newest = None
        self._is_unread |= has_reloaded
        with contextlib.ExitStack() as connections:
            try:
                async with asyncio.timeout(_REPLY_SECONDS):
                    control = _Prompt(connections.enter_context(connect()))
                    await control.ask("prompt")
                    sampling = _WorkerSampling(control.ask)
                    await sampling.reset()
                    stream = connections.enter_context(connect())
                    # `-n` skips the messages that are in the buffer.
                    command = f"show events {RING} -w{'' if self._is_unread else ' -n'}"
                    line = f"set timeout cli {_IDLE_SECONDS_MAX}; {command}\n"
                    await self._loop.sock_sendall(stream, line.encode())
            except OSError as error:
                log.warning("cannot count the proxy's requests", why=error)
                return
            self._is_unread = False
            self._sampling = sampling
            following = self._follow(control, stream, sampling)
            self._newest = spawn(following, "proxy requests", group=self._tasks)
            # A task that is cancelled before its first step would not close them itself.
            owned = connections.pop_all()
            self._newest.add_done_callback(lambda _: owned.close())

    @contextlib.asynccontextmanager
    async def sampling_paused(self) -> AsyncIterator[None]:
        """Encloses a reload, which makes the worker empty its stick table. Its counts are collected before.

        The worker samples again if the reload fails.
        """
        sampling = self._sampling
        self._sampling = None
        try:
            if sampling is not None:
                await self._end_sampling(sampling)
            yield
        except BaseException:
            self._sampling = sampling
            raise

    async def _end_sampling(self, sampling: _WorkerSampling) -> None:
        try:
            async with asyncio.timeout(_REPLY_SECONDS):
                self.consumer.consume_counts(await sampling.update(frozenset()))
        except OSError as error:
            log.warning("the last requests of busy routes are not counted", why=error)

    def close(self) -> None:
        """Stops following all workers."""
        for task in self._tasks:
            task.cancel()
        self._newest = None
        self._sampling = None

    async def _follow(self, control: _Prompt, stream: socket.socket, sampling: _WorkerSampling) -> None:
        """Reads a worker's messages until it has ended."""
        try:
            async with asyncio.TaskGroup() as tasks:
                watching = tasks.create_task(self._poll(control, stream, sampling))
                await self._read(stream)
                watching.cancel()
        except* OSError as errors:
            log.debug("a worker of the proxy has gone", why=errors.exceptions[0])

    async def _read(self, stream: socket.socket) -> None:
        unfinished = b"\n"
        while data := await self._loop.sock_recv(stream, _READ_BYTES):
            messages, _, rest = (unfinished + data).rpartition(b"\n")
            unfinished = b"\n" + rest
            self.consumer.consume(messages)
            await asyncio.sleep(_PAUSE_SECONDS if len(data) < _READ_BYTES // 4 else 0)

    async def _poll(self, control: _Prompt, stream: socket.socket, sampling: _WorkerSampling) -> None:
        """Updates the sampling, and ends the stream once the worker is stopping and has no more clients."""
        while True:
            await asyncio.sleep(_POLL_SECONDS)
            info = await control.info()
            # `CurrConns` does not count the connections to the admin socket.
            if info["Stopping"] and not info["CurrConns"]:
                break
            if sampling is self._sampling:
                self.consumer.consume_counts(await sampling.update(self.consumer.busy_suffixes()))
        control.close()
        # HAProxy sends the remaining messages, and then closes the connection.
        stream.shutdown(socket.SHUT_WR)

"""The connections between agents and masters: one stream each way, in order, delayed, and breakable.

The real sessions of agents and masters run over it, without gRPC. Each end is in a process, which may die or
pause.
"""

import asyncio
import contextlib
import random
from collections import deque
from collections.abc import AsyncIterator, Callable
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from orchestra.aio.rpc.contract import EOF, Call, CallError, Code, Context, Metadata, RequestOrigin
from orchestra.aio.rpc.limits import SESSION_KEEPALIVE, Keepalive
from orchestra.aio.rpc.metadata import FORWARDED_BY
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.requests.forwarding import REACH_SECONDS, Forwarding
from orchestra.base.errors import ApiError, Unavailable
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.store.kv.election import Leader
from tests.simulation.processes import Process, Timeline

if TYPE_CHECKING:
    from tests.simulation.cluster.masters import Master

T = TypeVar("T")

# The timeout of HTTP/2 keep-alive in a small cluster.
SILENCE_SECONDS = 3.0
# The part of that timeout after which an agent doubts a silent connection, at the latest.
_DOUBT_SHARE = 0.6
_LOOK_SECONDS = 0.05


class HalfClosed(Exception):
    """The other end has finished sending."""


class Broken(EOFError):
    """The stream has broken."""


class Pipe(Generic[T]):
    """One direction of a stream, to a process."""

    def __init__(self, reader: Process, timeline: Timeline, delay_seconds: Callable[[], float]) -> None:
        self._reader = reader
        self._timeline = timeline
        self._delay_seconds = delay_seconds
        self._items: deque[T] = deque()
        self._waiter: asyncio.Future[None] | None = None
        self._last = 0.0
        self.silent = False
        self.ended: Exception | None = None

    def put(self, item: T) -> None:
        """Sends an item. Items arrive in order."""
        self._in_line(self._arrive, item)

    def _in_line(self, callback: Callable[[Any], None], item: Any) -> None:
        self._last = max(self._timeline.now + self._delay_seconds(), self._last + 1e-6)
        self._reader.loop.call_at_moment(self._last, callback, item)

    def _arrive(self, item: T) -> None:
        if not self.silent and self.ended is None:
            self._items.append(item)
            self._wake()

    def end(self, error: Exception, *, after_all: bool = False) -> None:
        """Ends the stream: at once, or after the items that were sent."""
        if after_all:
            self._in_line(self._end, error)
        else:
            self._end(error)

    def _end(self, error: Exception) -> None:
        if self.ended is None and not self.silent:
            self.ended = error
            self._wake()

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    async def get(self) -> T:
        """The next item. Raises: the error that ended the stream."""
        while not self._items:
            if self.ended is not None:
                raise self.ended
            self._waiter = asyncio.get_running_loop().create_future()
            try:
                await self._waiter
            finally:
                self._waiter = None
        return self._items.popleft()


class _Context:
    """The part of a call's context that the Agents service uses."""

    def __init__(self, metadata: Any, down: Pipe[bytes], origin: RequestOrigin) -> None:
        self._origin = origin
        self._metadata = metadata
        self._down = down

    def origin(self) -> RequestOrigin:
        return self._origin

    async def write(self, message: wire.MasterMessage | bytes) -> None:
        self._down.put(message if isinstance(message, bytes) else message.SerializeToString())

    def peer(self) -> str:
        return ""

    def invocation_metadata(self) -> Any:
        return self._metadata or ()


class Connection:
    """An agent's stub and its channel. In a large cluster one session after another uses it."""

    def __init__(self, network: "Wire", node: str, agent: Process, master: "Master") -> None:
        assert master.process is not None
        assert master.agents is not None
        self.node, self.agent, self.master = node, agent, master.name
        self.server, self.gate = master.process, master.agents
        self.is_broken = False
        self.set_keepalive(SESSION_KEEPALIVE)
        self._network, self._channel = network, self
        self.link = network.open(self)

    @property
    def is_connected(self) -> bool:
        return not self.is_broken and self.server.alive

    def set_keepalive(self, keepalive: Keepalive) -> None:
        self.silence_seconds = (keepalive.interval_ms + keepalive.timeout_ms) / 1000
        self.is_between_sites = keepalive.probe_timeout_ms_max > 0

    def Session(self, metadata: Any = None) -> "Link":
        if self.link.has_begun:
            self.link = self._network.open(self)
            if (self.node, self.master) in self._network.cuts:
                self.link.silence()
        return self.link.begin(metadata)

    async def doubted(self) -> None:
        await self.link.doubt.wait()


class Link:
    """The two streams of a session, and its call in the master."""

    def __init__(self, network: "Wire", connection: Connection) -> None:
        node = self.node = connection.node
        self.master, self.agent, self.server = connection.master, connection.agent, connection.server
        self.connection = connection
        self.metadata: Any = None
        # Whether the caller is a master that relays.
        self.is_encoded = False
        # Since when one end is paused.
        self.frozen_at: float | None = None
        self.over = self.has_begun = self._is_hung_up = False
        self._network = network
        delay = network.delay_seconds
        self.up: Pipe[bytes] = Pipe(self.server, network.timeline, lambda: delay(node))
        self.down: Pipe[bytes] = Pipe(self.agent, network.timeline, lambda: delay(node))
        self._serving: asyncio.Task[None] | None = None
        self.doubt = asyncio.Event()
        self._origin = RequestOrigin()

    # For the agent's Session, as on a gRPC stream.

    def begin(self, metadata: Any) -> "Link":
        self.metadata, self.has_begun = metadata, True
        self._soon(self.server, self._begin)
        return self

    async def write(self, message: wire.AgentMessage | bytes) -> None:
        if self.down.ended is not None:
            raise CallError(Code.UNAVAILABLE, "the stream is broken")
        self.up.put(message if isinstance(message, bytes) else message.SerializeToString())

    async def read(self) -> wire.MasterMessage | Any:
        try:
            message = await self.down.get()
        except HalfClosed:
            return EOF
        except Broken as error:
            raise CallError(Code.UNAVAILABLE, str(error)) from None
        return message if self.is_encoded else wire.MasterMessage.FromString(message)

    async def done_writing(self) -> None:
        self.up.end(HalfClosed(), after_all=True)

    def cancel(self) -> None:
        """The agent cancels the call. The master notices, unless the network is cut."""
        self.down.end(Broken("cancelled"))
        if not self.up.silent:
            self.hang_up()

    # The end of a stream.

    def hang_up(self) -> None:
        """The stream ends at the master."""
        self._soon(self.server, self._end_call)

    def _end_call(self) -> None:
        self._is_hung_up = True
        if self._serving is not None:
            self._serving.cancel()
        else:
            self._network.forget(self)

    def reset(self) -> None:
        """The stream ends at the agent, with its connection."""
        self.connection.is_broken = True
        self._soon(self.agent, self.down.end, Broken("connection reset"))

    def _soon(self, process: Process, callback: Callable[..., None], *args: Any) -> None:
        moment = self._network.timeline.now + self._network.delay_seconds(self.node)
        process.loop.call_at_moment(moment, callback, *args)

    def cut(self) -> None:
        """The stream breaks at both ends."""
        self.reset()
        self.hang_up()

    def silence(self, way: str = "both") -> None:
        """Drops everything silently, until keep-alive fails. way: "up", "down" or "both"."""
        self.up.silent |= way != "down"
        self.down.silent |= way != "up"
        now, seconds = self._network.timeline.now, self.connection.silence_seconds
        self.agent.loop.call_at_moment(now + seconds * _DOUBT_SHARE, self.doubt.set)
        moment = now + seconds
        self.agent.loop.call_at_moment(moment, self._found_silent)
        if self.connection.is_between_sites:
            self._end_call_if_overdue(now)
        else:
            self.server.loop.call_at_moment(moment, self._end_call)

    def _end_call_if_overdue(self, silent_since: float) -> None:
        """Follows the master's keep-alive, which it may shorten during the silence."""
        keepalive = self._origin.keepalive or SESSION_KEEPALIVE
        now = self._network.timeline.now
        if now >= silent_since + (keepalive.interval_ms + keepalive.timeout_ms) / 1000:
            self._end_call()
        else:
            self.server.loop.call_at_moment(now + 0.25, self._end_call_if_overdue, silent_since)

    def _found_silent(self) -> None:
        self.down.silent, self.connection.is_broken = False, True
        self.down.end(Broken("keep-alive had no answer"))

    def _begin(self) -> None:
        """The call arrives at the master."""
        serve = self._serve(self.connection.gate)
        self._serving = self.server.loop.create_task(serve, name=f"call/{self.node}")
        if self._is_hung_up:
            self.server.loop.call_soon(self._serving.cancel)

    async def _serve(self, gate: AgentsService) -> None:
        """Runs the service's generator, as gRPC does."""
        context: Any = _Context(self.metadata, self.down, self._origin)
        answers = gate.Session(self._requests(), context)
        error: Exception = HalfClosed()
        try:
            async with contextlib.aclosing(answers):
                async for message in answers:
                    await context.write(message)
        except ApiError as refused:
            error = Broken(str(refused))
        except asyncio.CancelledError:
            error = Broken("cancelled")
        finally:
            self.down.end(error, after_all=True)
            self._network.forget(self)

    async def _requests(self) -> AsyncIterator[bytes]:
        while True:
            try:
                message = await self.up.get()
            except HalfClosed:
                return
            yield message


class Wire:
    """All links. cuts: pairs of node and master without a connection. slow: the factor by which a node's
    links are slower.
    """

    def __init__(self, timeline: Timeline, rng: random.Random) -> None:
        self.timeline = timeline
        self.cuts: set[tuple[str, str]] = set()
        self.slow: dict[str, float] = {}
        # The share of each node's packets that are lost.
        self.loss: dict[str, float] = {}
        self.masters: dict[str, Master] = {}
        # Whether two masters do not reach each other, by their names.
        self.are_apart: Callable[[str, str], bool] = lambda one, other: False
        self._rng = rng
        self._links: dict[Link, None] = {}

    def delay_seconds(self, node: str) -> float:
        """The delay of a message."""
        return (0.1 + self._rng.random() ** 3 * 5.0) * self.slow.get(
            node, 1.0
        ) / 1000 + self._retransmission_seconds(node)

    def _retransmission_seconds(self, node: str) -> float:
        """TCP waits 0.2 s for a lost packet, and twice as long after each further loss."""
        losses = 0
        while node in self.loss and losses < 6 and self._rng.random() < self.loss[node]:
            losses += 1
        return 0.2 * (2**losses - 1)

    def open(self, connection: Connection) -> Link:
        """A new link on a connection."""
        self._links[link := Link(self, connection)] = None
        return link

    def forget(self, link: Link) -> None:
        """The call of a link has ended."""
        self._links.pop(link, None)

    def links(self, node: str = "") -> list[Link]:
        """Open links, of one node or of all."""
        return [link for link in self._links if not node or link.node == node]

    @contextlib.asynccontextmanager
    async def dial(self, node: str, agent: Process, address: str) -> AsyncIterator[Any]:
        """A connection from a node to a master. Raises: OSError."""
        await asyncio.sleep(self.delay_seconds(node))
        master = self.masters[address]
        # A paused master answers when it resumes.
        for _ in range(round(SILENCE_SECONDS / _LOOK_SECONDS)):
            if (node, master.name) not in self.cuts and not master.stopped:
                break
            await asyncio.sleep(_LOOK_SECONDS)
        else:
            raise OSError("no route to the master")
        if master.agents is None:
            raise ConnectionRefusedError("no master listens")
        connection = Connection(self, node, agent, master)
        try:
            yield connection
        finally:
            connection.link.cancel()

    def cut(self, node: str, master: str, way: str = "both") -> None:
        """Cuts a node from a master silently. No connection is made over a link that carries one way."""
        self.cuts.add((node, master))
        for link in self.links(node):
            if link.master == master:
                link.silence(way)

    def partition(self, node: str) -> None:
        """Cuts a node from all masters."""
        for master in self.masters.values():
            self.cut(node, master.name)

    def join(self, node: str) -> None:
        """Reconnects a node. Its old streams are lost."""
        self.cuts = {pair for pair in self.cuts if pair[0] != node}

    def partitioned(self) -> list[str]:
        """The nodes that are cut from a master."""
        return sorted({node for node, _ in self.cuts})

    def master_gone(self, process: Process) -> None:
        """A master's process has ended: closes its streams, where the network allows."""
        for link in self.links():
            if link.server is process:
                self.forget(link)
                if not link.down.silent:
                    link.reset()
            elif link.agent is process and not link.up.silent:
                link.hang_up()

    def tick(self) -> None:
        """Breaks streams whose other end is paused for too long, as keep-alive does. Called often."""
        now = self.timeline.now
        for link in self.links():
            if not link.up.silent and self.are_apart(link.node, link.master):
                link.silence()
            ping_seconds = self._retransmission_seconds(link.node) + self._retransmission_seconds(link.node)
            if ping_seconds > SESSION_KEEPALIVE.timeout_ms / 1000 and not link.up.silent:
                link.silence()
            if not (link.agent.stopped or link.server.stopped):
                link.frozen_at = None
            elif link.frozen_at is None:
                link.frozen_at = now
            elif now - link.frozen_at >= link.connection.silence_seconds and not link.over:
                link.over = True
                link.cut()


class WireForwarding(Forwarding):
    """A master's way to the leader, for the sessions that it relays."""

    def __init__(
        self, network: Wire, name: str, process: Process, leader: Callable[[], Leader | None]
    ) -> None:
        super().__init__(name, leader)
        self._network = network
        self._process = process

    async def reaches_leader(self, context: Context) -> bool:
        leader = self._leader()
        master = self._network.masters[leader.address] if leader else None
        if master is None or master.agents is None:
            return False
        if master.stopped or self._network.are_apart(self._name, master.name):
            await asyncio.sleep(REACH_SECONDS)
            return False
        return True

    @contextlib.asynccontextmanager
    async def session(self, context: Context, metadata: Metadata = ()) -> AsyncIterator[Call]:
        leader = self._leader()
        assert leader is not None
        try:
            async with self._network.dial(self._name, self._process, leader.address) as connection:
                connection.link.is_encoded = True
                yield connection.Session(((FORWARDED_BY, self._name), *metadata))
        except (CallError, OSError) as error:
            raise Unavailable(f"the leading master cannot be reached: {error}") from None

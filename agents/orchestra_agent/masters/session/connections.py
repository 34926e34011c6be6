"""Opens the agent's connections to masters, and looks for a better connection while a session runs.

A session is the agent's long-lived gRPC stream to the leading master; `master_session.py` runs it on these
connections. If the agent cannot reach the leader, another master relays the session.

The leader considers a node lost moments after the node's session has ended. So when a master goes silent, the
agent switches to a replacement connection before the keep-alive closes the old one. It also keeps the old,
retired connection open until the leader has accepted the new session.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import field, replace
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from orchestra.aio.racing import STAGGER_SECONDS, first_to_succeed
from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import Call, CallError
from orchestra.aio.rpc.limits import AGENT_KEEPALIVE, Keepalive
from orchestra.aio.rpc.services import channel_of
from orchestra.aio.rpc.services import stub as stub_of
from orchestra.base.log import get_logger
from orchestra.base.records import dataclass
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.masters.session.master_choice import Masters

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub

log = get_logger("agent.session")

# The exceptions that mean that a master is gone or does not answer.
BROKEN: Final = (CallError, OSError, EOFError)
# The interval between attempts to connect to the masters that were unreachable.
RETRY_SECONDS: Final = 3.0
# The longest time that a retired connection stays open.
PARKED_SECONDS: Final = 5.0
# While only one master is known: the interval between checks whether more have become known.
_ALONE_SECONDS: Final = 10.0
# The timeout for checking that a master is still silent. If it is, the check returns at once.
_LOOK_SECONDS: Final = 0.01

# Connects to a master's address; leaving the context closes the connection.
Dial: TypeAlias = Callable[[str], contextlib.AbstractAsyncContextManager["AgentsAsyncStub"]]
# Returns once the master behind a stub has stopped answering pings, as `Channel.wait_until_unresponsive`
# does.
Doubted: TypeAlias = Callable[["AgentsAsyncStub"], Awaitable[None]]


@dataclass(slots=True)
class Way:
    """An open connection to one master."""

    address: str
    stub: "AgentsAsyncStub"
    # Closing this stack cancels `calls` and closes the connection.
    closing: contextlib.AsyncExitStack = field(repr=False)
    # The Session calls that were started on the connection.
    calls: list[Call] = field(default_factory=list)
    keepalive: Keepalive = AGENT_KEEPALIVE

    @property
    def is_open(self) -> bool:
        """Whether the connection can carry another call."""
        return channel_of(self.stub).is_connected

    def keep_alive(self, keepalive: Keepalive) -> None:
        """Sets the connection's keep-alive."""
        if keepalive != self.keepalive:
            self.keepalive = keepalive
            channel_of(self.stub).set_keepalive(keepalive)

    def end_calls(self) -> None:
        """Cancels the calls, and leaves the connection open."""
        while self.calls:
            self.calls.pop().cancel()

    def moved(self) -> "Way":
        """Moves ownership of the connection to a new object. Closing this object then has no effect."""
        return replace(self, closing=self.closing.pop_all())

    async def close(self) -> None:
        """Closes the connection. Safe to call twice."""
        await self.closing.aclose()


class Ways:
    """Opens a connection for each session, and finds a replacement when the current one is silent or relayed.

    wait_until_silent: detects a silent master early. With None, only the keep-alive detects it.
    has_streams: returns whether the connection carries logs, exec or similar streams, which a switch would
    end.
    on_dial_failed: is called with the address and the error whenever a master cannot be reached.
    """

    def __init__(
        self,
        masters: Masters,
        dial: Dial | None,
        doubted: Doubted | None,
        has_streams: Callable[[], bool],
        failed: Callable[[str, BaseException], None],
    ) -> None:
        self._masters = masters
        self._dial = dial or _dial
        self._doubted = doubted
        self._has_streams = has_streams
        self._failed = failed
        # A new connection that is ready for the next session.
        self._better: Way | None = None
        # The connection of the last session, if the next session should use it again.
        self._kept: Way | None = None
        # One task for each retired connection, which closes it once `_session_accepted` is set.
        self._parked: set[asyncio.Task[None]] = set()
        self._settled = asyncio.Event()
        self._is_asked = asyncio.Event()

    async def connect(self, master: str) -> Way:
        """Connects to `master`, or to another master that answers sooner. Raises: CONNECTION_ERRORS."""
        way = await self._first((master, *self._masters.others(master)))
        self._masters.reached(way.address)
        return way

    async def _first(self, addresses: Sequence[str]) -> Way:
        """Dials the addresses in order, with overlapping attempts. Returns the first open connection."""
        async with asyncio.timeout(self._masters.connect_seconds()):
            attempts = [partial(self._open, address) for address in addresses]
            stagger_s = self._masters.stagger_seconds()
            return (await first_to_succeed(attempts, BROKEN, Way.close, stagger_seconds=stagger_s))[1]

    async def _open(self, master: str) -> Way:
        closing = contextlib.AsyncExitStack()
        try:
            way = Way(master, await closing.enter_async_context(self._dial(master)), closing)
        except BROKEN as error:
            self._failed(master, error)
            raise
        closing.callback(way.end_calls)
        return way

    async def leave_if_silent(self, way: Way) -> None:
        """Returns once the master is silent and another one answers. `take_next` has the new connection."""
        while self._doubted is not None:
            # The agent may learn of other masters later.
            if not (others := self._masters.others(way.address)):
                await asyncio.sleep(_ALONE_SECONDS)
                continue
            await self._doubted(way.stub)
            try:
                found = await self._first(others)
            except BROKEN:
                await asyncio.sleep(STAGGER_SECONDS)
                continue
            async with found.closing:
                # The master may have answered meanwhile.
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_LOOK_SECONDS):
                        await self._doubted(way.stub)
                    log.warning("the master is silent: turning to another one", master=way.address)
                    await self._choose(found.moved())
                    return
        await asyncio.Event().wait()

    def try_all(self) -> None:
        """Makes `retry_masters` test every master now. The leader asks for this."""
        self._is_asked.set()

    async def retry_masters(self, current: str, leader: str, report: Callable[[bool], None]) -> None:
        """Periodically retries unreachable masters. Returns once a relayed session can move to the leader.

        current: the address of the master that the session is connected to.
        leader: the address of the leader if `current` only relays the session, otherwise "".
        report: is called when the set of unreachable masters has changed, and after `probe_all_masters`. Its
        argument is True in the second case.
        """
        masters = self._masters
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RETRY_SECONDS if masters.missed or leader else None):
                    await self._is_asked.wait()
            is_asked = self._is_asked.is_set()
            self._is_asked.clear()
            addresses = sorted(set(masters.announced) - {current} if is_asked else masters.missed)
            reached = await asyncio.gather(*map(self._reaches, addresses))
            before = masters.missed
            masters.missed = {
                address for address, is_reachable in zip(addresses, reached, strict=True) if not is_reachable
            }
            if is_asked or masters.missed != before:
                report(is_asked)
            if leader and leader not in masters.missed and not is_asked and not self._has_streams():
                try:
                    found = await self._first((leader,))
                except BROKEN:
                    masters.missed.add(leader)
                    continue
                log.info("this node reaches the leader again", leader=leader)
                await self._choose(found)
                return

    async def _reaches(self, address: str) -> bool:
        try:
            await (await self._first((address,))).close()
        except BROKEN:
            return False
        return True

    async def _choose(self, found: Way) -> None:
        before, self._better = self._better, found
        if before is not None:
            await before.close()

    @property
    def has_better(self) -> bool:
        """Whether a new connection was found for the next session."""
        return self._better is not None

    def keep(self, way: Way) -> None:
        """Keeps the connection of an ended session, so that the next session can use it."""
        way.end_calls()
        self._kept = way.moved()

    async def take_next(self, *, keeps: bool) -> Way | None:
        """Returns an open connection for the next session, or None if the caller has to dial.

        may_reuse: whether the connection of the last session is acceptable.
        """
        if (kept := self._kept) is not None:
            self._kept = None
            if keeps and kept.is_open:
                return kept
            await kept.close()
        better, self._better = self._better, None
        return better

    def leave_for_better(self, old: Way) -> None:
        """If there is a replacement connection, takes over `old` and keeps it open until `close_retired`."""
        if self._better is not None:
            self._masters.leave(old.address, self._better.address)
            self._settled.clear()
            task = asyncio.get_running_loop().create_task(self._park(old.closing.pop_all()), name="parked")
            self._parked.add(task)
            task.add_done_callback(self._parked.discard)

    async def _park(self, closing: contextlib.AsyncExitStack) -> None:
        async with closing:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PARKED_SECONDS):
                    await self._settled.wait()

    def settled(self) -> None:
        """Closes the retired connections. Call it when the leader has accepted a new session."""
        self._settled.set()

    async def aclose(self) -> None:
        """Closes all connections except the one that the current session uses."""
        self.settled()
        for way in filter(None, (self._better, self._kept)):
            await way.close()
        await asyncio.gather(*self._parked)


@contextlib.asynccontextmanager
async def _dial(master: str) -> AsyncIterator["AgentsAsyncStub"]:
    """Connects without TLS. This is the default `Dial`."""
    async with open_channel(master, keepalive=AGENT_KEEPALIVE) as channel:
        await channel.connected()
        yield stub_of(channel, wire.DESCRIPTOR.services_by_name["Agents"])

"""The agent's connections to masters: it dials them, and finds a better way while a session runs.

A node counts as lost moments after its session has ended at the leader. So the agent leaves a silent
connection before the keep-alive ends it, and keeps it open until the leader has taken the new session.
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

# What a master that is lost or does not answer raises.
BROKEN: Final = (CallError, OSError, EOFError)
# Between two attempts to reach the masters that were missed.
RETRY_SECONDS: Final = 3.0
# The longest time that a connection which was left stays open.
PARKED_SECONDS: Final = 5.0
# Between two looks whether a single master has got company.
_ALONE_SECONDS: Final = 10.0
# A doubt that lasts is confirmed by then.
_LOOK_SECONDS: Final = 0.01

# Connects to a master's address; leaving the context closes the connection.
Dial: TypeAlias = Callable[[str], contextlib.AbstractAsyncContextManager["AgentsAsyncStub"]]
# Returns when the master behind a stub has fallen silent: see Channel.wait_until_unresponsive.
Doubted: TypeAlias = Callable[["AgentsAsyncStub"], Awaitable[None]]


@dataclass(slots=True)
class Way:
    """A connection to a master. `closing` ends it, and its `calls`."""

    address: str
    stub: "AgentsAsyncStub"
    closing: contextlib.AsyncExitStack = field(repr=False)
    calls: list[Call] = field(default_factory=list)
    keepalive: Keepalive = AGENT_KEEPALIVE

    @property
    def is_open(self) -> bool:
        """Whether the connection takes another call."""
        return channel_of(self.stub).is_connected

    def keep_alive(self, keepalive: Keepalive) -> None:
        """Sets the connection's keep-alive."""
        if keepalive != self.keepalive:
            self.keepalive = keepalive
            channel_of(self.stub).set_keepalive(keepalive)

    def end_calls(self) -> None:
        """Ends the calls, and leaves the connection open."""
        while self.calls:
            self.calls.pop().cancel()

    def moved(self) -> "Way":
        """Another Way with this connection. Closing this one then leaves it open."""
        return replace(self, closing=self.closing.pop_all())

    async def close(self) -> None:
        """Closes the connection. Safe to call twice."""
        await self.closing.aclose()


class Ways:
    """Opens the connections of one session after another.

    doubted: None if silence is left to the keep-alive. has_streams: whether a change of connection would end
    somebody's log or command. failed: is told of each master that cannot be dialled.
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
        # The connection that the next session is to take: a new one, or that of the last session.
        self._better: Way | None = None
        self._kept: Way | None = None
        self._parked: set[asyncio.Task[None]] = set()
        self._settled = asyncio.Event()
        self._is_asked = asyncio.Event()

    async def connect(self, master: str) -> Way:
        """Connects to `master`, or to another one that answers sooner. Raises: one of BROKEN."""
        way = await self._first((master, *self._masters.others(master)))
        self._masters.reached(way.address)
        return way

    async def _first(self, addresses: Sequence[str]) -> Way:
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
        """Returns when the master has fallen silent and another one answers. `take_next` has that one."""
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
        """Has `retry_masters` dial every master now."""
        self._is_asked.set()

    async def retry_masters(self, current: str, leader: str, report: Callable[[bool], None]) -> None:
        """Dials the missed masters now and then. Returns when the session is better off at `leader`.

        current: the session's master. leader: the one that it is relayed to, or "". report: is called when
        others are missed than before, and with True after `try_all`.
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
            masters.missed = {address for address, yes in zip(addresses, reached, strict=True) if not yes}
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
        """Keeps the connection of a session that has ended for the next one."""
        way.end_calls()
        self._kept = way.moved()

    async def take_next(self, *, keeps: bool) -> Way | None:
        """The connection for the next session, if there is one. keeps: it may be that of the last session."""
        if (kept := self._kept) is not None:
            self._kept = None
            if keeps and kept.is_open:
                return kept
            await kept.close()
        better, self._better = self._better, None
        return better

    def leave_for_better(self, old: Way) -> None:
        """If a new connection was found for the next session, `old` stays open until `settled`."""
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
        """The leader has taken a new session: the connections that were left are closed."""
        self._settled.set()

    async def aclose(self) -> None:
        """Closes all connections but that of the session."""
        self.settled()
        for way in filter(None, (self._better, self._kept)):
            await way.close()
        await asyncio.gather(*self._parked)


@contextlib.asynccontextmanager
async def _dial(master: str) -> AsyncIterator["AgentsAsyncStub"]:
    async with open_channel(master, keepalive=AGENT_KEEPALIVE) as channel:
        await channel.connected()
        yield stub_of(channel, wire.DESCRIPTOR.services_by_name["Agents"])

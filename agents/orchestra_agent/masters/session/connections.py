"""Opens the agent's connections to masters, and looks for a better connection while a session runs.

If the agent cannot reach the leader, another master relays the session.

When a master goes "silent" (stops answering pings), the agent connects to another one without waiting for the
longer keep-alive timeout. The old connection is "retired": it stays open until the leader accepts the new
session. That is because the leader treats a node as down if its session ends and no new one follows soon.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from orchestra.aio.racing import STAGGER_SECONDS, first_to_succeed
from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import Call, CallError
from orchestra.aio.rpc.limits import AGENT_KEEPALIVE, Keepalive
from orchestra.aio.rpc.services import channel_of
from orchestra.aio.rpc.services import stub as stub_of
from orchestra.aio.waiting import spawn, wait_until_set
from orchestra.base.log import get_logger
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.masters.session.master_choice import MasterChooser

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub

log = get_logger("agent.session")

# The exceptions that mean that a master is gone or does not answer.
CONNECTION_ERRORS: Final = (CallError, OSError, EOFError)
# The interval between attempts to connect to the masters that were unreachable.
RETRY_MASTERS_SECONDS: Final = 3.0
# The longest time that a retired connection stays open.
_RETIRED_SECONDS_MAX: Final = 5.0
# While only one master is known: the interval between checks whether more have become known.
_SINGLE_MASTER_RECHECK_SECONDS: Final = 10.0
# Before switching, the agent checks that the old master is still silent. `wait_until_silent` then returns at
# once, so if it takes longer than this, the master has answered.
_CONFIRM_SILENCE_SECONDS: Final = 0.01

# Connects to a master's address; leaving the context closes the connection.
Dial: TypeAlias = Callable[[str], contextlib.AbstractAsyncContextManager["AgentsAsyncStub"]]
# Returns once the master behind a stub has stopped answering pings.
WaitUntilSilent: TypeAlias = Callable[["AgentsAsyncStub"], Awaitable[None]]


@dataclass(slots=True)
class MasterConnection:
    address: str
    stub: "AgentsAsyncStub"
    # Closing this stack cancels `calls` and closes the connection.
    exit_stack: contextlib.AsyncExitStack = field(repr=False)
    # The calls of the gRPC method Session that were started on the connection. Each is one session.
    calls: list[Call] = field(default_factory=list)
    keepalive: Keepalive = AGENT_KEEPALIVE

    @property
    def is_open(self) -> bool:
        """Whether the connection can carry another call."""
        return channel_of(self.stub).is_connected

    def set_keepalive(self, keepalive: Keepalive) -> None:
        """Changes how long the connection waits before it pings the master, and for the answer."""
        if keepalive != self.keepalive:
            self.keepalive = keepalive
            channel_of(self.stub).set_keepalive(keepalive)

    def end_calls(self) -> None:
        """Cancels the calls, and leaves the connection open."""
        while self.calls:
            self.calls.pop().cancel()

    def detach(self) -> "MasterConnection":
        """Moves ownership of the connection to a new object. Closing this object then has no effect."""
        return replace(self, exit_stack=self.exit_stack.pop_all())

    async def close(self) -> None:
        """Closes the connection. Safe to call twice."""
        await self.exit_stack.aclose()


class MasterDialer:
    """Opens a connection for each session, and finds a replacement when the current one is silent or relayed.

    wait_until_silent: detects a silent master early. With None, only the keep-alive detects it.
    has_streams: returns whether the session's connection carries logs, exec or similar streams. Switching to
    another connection would end them.
    on_dial_failed: is called with the address and the error whenever a master cannot be reached.
    """

    def __init__(
        self,
        masters: MasterChooser,
        dial: Dial | None,
        wait_until_silent: WaitUntilSilent | None,
        has_streams: Callable[[], bool],
        on_dial_failed: Callable[[str, BaseException], None],
    ) -> None:
        self._masters = masters
        self._dial = dial or _dial_without_tls
        self._wait_until_silent = wait_until_silent
        self._has_streams = has_streams
        self._on_dial_failed = on_dial_failed
        # A new connection that is ready for the next session.
        self._replacement: MasterConnection | None = None
        # The connection of the last session, if the next session should use it again.
        self._reusable: MasterConnection | None = None
        # One task for each retired connection, which closes it once `_session_accepted` is set.
        self._closing_tasks: set[asyncio.Task[None]] = set()
        self._session_accepted = asyncio.Event()
        self._probe_requested = asyncio.Event()

    async def connect(self, master: str) -> MasterConnection:
        """Connects to `master`, or to another master that answers sooner. Raises: CONNECTION_ERRORS."""
        connection = await self._connect_to_first((master, *self._masters.fallback_addresses(master)))
        self._masters.on_connected(connection.address)
        return connection

    async def _connect_to_first(self, addresses: Sequence[str]) -> MasterConnection:
        """Dials the addresses in order, with overlapping attempts. Returns the first open connection."""
        async with asyncio.timeout(self._masters.connect_timeout_seconds()):
            attempts = [partial(self._open, address) for address in addresses]
            stagger_s = self._masters.stagger_seconds()
            # Each attempt gets this head start over the next. The connections that lose the race are closed.
            _, connection = await first_to_succeed(
                attempts, CONNECTION_ERRORS, MasterConnection.close, stagger_seconds=stagger_s
            )
            return connection

    async def _open(self, master: str) -> MasterConnection:
        exit_stack = contextlib.AsyncExitStack()
        try:
            connection = MasterConnection(
                master, await exit_stack.enter_async_context(self._dial(master)), exit_stack
            )
        except CONNECTION_ERRORS as error:
            self._on_dial_failed(master, error)
            raise
        exit_stack.callback(connection.end_calls)
        return connection

    async def find_replacement_if_silent(self, connection: MasterConnection) -> None:
        """Returns once the master is silent and a new connection, normally to another master, is open.

        The new connection is kept for `take_next` to return.
        """
        while self._wait_until_silent is not None:
            # The agent may learn of other masters later.
            if not (others := self._masters.replacement_addresses(connection.address)):
                await asyncio.sleep(_SINGLE_MASTER_RECHECK_SECONDS)
                continue
            await self._wait_until_silent(connection.stub)
            try:
                new_connection = await self._connect_to_first(others)
            except CONNECTION_ERRORS:
                # No other master answers either. Pause briefly, and try again.
                await asyncio.sleep(STAGGER_SECONDS)
                continue
            async with new_connection.exit_stack:
                # The master may have answered meanwhile.
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_CONFIRM_SILENCE_SECONDS):
                        await self._wait_until_silent(connection.stub)
                    log.warning(
                        "the master is silent: turning to a new connection",
                        master=connection.address,
                        to=new_connection.address,
                    )
                    await self._set_replacement(new_connection.detach())
                    return
        # Without `wait_until_silent` there is nothing to detect, so wait until cancelled.
        await asyncio.Event().wait()

    def probe_all_masters(self) -> None:
        """Makes `retry_masters` try now to connect to every master except the current one.

        The agent calls it when the leader asks which masters this node cannot reach.
        """
        self._probe_requested.set()

    async def retry_masters(self, current: str, leader: str, report: Callable[[bool], None]) -> None:
        """Periodically retries unreachable masters. Returns once a relayed session can move to the leader.

        current: the address of the master that the session is connected to.
        leader: the address of the leader if `current` only relays the session, otherwise "".
        report: tells the caller to report the unreachable masters. It is called with True after a round of
            attempts that `probe_all_masters` has requested, and with False after any other round that has
            changed the set of those masters.
        """
        masters = self._masters
        while True:
            await wait_until_set(
                self._probe_requested, RETRY_MASTERS_SECONDS if masters.unreachable or leader else None
            )
            is_probe = self._probe_requested.is_set()
            self._probe_requested.clear()
            addresses = sorted(set(masters.announced) - {current} if is_probe else masters.unreachable)
            reached = await asyncio.gather(*map(self._is_reachable, addresses))
            before = masters.unreachable
            masters.unreachable = {
                address for address, is_reachable in zip(addresses, reached, strict=True) if not is_reachable
            }
            if is_probe or masters.unreachable != before:
                report(is_probe)
            if leader and leader not in masters.unreachable and not is_probe and not self._has_streams():
                try:
                    new_connection = await self._connect_to_first((leader,))
                except CONNECTION_ERRORS:
                    masters.unreachable.add(leader)
                    continue
                log.info("this node reaches the leader again", leader=leader)
                await self._set_replacement(new_connection)
                return

    async def _is_reachable(self, address: str) -> bool:
        try:
            await (await self._connect_to_first((address,))).close()
        except CONNECTION_ERRORS:
            return False
        return True

    async def _set_replacement(self, new_connection: MasterConnection) -> None:
        before, self._replacement = self._replacement, new_connection
        if before is not None:
            await before.close()

    @property
    def has_replacement(self) -> bool:
        """Whether a new connection was found for the next session."""
        return self._replacement is not None

    def keep_for_reuse(self, connection: MasterConnection) -> None:
        """Keeps the connection of an ended session, so that the next session can use it."""
        connection.end_calls()
        self._reusable = connection.detach()

    async def take_next(self, *, may_reuse: bool) -> MasterConnection | None:
        """Returns an open connection for the next session, or None if the caller has to dial.

        may_reuse: whether the connection of the last session is acceptable.
        """
        if (reusable := self._reusable) is not None:
            self._reusable = None
            if may_reuse and reusable.is_open:
                return reusable
            await reusable.close()
        replacement, self._replacement = self._replacement, None
        return replacement

    def retire_if_replaced(self, old: MasterConnection) -> None:
        """If there is a replacement connection, takes over `old` and closes it later.

        It stays open until `close_retired` is called, or for at most _RETIRED_SECONDS_MAX.
        """
        if self._replacement is not None:
            self._masters.on_switch(old.address, self._replacement.address)
            self._session_accepted.clear()
            spawn(self._close_retired_later(old.exit_stack.pop_all()), "parked", group=self._closing_tasks)

    async def _close_retired_later(self, exit_stack: contextlib.AsyncExitStack) -> None:
        async with exit_stack:
            await wait_until_set(self._session_accepted, _RETIRED_SECONDS_MAX)

    def close_retired(self) -> None:
        """Closes the retired connections. Call it when the leader has accepted a new session."""
        self._session_accepted.set()

    async def aclose(self) -> None:
        """Closes all connections except the one that the current session uses."""
        self.close_retired()
        for connection in filter(None, (self._replacement, self._reusable)):
            await connection.close()
        await asyncio.gather(*self._closing_tasks)


@contextlib.asynccontextmanager
async def _dial_without_tls(master: str) -> AsyncIterator["AgentsAsyncStub"]:
    """Connects without TLS. This is the default `Dial`."""
    async with open_channel(master, keepalive=AGENT_KEEPALIVE) as channel:
        await channel.connected()
        yield stub_of(channel, wire.DESCRIPTOR.services_by_name["Agents"])

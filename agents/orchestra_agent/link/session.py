"""The agent's session with the leading master: one bidirectional stream, reopened whenever it ends.

Up go Register, then reports, events and heartbeats; down come orders, which are handled one after another.
Without a master the pods keep running, and the next Register carries the status of every pod.
"""

import asyncio
import contextlib
import random
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from orchestra.aio.rpc.contract import Call, CallError, Code
from orchestra.aio.rpc.metadata import LOST_MASTER, WANTS_RELAY
from orchestra.base.log import get_logger
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.link.masters import Masters
from orchestra_agent.link.outbox import Outbox
from orchestra_agent.link.registration import Registration
from orchestra_agent.link.ways import BROKEN, Dial, Doubted, Way, Ways

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub

log = get_logger("agent.session")

T = TypeVar("T")

_WELCOME_TIMEOUT_S = 5.0
_HEARTBEAT_DEFAULT_S = 10.0
_GOODBYE_TIMEOUT_S = 1.0
_BACK_AT_ONCE = wire.Goodbye(restarting=True, restart_seconds=15)


class SessionHandler(Protocol):
    """The agent behind a session: describes itself and carries out orders."""

    def register(self) -> wire.Register:
        """The first message of a stream, with the status of every pod."""
        ...

    def heartbeat(self) -> wire.Heartbeat:
        """The node's resource usage now."""
        ...

    async def orders(self, orders: wire.Orders) -> "asyncio.Task[None] | None":
        """Carries out orders. New connections follow the new routes when this returns.

        The returned task, if any, ends when no connection is left to endpoints that lost their routes.
        """
        ...

    def drained(self, uid: str) -> None:
        """No agent routes new connections to this pod."""
        ...

    def reboot(self, order: wire.Reboot) -> None:
        """The node is drained, and its machine is to reboot."""
        ...

    def follow_loads(self, uids: Sequence[str]) -> None:
        """Autoscalers follow these pods, and no others. Reports about them go to the outbox."""
        ...

    def ask_loads(self, query: wire.LoadQuery) -> None:
        """The leader asks what followed pods use. The answer goes to the outbox."""
        ...

    def ask_idle(self, query: wire.IdleQuery) -> None:
        """The leader asks for how long Services have been unused. The answer goes to the outbox."""
        ...

    def open_stream(self, order: wire.MasterMessage, stub: "AgentsAsyncStub") -> None:
        """Dials the stream that an OpenLog or OpenStream asks for; ends one for a CloseStream."""
        ...


class MasterSession:
    """Keeps one stream to the leading master. Give `run` to a supervisor.

    wall_ns: the clock of the agent's timestamps, which each message carries so that masters can compare.
    known: more addresses of masters, from an earlier run. unauthorized: a master has refused the credentials.
    dial, doubted, has_streams: see Ways.
    """

    def __init__(
        self,
        masters: Sequence[str],
        handler: SessionHandler,
        *,
        known: Sequence[str] = (),
        unauthorized: Callable[[], None] = lambda: None,
        rng: random.Random | None = None,
        dial: Dial | None = None,
        doubted: Doubted | None = None,
        has_streams: Callable[[], bool] = bool,
        registration: Registration | None = None,
        wall_ns: Callable[[], int] = time.time_ns,
    ) -> None:
        self._handler = handler
        self._wall_ns = wall_ns
        self._unauthorized = unauthorized
        self._rng = rng or random.Random()
        self._masters = Masters(masters, self._rng)
        self._masters.welcomed(known)
        self._ways = Ways(self._masters, dial, doubted, has_streams, self._warn_unreached)
        # Set when there is something to send, or the stream has to end.
        self._wake = asyncio.Event()
        self.outbox = Outbox(self._wake)
        self.registration = registration or Registration()
        self._connected = False
        # Whether the current stream has named pods to follow.
        self._has_followed = False
        # For further calls to the leader, while it is connected.
        self.stub: AgentsAsyncStub | None = None
        # Of the current attempt: a master has accepted the connection; it has sent all orders.
        self._reached = self._stream_synced = False
        # Set once any master has sent all orders that it has for this node.
        self.synced = asyncio.Event()
        self._applied = self._applied_sent = 0
        # (sequence, task) of orders that are in force but not acknowledged, oldest first.
        self._settling: deque[tuple[int, asyncio.Task[None] | None]] = deque()
        # (master, cause) of warnings that were logged.
        self._warned: set[tuple[str, str]] = set()
        self._goodbye: wire.Goodbye | None = None
        self._said_goodbye = asyncio.Event()
        self._heartbeat_now = self._reconnect = self._replacing = self._has_tried_masters = False

    @property
    def connected(self) -> bool:
        """Whether a master has accepted this agent and the stream is open."""
        return self._connected

    @property
    def masters(self) -> list[str]:
        """The masters' addresses, beginning with the one that has answered last."""
        return self._masters.likeliest_first

    @property
    def has_other_masters(self) -> bool:
        """Whether another master can take over from the one that is connected."""
        return self._masters.are_several

    def reconnect(self) -> None:
        """Replaces the stream, because the machine has lost the address that it uses."""
        self._reconnect = True
        self._wake.set()

    def replace_stream(self) -> None:
        """Replaces a stream that works, after telling the master to wait for the next one."""
        self._replacing = True
        self._wake.set()

    def request_lease(self) -> None:
        """Requests a lease with a heartbeat now, and renews it from then on."""
        self.registration.lease_wanted = True
        self._beat_now()

    def _beat_now(self, has_tried_masters: bool = False) -> None:
        self._has_tried_masters |= has_tried_masters
        self._heartbeat_now = True
        self._wake.set()

    async def say_goodbye(self, *, restarting_s: int = 0, attended: bool = False) -> None:
        """Tells the master that this agent ends. Bound: 1 s.

        restarting_s: how long to wait for it to come back. attended: its spawner is about to call the master.
        """
        if not self._connected:
            return
        self._goodbye = wire.Goodbye(
            restarting=restarting_s > 0, restart_seconds=restarting_s, attended=attended
        )
        self._wake.set()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_GOODBYE_TIMEOUT_S):
                await self._said_goodbye.wait()

    async def run(self) -> None:
        """Opens one stream after another, until the goodbye."""
        better: Way | None = None
        async with contextlib.aclosing(self._ways):
            while not self._said_goodbye.is_set():
                better, wait_ms = await self._attempt(better)
                if better is None and not self._said_goodbye.is_set():
                    await asyncio.sleep(wait_ms / 1000)

    async def _attempt(self, way: Way | None) -> tuple[Way | None, int]:
        """Runs one stream. Returns the connection for the next, if there is one, or the ms to wait."""
        master = way.address if way else self._masters.take()
        self._stream_synced = self._reconnect = self._replacing = False
        try:
            way = way or await self._ways.connect(master)
            master = way.address
            wait_ms = await self._register(way)
            return self._ways.take_better(way), wait_ms
        except BROKEN as error:
            if isinstance(error, CallError) and error.code in (Code.UNAUTHENTICATED, Code.PERMISSION_DENIED):
                self._unauthorized()
            if way or isinstance(error, TimeoutError):
                self._warn_unreached(master, error)
            if way is None:
                return None, self._masters.unreached()
            if not self._connected:
                return None, self._masters.failed(master)
            wait_ms = self._masters.ended(master, synced=self._stream_synced)
            return self._ways.take_better(way), wait_ms
        finally:
            self._connected, self.stub = False, None
            if self._has_followed:
                self._has_followed = False
                self._handler.follow_loads(())
            if way is not None:
                await way.close()

    async def _register(self, way: Way) -> int:
        """Registers, and serves the stream to its end. Returns the milliseconds to wait before the next."""
        master, stub = way.address, way.stub
        open_session: Any = stub.Session
        call: Call = open_session(metadata=self._metadata())
        way.closing.callback(call.cancel)
        self.outbox.start_stream()
        await self._write(call, wire.AgentMessage(register=self._handler.register()))
        async with asyncio.timeout(_WELCOME_TIMEOUT_S):
            first = await self._read(call)
        if first.HasField("refused"):
            return self._refused(master, first.refused)
        welcome = first.welcome
        log.info("registered", master=welcome.master or master)
        self._connected, self.stub = True, stub
        self.registration.masters = tuple(welcome.masters)
        self.registration.welcomed(master, int(welcome.lease_ms), supports_attend=welcome.attends)
        self._masters.welcomed(welcome.masters)
        self._ways.settled()
        self._masters.accepted(master, welcome.relayed_to)
        if welcome.relayed_to:
            log.warning("this node does not reach the leader", leader=welcome.relayed_to, relay=master)
        self._heartbeat_now |= bool(self._masters.missed)
        self._applied = self._applied_sent = 0
        self._settling.clear()
        self._wake.set()
        interval_s = welcome.heartbeat_interval_ms / 1000 or _HEARTBEAT_DEFAULT_S
        return await self._serve(call, way, welcome.relayed_to, interval_s)

    def _metadata(self) -> tuple[tuple[str, str], ...] | None:
        relay = ((WANTS_RELAY, "true"),) if self._masters.wants_relay else ()
        return ((LOST_MASTER, self._masters.lost), *relay) if self._masters.lost else None

    def _warn_unreached(self, master: str, error: BaseException) -> None:
        self._warn_once("cannot connect to the master", master, _cause(error))

    def _warn_once(self, message: str, master: str, why: str) -> None:
        """Logs each master and cause once, until the agent is in sync with a master again."""
        if (master, why) not in self._warned:
            self._warned.add((master, why))
            log.warning(message, master=master, why=why)

    def _refused(self, master: str, refused: wire.Refused) -> int:
        """Returns the milliseconds to wait before registering again."""
        if refused.leader_address:
            log.info("redirected to the leading master", master=master, leader=refused.leader_address)
            return self._masters.redirected(refused.leader_address)
        self.registration.refused(taken=refused.taken, displaced=refused.displaced)
        self._warn_once("refused by the master", master, refused.reason)
        return self._masters.refused(int(refused.retry_after_ms))

    async def _write(self, call: Call, message: wire.AgentMessage) -> None:
        message.said_ns = self._wall_ns()
        await _without_breaking(call.write(message))

    @staticmethod
    async def _read(call: Call) -> wire.MasterMessage:
        message = await _without_breaking(call.read())
        if not isinstance(message, wire.MasterMessage):
            raise EOFError("the master closed the session")
        return message

    async def _serve(self, call: Call, way: Way, relayed_to: str, interval_s: float) -> int:
        loop, master, stub = asyncio.get_running_loop(), way.address, way.stub
        sending = loop.create_task(self._send(call, interval_s), name="session-up")
        receiving = loop.create_task(self._receive(call, stub, master), name="session-down")
        tasks = (
            sending,
            receiving,
            loop.create_task(self._ways.leave_if_silent(way), name="session-doubt"),
            loop.create_task(
                self._ways.retry_masters(master, relayed_to, self._beat_now), name="session-retry"
            ),
        )
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            if sending in done and sending.exception() is None:
                # Cancelling the call could overtake the goodbye: the master ends the stream when it has it.
                await asyncio.wait((receiving,), timeout=_GOODBYE_TIMEOUT_S)
                if self._goodbye is None:
                    return self._masters.redirected(master)
                self._said_goodbye.set()
                return 0
            for task in done:
                if (error := task.exception()) is not None:
                    raise error
            return receiving.result() if receiving in done else 0
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _receive(self, call: Call, stub: "AgentsAsyncStub", master: str) -> int:
        """Handles messages until the master refuses the agent. Returns the milliseconds to wait then."""
        while True:
            message = await self._read(call)
            match message.WhichOneof("message"):
                case "orders":
                    await self._handle_orders(message.orders)
                case "welcome":
                    self._masters.welcomed(message.welcome.masters)
                    self.registration.masters = tuple(message.welcome.masters)
                    self.registration.notify()
                    if message.welcome.try_masters:
                        self._ways.try_all()
                case "heard":
                    self.registration.acknowledged(int(message.heard.asked_ns))
                case "drained":
                    self._handler.drained(message.drained.uid)
                case "reboot":
                    self._handler.reboot(message.reboot)
                case "follow_loads":
                    self._has_followed = True
                    self._handler.follow_loads(message.follow_loads.uids)
                case "load_query":
                    self._handler.ask_loads(message.load_query)
                case "idle_query":
                    self._handler.ask_idle(message.idle_query)
                case "open_log" | "open_stream" | "close_stream" | "measure":
                    self._handler.open_stream(message, stub)
                case "refused":
                    return self._refused(master, message.refused)
                case other:
                    log.debug("unknown message from the master", which=other)

    async def _handle_orders(self, orders: wire.Orders) -> None:
        settling = await self._handler.orders(orders)
        self._settling.append((orders.sequence, settling))
        if settling is not None:
            settling.add_done_callback(self._acknowledge)
        if orders.synced:
            self.synced.set()
            # Here and not at the welcome: streams that end between the two have to back off.
            self._stream_synced = True
            self._warned.clear()
            self._masters.synced()
        self._acknowledge()

    def _acknowledge(self, _: object = None) -> None:
        """Sends the sequence of the newest orders that are settled together with all before them."""
        while self._settling and (self._settling[0][1] is None or self._settling[0][1].done()):
            self._applied = self._settling.popleft()[0]
        self._wake.set()

    async def _send(self, call: Call, interval_s: float) -> None:
        """Sends heartbeats and whatever is queued, until the goodbye is sent."""
        loop = asyncio.get_running_loop()
        next_heartbeat = loop.time()
        if not self.registration.lease_wanted:
            # Spreads the heartbeats of many agents that register together.
            next_heartbeat += interval_s * (0.5 + self._rng.random() / 2)
        while True:
            try:
                async with asyncio.timeout_at(next_heartbeat):
                    await self._wake.wait()
            except TimeoutError:
                next_heartbeat = loop.time() + self.registration.heartbeat_interval_s(interval_s)
                await self._write(call, wire.AgentMessage(heartbeat=self._heartbeat()))
                continue
            self._wake.clear()
            if self._reconnect:
                self._reconnect = False
                raise ConnectionResetError("this machine's address has changed")
            if self._heartbeat_now:
                self._heartbeat_now, next_heartbeat = False, loop.time()
            if self._applied > self._applied_sent:
                self._applied_sent = self._applied
                await self._write(call, wire.AgentMessage(applied=wire.Applied(sequence=self._applied)))
            await self.outbox.gather(closing=self._goodbye is not None)
            await self.outbox.send(partial(self._write, call))
            if self._goodbye is not None or self._replacing:
                await self._write(call, wire.AgentMessage(goodbye=self._goodbye or _BACK_AT_ONCE))
                await call.done_writing()
                return

    def _heartbeat(self) -> wire.Heartbeat:
        heartbeat = self._handler.heartbeat()
        heartbeat.unreached_masters[:] = sorted(self._masters.missed)
        heartbeat.tried_masters, self._has_tried_masters = self._has_tried_masters, False
        if self.registration.lease_wanted:
            heartbeat.asked_ns = self.registration.now()
        return heartbeat


async def _without_breaking(step: Awaitable[T]) -> T:
    """Awaits a read or a write. Cancelling this leaves the call open: it may have to outlast its session."""
    task = asyncio.ensure_future(step)
    # It ends with the call, and maybe nobody wants its error then.
    task.add_done_callback(lambda done: done.cancelled() or done.exception())
    return await asyncio.shield(task)


def _cause(error: BaseException) -> str:
    if isinstance(error, CallError):
        return error.cause
    if isinstance(error, TimeoutError):
        return "it does not answer"
    return str(error) or type(error).__name__

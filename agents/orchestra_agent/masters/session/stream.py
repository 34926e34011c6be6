"""Serves one stream of the agent's session with the leading master: one gRPC call of `Agents.Session`.

`master_session.py` creates a `SessionStream` for each attempt. The agent first sends Register, and after the
master's Welcome it sends reports, Events and heartbeats. The master sends batches of changed objects
(`Orders` messages), which the agent applies in order and acknowledges. The messages are defined in
`agent_v1.proto`.

A receipt is the leader's confirmation that it has stored all reported pod statuses. It lets the next Register
omit them (see `outbox.py`).
"""

import asyncio
import random
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import field
from typing import Final, TypeVar

from orchestra.aio.rpc.contract import Call
from orchestra.base.log import get_logger
from orchestra.base.records import dataclass
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.masters.session.connections import Way, Ways
from orchestra_agent.masters.session.handler import SessionHandler
from orchestra_agent.masters.session.master_choice import Masters
from orchestra_agent.masters.session.outbox import Outbox
from orchestra_agent.masters.session.registration import Registration

log = get_logger("agent.session")

T = TypeVar("T")

GOODBYE_TIMEOUT_S: Final = 1.0
_HEARTBEAT_DEFAULT_S: Final = 10.0
# The Goodbye with which the agent ends a stream that it replaces at once.
_BACK_AT_ONCE: Final = wire.Goodbye(restarting=True, restart_seconds=15)
# In a large cluster, an early heartbeat requests a receipt once no pod has been reported for this fraction of
# the heartbeat interval.
_QUIET_SHARE: Final = 1 / 3


@dataclass(slots=True)
class Wishes:
    """The requests that other parts of the agent make of the stream's sending task."""

    # Wakes the sending task. It is set with each request, and by the outbox for each report.
    wake: asyncio.Event = field(default_factory=asyncio.Event)
    # Send this message and end the session, because the agent is exiting.
    goodbye: wire.Goodbye | None = None
    # Send a heartbeat now.
    heartbeat: bool = False
    # The next heartbeat answers the leader's request to test the connections to all masters.
    has_tried_masters: bool = False
    # Drop the connection without a Goodbye, because the machine has lost its IP address.
    reconnect: bool = False
    # End the stream with a Goodbye, and register again on a new connection.
    replace: bool = False

    def beat_now(self, has_tried_masters: bool = False) -> None:
        """Requests an immediate heartbeat."""
        self.has_tried_masters |= has_tried_masters
        self.heartbeat = True
        self.wake.set()


@dataclass(frozen=True, slots=True)
class Link:
    """The objects that all successive streams of one agent share."""

    handler: SessionHandler
    masters: Masters
    ways: Ways
    outbox: Outbox
    registration: Registration
    wishes: Wishes
    rng: random.Random
    wall_ns: Callable[[], int]
    # Called when a master has sent its complete initial snapshot of objects.
    on_synced: Callable[[], None]


class Stream:
    """One Session call on a connection. Call `register`, and if the answer is a Welcome, call `serve`."""

    def __init__(self, link: Link, way: Way, call: Call) -> None:
        self._link = link
        self._way = way
        self._call = call
        # Whether the master has sent its complete initial snapshot of objects.
        self.is_synced = False
        # Whether the master has asked for the usage of pods that autoscalers watch.
        self.has_followed = False
        # Whether this agent has ended the stream with a Goodbye.
        self.has_said_goodbye = False
        self._interval_s = _HEARTBEAT_DEFAULT_S
        # The sequence number of the newest batch that may be acknowledged, and of the newest that has been.
        self._applied = self._applied_sent = 0
        # The batches that are applied but not yet acknowledged, oldest first. Each has its sequence number,
        # and the task, if any, that ends when the node's network has caught up with it.
        self._settling: deque[tuple[int, asyncio.Task[None] | None]] = deque()
        # The tasks that are blocked in a read or a write. Cancelling such a task would cancel the call, which
        # may have to stay open after `serve` until the leader has accepted the next session.
        self._in_call: set[asyncio.Task[object] | None] = set()
        self._is_left = False

    async def register(self, timeout_s: float) -> wire.MasterMessage:
        """Sends the Register message, and returns the answer. Raises: CallError, OSError, EOFError."""
        link = self._link
        link.outbox.start_stream()
        message = wire.AgentMessage(register=link.handler.register())
        register = message.register
        register.follows_pace = True
        register.may_choose_master = link.masters.may_choose
        left_out = link.outbox.show_receipt(register)
        await self._write(message)
        async with asyncio.timeout(timeout_s):
            first = await self._read()
        if first.HasField("welcome"):
            self._follow_pace(first.welcome)
            if not first.welcome.takes_receipt:
                link.outbox.report_after_all(left_out)
        return first

    def _follow_pace(self, welcome: wire.Welcome) -> None:
        """Applies the heartbeat interval and the keep-alive, which depend on the cluster's size."""
        self._interval_s = welcome.heartbeat_interval_ms / 1000 or _HEARTBEAT_DEFAULT_S
        self._link.masters.follow_pace(welcome.pace)
        self._way.keep_alive(self._link.masters.keepalive)

    async def serve(self, relayed_to: str) -> wire.Refused | None:
        """Exchanges messages until the stream ends.

        Returns the master's refusal, or None after a Goodbye or when a better connection has been found.
        relayed_to: the leader's address if another master relays the session, otherwise "".
        Raises: CallError, OSError, EOFError.
        """
        loop = asyncio.get_running_loop()
        link = self._link
        way = self._way
        link.wishes.wake.set()
        sending = loop.create_task(self._send(), name="session-up")
        receiving = loop.create_task(self._receive(), name="session-down")
        retrying = link.ways.retry_masters(way.address, relayed_to, link.wishes.beat_now)
        tasks: tuple[asyncio.Task[object], ...] = (
            sending,
            receiving,
            loop.create_task(link.ways.leave_if_silent(way), name="session-silence"),
            loop.create_task(retrying, name="session-retry"),
        )
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            if sending in done and sending.exception() is None:
                # The Goodbye is written. Cancelling the call now could discard it, so wait for the master to
                # end the stream.
                await asyncio.wait((receiving,), timeout=GOODBYE_TIMEOUT_S)
                self.has_said_goodbye = True
                return None
            for task in tasks:
                error = task.exception() if task in done else None
                if error is not None:
                    raise error
            return receiving.result() if receiving in done else None
        finally:
            self._is_left = True
            for task in tasks:
                # A task in a read or a write ends later, with the call. Retrieve its error so that asyncio
                # does not log it.
                task.add_done_callback(lambda ended: ended.cancelled() or ended.exception())
            cancelled = [task for task in tasks if task not in self._in_call and task.cancel()]
            if cancelled:
                await asyncio.wait(cancelled)

    async def _with_call(self, step: Awaitable[T]) -> T:
        """Awaits a read or a write on the call. Cancels the current task if `serve` has returned."""
        task = asyncio.current_task()
        self._in_call.add(task)
        try:
            result = await step
        finally:
            self._in_call.discard(task)
        if self._is_left:
            raise asyncio.CancelledError
        return result

    async def _write(self, message: wire.AgentMessage) -> None:
        message.said_ns = self._link.wall_ns()
        await self._with_call(self._call.write(message))

    async def _read(self) -> wire.MasterMessage:
        message = await self._with_call(self._call.read())
        if not isinstance(message, wire.MasterMessage):
            raise EOFError("the master closed the session")
        return message

    async def _receive(self) -> wire.Refused:
        """Handles messages until the master refuses the agent."""
        link = self._link
        handler = self._link.handler
        while True:
            message = await self._read()
            match message.WhichOneof("message"):
                case "orders":
                    await self._handle_orders(message.orders)
                case "welcome":
                    self._welcomed_again(message.welcome)
                case "heard":
                    link.registration.acknowledged(message.heard.asked_ns, message.heard.extension_ms)
                case "receipt":
                    link.outbox.take_receipt(message.receipt)
                case "drained":
                    handler.drained(message.drained.uid)
                case "reboot":
                    handler.reboot(message.reboot)
                case "follow_loads":
                    self.has_followed = True
                    handler.follow_loads(message.follow_loads.uids)
                case "load_query":
                    handler.ask_loads(message.load_query)
                case "idle_query":
                    handler.ask_idle(message.idle_query)
                case "open_log" | "open_stream" | "close_stream" | "measure":
                    handler.open_stream(message, self._way.stub)
                case "refused":
                    return message.refused
                case other:
                    log.debug("unknown message from the master", which=other)
            # Free the memory now: an initial snapshot is large, and the next message may be minutes away.
            del message

    def _welcomed_again(self, welcome: wire.Welcome) -> None:
        """Handles a later Welcome, with which the master updates the list of masters and the intervals."""
        link = self._link
        if welcome.heartbeat_interval_ms:
            self._follow_pace(welcome)
        link.masters.welcomed(welcome.masters)
        link.registration.masters = tuple(welcome.masters)
        link.registration.notify()
        if welcome.try_masters:
            link.ways.try_all()

    async def _handle_orders(self, orders: wire.Orders) -> None:
        settling = await self._link.handler.orders(orders)
        self._settling.append((orders.sequence, settling))
        if settling is not None:
            settling.add_done_callback(self._acknowledge)
        if orders.synced:
            # The back-off is reset here and not at the Welcome, so that a stream that keeps failing during
            # the snapshot backs off.
            self.is_synced = True
            self._link.on_synced()
        self._acknowledge()

    def _acknowledge(self, _: object = None) -> None:
        """Has the sending task acknowledge the newest batch that is in effect along with all earlier ones."""
        while self._settling:
            sequence, task = self._settling[0]
            if task is not None and not task.done():
                break
            self._settling.popleft()
            self._applied = sequence
        self._link.wishes.wake.set()

    async def _send(self) -> None:
        """Sends heartbeats, acknowledgements and the outbox's reports, until a Goodbye has been sent."""
        loop = asyncio.get_running_loop()
        link = self._link
        wishes = self._link.wishes
        next_heartbeat = loop.time()
        # When to send an early heartbeat that requests a receipt, or None if none is due.
        quiet_at = None
        reports = link.outbox.reports
        if not link.registration.lease_wanted:
            # Spreads the heartbeats of many agents that register together.
            next_heartbeat += self._interval_s * (0.5 + link.rng.random() / 2)
        while True:
            try:
                async with asyncio.timeout_at(min(next_heartbeat, quiet_at or next_heartbeat)):
                    await wishes.wake.wait()
            except TimeoutError:
                next_heartbeat = loop.time() + link.registration.heartbeat_interval_s(self._interval_s)
                quiet_at = None
                await self._write(wire.AgentMessage(heartbeat=self._heartbeat()))
                if link.outbox.has_events:
                    wishes.wake.set()
                continue
            wishes.wake.clear()
            if wishes.reconnect:
                raise ConnectionResetError("this machine's address has changed")
            if wishes.heartbeat:
                wishes.heartbeat = False
                next_heartbeat = loop.time()
            if self._applied > self._applied_sent:
                self._applied_sent = self._applied
                await self._write(wire.AgentMessage(applied=wire.Applied(sequence=self._applied)))
            await link.outbox.gather(closing=wishes.goodbye is not None)
            await link.outbox.send(self._write)
            if link.masters.is_large and link.outbox.reports != reports:
                reports = link.outbox.reports
                quiet_at = loop.time() + self._interval_s * _QUIET_SHARE
            if wishes.goodbye is not None or wishes.replace:
                await self._write(wire.AgentMessage(goodbye=wishes.goodbye or _BACK_AT_ONCE))
                await self._with_call(self._call.done_writing())
                return

    def _heartbeat(self) -> wire.Heartbeat:
        link = self._link
        wishes = self._link.wishes
        heartbeat = link.handler.heartbeat()
        heartbeat.unreached_masters[:] = sorted(link.masters.missed)
        heartbeat.tried_masters = wishes.has_tried_masters
        wishes.has_tried_masters = False
        if link.registration.lease_wanted:
            heartbeat.asked_ns = link.registration.now()
        if link.masters.is_large and self.is_synced:
            heartbeat.receipt_id = link.outbox.receipt_id()
        return heartbeat

"""Serves one stream of the agent's session with the leader: one gRPC call of `Agents.Session`.

The agent first sends Register, and after the master's Welcome it sends reports, Events and heartbeats. The
master sends batches of updates, which the agent applies in order and acknowledges.

The *pace* is the set of heartbeat and ping intervals. They are longer in a *large* cluster: one with more
nodes than the leader's setting `large_nodes`.
"""

import asyncio
import random
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final, TypeVar

from orchestra.aio.batches import aligned_delay
from orchestra.aio.rpc.contract import Call
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.masters.session.connections import MasterConnection, MasterDialer
from orchestra_agent.masters.session.handler import SessionHandler
from orchestra_agent.masters.session.master_choice import MasterChooser
from orchestra_agent.masters.session.outbox import AgentOutbox
from orchestra_agent.masters.session.registration import Registration

log = get_logger("agent.session")

T = TypeVar("T")

GOODBYE_TIMEOUT_S: Final = 1.0
_HEARTBEAT_DEFAULT_S: Final = 10.0
# Ends a stream when the agent is about to open a new one. It announces a restart although the process keeps
# running, so that the leader waits 15 seconds before it considers the node down.
_RECONNECTING_GOODBYE: Final = wire.Goodbye(restarting=True, restart_seconds=15)
# In a large cluster, an early heartbeat requests a receipt once no pod has been reported for this fraction of
# the heartbeat interval.
_RECEIPT_DELAY_FRACTION: Final = 1 / 3


@dataclass(slots=True)
class StreamRequests:
    """The requests that other parts of the agent make of the stream's sending task."""

    # Wakes the sending task. It is set with each request, and by the outbox for each report.
    wake: asyncio.Event = field(default_factory=asyncio.Event)
    # Send this message and end the session, because the agent is exiting.
    goodbye: wire.Goodbye | None = None
    # Send a heartbeat now.
    send_heartbeat: bool = False
    # The leader has asked (`Welcome.try_masters`) which masters this node can reach, and the agent has now
    # tried them all. The next heartbeat is marked as the answer.
    has_tried_masters: bool = False
    # Drop the connection without a Goodbye, because the machine has lost its IP address.
    reconnect: bool = False
    # End the stream with a Goodbye, and register again on a new connection, for example with new node labels.
    replace: bool = False
    # The nodes of this node's site that do not answer its network probes. Each heartbeat lists them.
    silent_neighbors: tuple[str, ...] = ()

    def request_heartbeat(self, has_tried_masters: bool = False) -> None:
        self.has_tried_masters |= has_tried_masters
        self.send_heartbeat = True
        self.wake.set()


@dataclass(frozen=True, slots=True)
class SessionContext:
    """The objects that all successive streams of one agent share."""

    handler: SessionHandler
    masters: MasterChooser
    dialer: MasterDialer
    outbox: AgentOutbox
    registration: Registration
    requests: StreamRequests
    rng: random.Random
    wall_ns: Callable[[], int]
    # Called when a master has sent its complete initial snapshot of objects.
    on_synced: Callable[[], None]


class SessionStream:
    """One Session call on a connection. Call `register`, and if the answer is a Welcome, call `serve`."""

    def __init__(self, context: SessionContext, connection: MasterConnection, call: Call) -> None:
        self._context = context
        self._connection = connection
        self._call = call
        # Whether the master has sent its complete initial snapshot of objects.
        self.is_synced = False
        # Whether the master has asked for the CPU and memory usage of pods that are autoscaled.
        self.was_asked_for_loads = False
        # Whether this agent has ended the stream with a Goodbye.
        self.has_said_goodbye = False
        self._interval_s = _HEARTBEAT_DEFAULT_S
        # When the leader sent the last Heard of this stream, by its own clock. Heartbeats repeat it.
        self._heard_ns = 0
        # The sequence number of the newest batch that may be acknowledged, and of the newest that has been.
        self._sequence_to_ack = self._sequence_acked = 0
        # The sequence number of the snapshot's last batch, once that has arrived.
        self._snapshot_sequence = 0
        # The batches that are applied but not yet acknowledged, oldest first. Each has its sequence number,
        # and the task, if any, that ends when the node's Service routing and ingress proxy have applied it.
        self._unacknowledged: deque[tuple[int, asyncio.Task[None] | None]] = deque()
        # The tasks that are blocked in a read or a write. `serve` does not cancel them, as that would end the
        # call. While the agent switches masters, the old call must stay open until the new one is accepted,
        # or the leader would consider the node down.
        self._tasks_in_call: set[asyncio.Task[object] | None] = set()
        self._has_returned = False

    @property
    def is_established(self) -> bool:
        """Whether the snapshot is acknowledged. Only then does the leader count the node as connected."""
        return self.is_synced and self._sequence_acked >= self._snapshot_sequence

    async def register(self, timeout_s: float) -> wire.MasterMessage:
        """Sends the Register message, and returns the answer. Raises: CallError, OSError, EOFError."""
        context = self._context
        context.outbox.start_stream()
        message = wire.AgentMessage(register=context.handler.register())
        register = message.register
        # This tells the master that the agent's version understands the pace.
        register.follows_pace = True
        register.may_choose_master = context.masters.may_choose_master
        left_out = context.outbox.use_receipt(register)
        await self._write(message)
        async with asyncio.timeout(timeout_s):
            first = await self._read()
        if first.HasField("welcome"):
            self._apply_pace(first.welcome)
            is_receipt_accepted = first.welcome.takes_receipt
            if not is_receipt_accepted:
                context.outbox.requeue_omitted_reports(left_out)
        return first

    def _apply_pace(self, welcome: wire.Welcome) -> None:
        """Applies the heartbeat interval and the keep-alive, which depend on the cluster's size."""
        self._interval_s = welcome.heartbeat_interval_ms / 1000 or _HEARTBEAT_DEFAULT_S
        self._context.masters.apply_pace(welcome.pace)
        self._context.masters.site_ping_timeout_ms = welcome.site_ping_timeout_ms
        self._context.registration.is_witness = welcome.is_witness
        if welcome.site_ping_timeout_ms and not self._context.registration.lease_wanted:
            # Even a node without at-most-one pods needs the answers, as a witness of its neighbors' leases.
            self._context.registration.lease_wanted = True
            self._context.requests.request_heartbeat()
        self._connection.set_keepalive(self._context.masters.keepalive)

    async def serve(self, relayed_to: str) -> wire.Refused | None:
        """Exchanges messages until the stream ends.

        Returns the master's refusal, or None after a Goodbye. It also returns None when the agent should
        switch masters: this one has stopped responding and another one answers, or this one only relays the
        session and the leader has become reachable directly.

        relayed_to: the leader's address if another master relays the session, otherwise "".
        Raises: CallError, OSError, EOFError.
        """
        loop = asyncio.get_running_loop()
        context = self._context
        connection = self._connection
        context.requests.wake.set()
        sending = loop.create_task(self._send(), name="session-up")
        receiving = loop.create_task(self._receive(), name="session-down")
        retrying = context.dialer.retry_masters(
            connection.address, relayed_to, context.requests.request_heartbeat
        )
        tasks: tuple[asyncio.Task[object], ...] = (
            sending,
            receiving,
            loop.create_task(context.dialer.find_replacement_if_silent(connection), name="session-silence"),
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
            self._has_returned = True
            for task in tasks:
                # The tasks in `_tasks_in_call` end only when the call does. Retrieve each task's error, so
                # that asyncio does not log it.
                task.add_done_callback(lambda ended: ended.cancelled() or ended.exception())
            cancelled = [task for task in tasks if task not in self._tasks_in_call and task.cancel()]
            if cancelled:
                await asyncio.wait(cancelled)

    async def _with_call(self, step: Awaitable[T]) -> T:
        """Awaits a read or a write on the call. Cancels the current task if `serve` has returned."""
        task = asyncio.current_task()
        self._tasks_in_call.add(task)
        try:
            result = await step
        finally:
            self._tasks_in_call.discard(task)
        if self._has_returned:
            raise asyncio.CancelledError
        return result

    async def _write(self, message: wire.AgentMessage) -> None:
        # With this, the master translates the message's times to its own clock.
        message.said_ns = self._context.wall_ns()
        await self._with_call(self._call.write(message))

    async def _read(self) -> wire.MasterMessage:
        message = await self._with_call(self._call.read())
        if not isinstance(message, wire.MasterMessage):
            raise EOFError("the master closed the session")
        return message

    async def _receive(self) -> wire.Refused:
        """Handles messages until the master refuses the agent."""
        context = self._context
        handler = self._context.handler
        while True:
            message = await self._read()
            match message.WhichOneof("message"):
                case "orders":
                    await self._handle_updates(message.orders)
                case "welcome":
                    self._handle_later_welcome(message.welcome)
                case "heard":
                    self._handle_heard(message.heard)
                case "receipt":
                    context.outbox.take_receipt(message.receipt)
                case "drained":
                    handler.handle_drained(message.drained.uid)
                case "reboot":
                    handler.reboot(message.reboot)
                case "follow_loads":
                    self.was_asked_for_loads = True
                    await handler.follow_loads(message.follow_loads.uids)
                case "load_query":
                    await handler.handle_load_query(message.load_query)
                case "idle_query":
                    handler.handle_idle_query(message.idle_query)
                case "open_log" | "open_stream" | "close_stream" | "measure":
                    handler.open_stream(message, self._connection.stub)
                case "refused":
                    return message.refused
                case other:
                    log.debug("unknown message from the master", which=other)
            # Free the memory now: an initial snapshot is large, and the next message may be minutes away.
            del message

    def _handle_heard(self, heard: wire.Heard) -> None:
        site_lease = heard.site_lease if heard.HasField("site_lease") else None
        if heard.HasField("long_lease"):
            self._context.registration.long_lease = heard.long_lease
        # In a large cluster, a change of leader takes longer, so the leader lengthens the lease by
        # `extension_ms`.
        self._context.registration.renew_lease(heard.asked_ns, heard.extension_ms, site_lease)
        # The leader must not change the terms of the site lease while a renewal on the old terms lasts.
        if not self._context.registration.is_outlasted(heard.asked_ns, heard.extension_ms):
            self._heard_ns = heard.sent_ns

    def _handle_later_welcome(self, welcome: wire.Welcome) -> None:
        """Handles a later Welcome, with which the master updates the list of masters and the intervals."""
        context = self._context
        if welcome.heartbeat_interval_ms:
            self._apply_pace(welcome)
        context.masters.on_welcome(addresses=welcome.masters)
        context.registration.masters = tuple(welcome.masters)
        context.registration.notify()
        if welcome.try_masters:
            context.dialer.probe_all_masters()

    async def _handle_updates(self, orders: wire.Orders) -> None:
        routing_update = await self._context.handler.apply_updates(orders)
        self._unacknowledged.append((orders.sequence, routing_update))
        if routing_update is not None:
            routing_update.add_done_callback(self._acknowledge)
        if orders.synced:
            # `on_synced` resets the back-off for reconnecting. That happens here and not at the Welcome, so
            # that a stream that keeps failing during the snapshot backs off.
            self.is_synced = True
            self._snapshot_sequence = orders.sequence
            self._context.on_synced()
        self._acknowledge()

    def _acknowledge(self, _: object = None) -> None:
        """Advances `_sequence_to_ack` to just before the first unfinished batch, and wakes `_send`."""
        while self._unacknowledged:
            sequence, task = self._unacknowledged[0]
            if task is not None and not task.done():
                break
            self._unacknowledged.popleft()
            self._sequence_to_ack = sequence
        self._context.requests.wake.set()

    async def _send(self) -> None:
        """Sends heartbeats, acknowledgements and the outbox's reports, until a Goodbye has been sent."""
        loop = asyncio.get_running_loop()
        context = self._context
        requests = self._context.requests
        next_heartbeat = loop.time()
        # When to send an early heartbeat that requests a receipt, or None if none is due.
        receipt_heartbeat_at = None
        reports = context.outbox.pod_report_count
        if not context.registration.wants_answers:
            # Spreads the heartbeats of many agents that register together.
            next_heartbeat += self._interval_s * (0.5 + context.rng.random() / 2)
        while True:
            heartbeat_at = min(next_heartbeat, receipt_heartbeat_at or next_heartbeat)
            try:
                async with asyncio.timeout_at(heartbeat_at):
                    await requests.wake.wait()
                # The timeout never fires while `wake` is set, which it always is while reports keep coming.
                is_heartbeat_due = loop.time() >= heartbeat_at
            except TimeoutError:
                is_heartbeat_due = True
            if is_heartbeat_due:
                interval_s = context.registration.heartbeat_interval_s(default_s=self._interval_s)
                if context.masters.keepalive.slow_ping_interval_ms:
                    # Thousands of agents then wake the leader together, and not one by one.
                    interval_s = aligned_delay(interval_s, context.wall_ns() / NS_PER_SECOND)
                next_heartbeat = loop.time() + interval_s
                receipt_heartbeat_at = None
                await self._write(wire.AgentMessage(heartbeat=self._heartbeat()))
                if not (requests.wake.is_set() or context.outbox.has_events):
                    continue
            requests.wake.clear()
            if requests.reconnect:
                raise ConnectionResetError("this machine's address has changed")
            if requests.send_heartbeat:
                requests.send_heartbeat = False
                next_heartbeat = loop.time()
            if self._sequence_to_ack > self._sequence_acked:
                self._sequence_acked = self._sequence_to_ack
                await self._write(wire.AgentMessage(applied=wire.Applied(sequence=self._sequence_to_ack)))
            # A short pause lets further reports share one message.
            is_agent_exiting = requests.goodbye is not None
            await context.outbox.wait_for_more(closing=is_agent_exiting)
            await context.outbox.send(self._write)
            if context.masters.is_large_cluster and context.outbox.pod_report_count != reports:
                reports = context.outbox.pod_report_count
                receipt_heartbeat_at = loop.time() + self._interval_s * _RECEIPT_DELAY_FRACTION
            if requests.goodbye is not None or requests.replace:
                # The last reports may have arrived during the writes above.
                await context.outbox.send(self._write)
                await self._write(wire.AgentMessage(goodbye=requests.goodbye or _RECONNECTING_GOODBYE))
                await self._with_call(self._call.done_writing())
                return

    def _heartbeat(self) -> wire.Heartbeat:
        context = self._context
        requests = self._context.requests
        heartbeat = context.handler.heartbeat()
        heartbeat.unreached_masters[:] = sorted(context.masters.unreachable)
        heartbeat.tried_masters = requests.has_tried_masters
        requests.has_tried_masters = False
        heartbeat.heard_ns = self._heard_ns
        heartbeat.silent_neighbors[:] = requests.silent_neighbors
        registration = context.registration
        if registration.wants_answers:
            heartbeat.asked_ns = registration.now()
            heartbeat.ms_since_witnessing = (heartbeat.asked_ns - registration.witnessed_ns) // NS_PER_MS
            registration.unanswered_since_ns = registration.unanswered_since_ns or heartbeat.asked_ns
        if registration.long_lease_report is not None:
            heartbeat.long_lease.CopyFrom(registration.long_lease_report)
        if context.masters.is_large_cluster and self.is_synced:
            heartbeat.receipt_id = context.outbox.receipt_id()
        return heartbeat

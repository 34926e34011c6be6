"""One agent's session: its identity, its last reports, and the parts that serve it."""

import asyncio
import contextlib
import contextvars
from collections.abc import Callable

from orchestra.aio.rpc.contract import RequestOrigin
from orchestra.aio.supervisor import Supervisor
from orchestra.control.agents.delivery.outbox import Outbox
from orchestra.control.agents.delivery.pod_token import FirstToken, no_token
from orchestra.control.agents.heartbeat_intervals import SMALL
from orchestra.control.agents.nodes.registration import home_of
from orchestra.control.agents.nodes.registration_queue import Seat
from orchestra.control.agents.reports.node_clock import NodeClock
from orchestra.control.agents.reports.node_status import NodeStatusWriter
from orchestra.control.agents.reports.pods import PodReportWriter
from orchestra.control.agents.reports.volumes import VolumeReportWriter
from orchestra.pb import agent_v1_pb2 as agent


class AgentSession:
    """An agent that has registered, for as long as its Session call is open.

    Its tasks run inside `async with`. A writer runs only once the agent has reported something, because most
    sessions of a large cluster are idle.
    """

    def __init__(
        self,
        register: agent.Register,
        clock: NodeClock,
        seat: Seat,
        tasks: Supervisor,
        outbox: Outbox,
        pod_reports: PodReportWriter,
        new_node_status: Callable[[], NodeStatusWriter],
        new_volume_reports: Callable[[], VolumeReportWriter],
    ) -> None:
        self.node = register.name
        self.instance = register.instance
        self.home = home_of(register)
        # Whether the agent's spawner calls the master when the agent dies (see Vouching).
        self.attended = register.attended
        self.has_images = register.HasField("images")
        self.follows_loads = register.follows_loads
        self.serves_node_logs = register.serves_node_logs
        self.follows_resources = register.HasField("disk_free_bytes")
        self.first_token: FirstToken = no_token
        self.follows_pace = register.follows_pace
        self.clock = clock
        self.seat = seat
        self.tasks = tasks
        self.outbox = outbox
        self.pod_reports = pod_reports
        self._new_node_status = new_node_status
        self._new_volume_reports = new_volume_reports
        self._node_status: NodeStatusWriter | None = None
        self._volume_reports: VolumeReportWriter | None = None
        # The name of the task that writes pod reports while one runs, and how many there have been.
        self._statuses = ""
        self._starts = 0
        self._context = contextvars.copy_context()
        # The master that relays this session, "" if the agent has dialled this one.
        self.relay = ""
        # The agent's own connection to this master, if it has one.
        self.origin: RequestOrigin | None = None
        # Whether the stream has ended in an orderly way, and whether the same agent has opened another one.
        self.is_closed_by_peer = self.is_replaced = False
        # The last one; it carries the node's usage.
        self.heartbeat: agent.Heartbeat | None = None
        # Whether the agent has applied the initial snapshot.
        self.synced = False
        # The masters' addresses, as the agent has them.
        self.masters: tuple[str, ...] = ()
        self.pace = SMALL
        # The id and the digest of the last Receipt.
        self.receipt = 0, b""
        # Why the node has no pod ranges, as the agent has it.
        self.why_no_cidrs = ""
        # From the agent's Goodbye: when its successor is due, and whether its spawner calls meanwhile.
        self.restarting_seconds: int | None = None
        self.spawner_calls = False
        # Other instances that have asked for this node's name, and when each did first (monotonic).
        self.rivals: dict[str, int] = {}
        # Set when the agent has answered the last request to dial every master.
        self.has_tried_masters: asyncio.Event | None = None
        self._is_over = False
        self._ended: asyncio.Event | None = None

    @property
    def is_agent_expected(self) -> bool:
        """Whether this session ends although its agent does not: that is back, or only its relay broke."""
        if self.restarting_seconds is not None:
            return False
        return self.is_replaced or (bool(self.relay) and not self.is_closed_by_peer)

    async def __aenter__(self) -> None:
        self.pod_reports.on_work = self._write_statuses

    async def __aexit__(self, *_: object) -> None:
        self.pod_reports.on_work = None
        try:
            await self.tasks.stop()
        finally:
            # They refer to this session. A master frees old objects only if they are in no cycle.
            for task in self.tasks.status():
                self.tasks.forget(task.name)

    def _write_statuses(self) -> None:
        if not self._statuses:
            self._starts += 1
            self._statuses = f"statuses-{self._starts}"
            # The caller may be an informer, and the writes are made in the name of the agent.
            self._context.run(self.tasks.start, self._statuses, self.pod_reports.run)

    def rest(self) -> None:
        """Ends the tasks that write pod reports if they are idle. The next report starts them again."""
        if self._statuses and self.pod_reports.is_idle:
            self.tasks.cancel(self._statuses)
            self._statuses = ""

    def take_node_report(self, report: agent.NodeReport) -> None:
        """Has a report written. The first one starts the writer."""
        if self._node_status is None:
            self._node_status = self._new_node_status()
            self.tasks.start("conditions", self._node_status.run)
        self._node_status.take(report)

    def take_volume_report(self, report: agent.VolumeReport) -> None:
        """Has a report written. The first one starts the writer."""
        if self._volume_reports is None:
            self._volume_reports = self._new_volume_reports()
            self.tasks.start("volumes", self._volume_reports.run)
        self._volume_reports.take(report)

    def end(self) -> None:
        """The session has ended."""
        self._is_over = True
        if self._ended is not None:
            self._ended.set()

    async def has_ended(self, within_seconds: float) -> bool:
        """Whether the session ends within a time."""
        if not self._is_over:
            self._ended = self._ended or asyncio.Event()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(within_seconds):
                    await self._ended.wait()
        return self._is_over

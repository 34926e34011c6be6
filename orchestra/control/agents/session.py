"""One agent's session: its identity, its last reports, and the parts that serve it."""

import asyncio
from collections.abc import Awaitable, Callable

from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.control.agents.node_clock import NodeClock
from orchestra.control.agents.node_status import NodeStatusWriter
from orchestra.control.agents.outbox import Outbox
from orchestra.control.agents.pod_reports import PodReportWriter
from orchestra.control.agents.registration import home_of
from orchestra.control.agents.volume_reports import VolumeReportWriter
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

log = get_logger("agents")

# Returns the token that goes with the order of a pod. It is empty if the agent is to ask, or needs none.
FirstToken = Callable[[core.Pod], bytes]


def no_token(pod: core.Pod) -> bytes:
    """The FirstToken of an agent that asks for all tokens."""
    return b""


class AgentSession:
    """An agent that has registered, for as long as its Session call is open."""

    def __init__(
        self,
        register: agent.Register,
        clock: NodeClock,
        outbox: Outbox,
        pod_reports: PodReportWriter,
        node_status: NodeStatusWriter,
        volume_reports: VolumeReportWriter,
    ) -> None:
        self.node = register.name
        self.instance = register.instance
        self.home = home_of(register)
        # Whether the agent's spawner calls the master when the agent dies (see Vouching).
        self.attended = register.attended
        self.has_images = register.HasField("images")
        self.follows_loads = register.follows_loads
        self.follows_resources = register.HasField("disk_free_bytes")
        self.first_token: FirstToken = no_token
        self.clock = clock
        self.outbox = outbox
        self.pod_reports = pod_reports
        self.node_status = node_status
        self.volume_reports = volume_reports
        # The master that relays this session, "" if the agent has dialled this one.
        self.relay = ""
        # Whether the stream has ended in an orderly way, and whether the same agent has opened another one.
        self.is_closed_by_peer = self.is_replaced = False
        # The last one; it carries the node's usage.
        self.heartbeat: agent.Heartbeat | None = None
        # Whether the agent has applied the initial snapshot.
        self.synced = False
        # The masters' addresses, as the agent has them.
        self.masters: tuple[str, ...] = ()
        # Why the node has no pod ranges, as the agent has it.
        self.why_no_cidrs = ""
        # From the agent's Goodbye: when its successor is due, and whether its spawner calls meanwhile.
        self.restarting_seconds: int | None = None
        self.spawner_calls = False
        # Other instances that have asked for this node's name, and when each did first (monotonic).
        self.rivals: dict[str, int] = {}
        # Set when the agent has answered the last request to dial every master.
        self.has_tried_masters = asyncio.Event()
        self.ended = asyncio.Event()
        self._renewal: asyncio.Task[None] | None = None

    @property
    def is_agent_expected(self) -> bool:
        """Whether this session ends although its agent does not: that is back, or only its relay broke."""
        if self.restarting_seconds is not None:
            return False
        return self.is_replaced or (bool(self.relay) and not self.is_closed_by_peer)

    def renew_lease(self, asked_ns: int, confirm_leader: Callable[[], Awaitable[None]]) -> None:
        """Answers a heartbeat with Heard once this master has confirmed that it leads.

        Ignored while an earlier one is under way: the agent asks again.
        """
        if self._renewal is None or self._renewal.done():
            self._renewal = asyncio.get_running_loop().create_task(self._renew(asked_ns, confirm_leader))

    async def _renew(self, asked_ns: int, confirm_leader: Callable[[], Awaitable[None]]) -> None:
        try:
            await confirm_leader()
        except ApiError as error:
            log.info("cannot renew an agent's lease", node=self.node, why=error)
        else:
            self.outbox.send(agent.MasterMessage(heard=agent.Heard(asked_ns=asked_ns)))

    async def has_ended(self, within_seconds: float) -> bool:
        """Whether the session ends within a time."""
        try:
            async with asyncio.timeout(within_seconds):
                await self.ended.wait()
        except TimeoutError:
            return False
        return True

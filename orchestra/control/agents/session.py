"""The leader's state for one agent's session.

An `AgentSession` holds the agent's identity, its outbox, and the tasks that write its
reports to the API.
"""

import asyncio
import contextvars
from collections.abc import Callable

from orchestra.aio.rpc.arrival import Arrival
from orchestra.aio.rpc.contract import RequestOrigin
from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import wait_until_set
from orchestra.control.agents.delivery.outbox import Outbox
from orchestra.control.agents.delivery.pod_token import PodTokenSigner, no_token
from orchestra.control.agents.heartbeat_intervals import SMALL_CLUSTER_PACE
from orchestra.control.agents.nodes.registration import data_directory_id
from orchestra.control.agents.nodes.registration_queue import RegistrationSlot
from orchestra.control.agents.reports.host_folders import FolderReportWriter
from orchestra.control.agents.reports.node_clock import NodeClock
from orchestra.control.agents.reports.node_status import NodeStatusWriter
from orchestra.control.agents.reports.pods import PodReportWriter
from orchestra.control.agents.reports.volumes import VolumeReportWriter
from orchestra.objects.pods.isolation import RUNTIME_LABEL
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core


class AgentSession:
    """An agent that has registered, for as long as its Session call is open.

    The session's tasks run inside `async with session`. Each report writer starts only once the agent has
    sent such a report, because most sessions of a large cluster are idle.
    """

    def __init__(
        self,
        register: agent.Register,
        clock: NodeClock,
        registration_slot: RegistrationSlot,
        tasks: Supervisor,
        outbox: Outbox,
        pod_reports: PodReportWriter,
        new_node_status: Callable[[], NodeStatusWriter],
        new_volume_reports: Callable[[], VolumeReportWriter],
        new_folder_reports: Callable[[], FolderReportWriter],
    ) -> None:
        self.node = register.name
        # The id of the agent's process. A restarted agent has a new one.
        self.instance = register.instance
        # The id of the agent's data directory, joined with the machine's boot ID. A restarted agent has the
        # same value, which tells it apart from another agent that uses the same node name.
        self.data_directory_id = data_directory_id(register)
        # Whether the spawner will call the leader after a crash of the agent, to confirm that the pods still
        # run. If so, the node stays Ready for a short time after the stream breaks, to wait for that call.
        self.attended = register.attended
        # A simulated agent runs no processes, and serves no streams.
        self.is_simulated = register.labels.get(RUNTIME_LABEL) == "simulated"
        # Whether the agent measures a disk, so that 0 free bytes mean a full one.
        self.has_disk = register.HasField("disk_free_bytes")
        # Whether the last Welcome has said that the node is a witness of long leases.
        self.is_witness = False
        # The namespaces of which the agent has last reported to keep deleted pods' logs.
        self.kept_log_namespaces: tuple[str, ...] = ()
        # Whether the agent has, or has been sent, a configuration as the gateway of the VPN for laptops and
        # phones.
        self.has_vpn_config = register.has_vpn_config
        # The attachable CSI volumes that the agent has last reported as in use.
        self.volumes_in_use = agent.VolumesInUse(names=register.volumes_in_use.names)
        # Wakes the task that writes `volumes_in_use` to the Node. It is None until that task is needed.
        self.volumes_in_use_changed: asyncio.Event | None = None
        # Signs the ServiceAccount token that is sent along with a new pod. The default produces no token.
        self.sign_pod_token: PodTokenSigner = no_token
        # Whether the agent is too old for a pod, which must then not be sent to it.
        self.is_too_old_for: Callable[[core.Pod], bool] = lambda pod: False
        self.clock = clock
        # Counts against the limit of concurrent registrations. It is released once `synced` is set.
        self.registration_slot = registration_slot
        self.tasks = tasks
        self.outbox = outbox
        self.pod_reports = pod_reports
        # The agent's latest encoded MirrorReports message, or None if it has sent none.
        self.mirror_reports: bytes | None = None
        self._new_node_status = new_node_status
        self._new_volume_reports = new_volume_reports
        self._new_folder_reports = new_folder_reports
        self._folder_reports: FolderReportWriter | None = None
        self._node_status: NodeStatusWriter | None = None
        self._volume_reports: VolumeReportWriter | None = None
        # The name of the running task that writes pod reports, or "" if none runs.
        self._pod_task_name = ""
        # How many such tasks were started. It makes their names unique.
        self._pod_task_count = 0
        # The context of the agent's call, which identifies the agent as the caller.
        self._context = contextvars.copy_context()
        # The name of the master that relays this session, or "" if the agent is connected directly.
        self.relay = ""
        # The agent's connection to this master. It is None for a relayed session.
        self.origin: RequestOrigin | None = None
        # The addresses of the agent's connection, also if another master relays it.
        self.arrival = Arrival()
        # Whether the agent runs on this master's machine.
        self.is_on_leader = False
        # Whether the agent has authenticated with its node's certificate.
        self.has_certificate = False
        # How the node's machine is connected. It is None for a simulated node.
        self.uplink: agent.Uplink | None = None
        # Whether the leader has reached the agent through the NAT in front of it.
        self.has_open_nat = False
        # Whether the agent's flag --labels names the node's site.
        self.has_own_site_label = False
        # Whether the agent has closed the stream cleanly.
        self.is_closed_by_peer = False
        # Whether the same agent process has opened a newer session.
        self.is_replaced = False
        # The last heartbeat, which carries the node's resource usage.
        self.heartbeat: agent.Heartbeat | None = None
        # Whether the agent has applied the objects that it was sent at the start of the session.
        self.synced = False
        # The masters' addresses, and the heartbeat and ping intervals, that the agent was last sent.
        self.masters: tuple[str, ...] = ()
        self.pace = SMALL_CLUSTER_PACE
        # The least ping timeout that the agent was last sent. It is 0 in a cluster of one site.
        self.site_ping_timeout_ms = 0
        # The last Receipt message to the agent: its id, and a hash of the resourceVersions of the node's
        # pods.
        self.receipt = 0, b""
        # The revision of the pods' informer at which that hash was last found to be current.
        self.receipt_revision = 0
        # The last explanation that the agent was sent of why its node has no pod CIDRs.
        self.why_no_cidrs = ""
        # From the agent's Goodbye: within how many seconds the restarted agent will connect. It is None if no
        # restart was announced.
        self.restarting_seconds: int | None = None
        # Like `attended`, but for an announced restart instead of a crash. It also comes from the Goodbye.
        self.spawner_calls = False
        # Other agent processes that were refused because this one has the node's name. It maps each one's
        # `instance` to the monotonic time of its first attempt, in nanoseconds. A later message from this
        # session's agent proves that both processes are alive.
        self.competing_instances: dict[str, int] = {}
        # None until the leader asks the agent to test its connection to each master. The answer sets it.
        self.has_tried_masters: asyncio.Event | None = None
        self._is_over = False
        self._ended: asyncio.Event | None = None

    @property
    def is_agent_expected(self) -> bool:
        """Whether the agent process is probably still running although this session ends.

        Either it has opened a newer session already, or the stream broke on its way through a relaying
        master. The leader then waits for the agent to reconnect. It is False after an announced restart.
        """
        if self.restarting_seconds is not None:
            return False
        return self.is_replaced or (bool(self.relay) and not self.is_closed_by_peer)

    async def __aenter__(self) -> None:
        self.pod_reports.on_work = self._start_pod_writer

    async def __aexit__(self, *_: object) -> None:
        self.pod_reports.on_work = None
        await self.tasks.stop()

    def _start_pod_writer(self) -> None:
        if not self._pod_task_name:
            self._pod_task_count += 1
            self._pod_task_name = f"statuses-{self._pod_task_count}"
            # This may be called from an informer's handler, but the writes must be made as the agent.
            self._context.run(self.tasks.start, self._pod_task_name, self.pod_reports.run)

    def stop_idle_writer(self) -> None:
        """Stops the task that writes pod reports if it is idle. The next report starts it again."""
        if self._pod_task_name and self.pod_reports.is_idle:
            self.tasks.cancel(self._pod_task_name)
            self._pod_task_name = ""

    def queue_node_report(self, report: agent.NodeReport) -> None:
        """Queues a report for writing. The first report starts the writer."""
        if self._node_status is None:
            self._node_status = self._new_node_status()
            self.tasks.start("conditions", self._node_status.run)
        self._node_status.enqueue(report)

    def queue_volume_report(self, report: agent.VolumeReport) -> None:
        """Queues a report for writing. The first report starts the writer."""
        if self._volume_reports is None:
            self._volume_reports = self._new_volume_reports()
            self.tasks.start("volumes", self._volume_reports.run)
        self._volume_reports.enqueue(report)

    def queue_folder_report(self, report: agent.FolderReport) -> None:
        """Queues a report for writing. The first report starts the writer."""
        if self._folder_reports is None:
            self._folder_reports = self._new_folder_reports()
            self.tasks.start("folders", self._folder_reports.run)
        self._folder_reports.enqueue(report)

    def end(self) -> None:
        """Marks the session as ended, and wakes the tasks that wait for that."""
        self._is_over = True
        if self._ended is not None:
            self._ended.set()

    async def wait_until_ended(self, within_seconds: float) -> bool:
        """Waits for the session to end, for at most the given time. Returns whether it has ended."""
        if not self._is_over:
            self._ended = self._ended or asyncio.Event()
            await wait_until_set(self._ended, within_seconds)
        return self._is_over

"""Queues the agent's reports to the master, and sends them in batches.

The outbox outlives each stream.

A receipt saves work when the agents of a large cluster reconnect. It is a digest with which the leader
confirms that it has stored all pod statuses that the agent has reported. If no pod has changed since, the
next Register message carries the receipt instead of those statuses.
"""

import asyncio
import math
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Final

from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core

# If several pod reports are queued, they wait this long for more to share their message. A single report is
# sent at once.
_BATCH_WAIT_S: Final = 0.002
_EVENTS_MAX: Final = 512
# A master ignores the events of a report beyond this number.
_EVENTS_PER_MESSAGE: Final = 200
# The reasons of the Events that precede a container's start. These Events stay queued until something else is
# sent, usually the pod's status, or until the next heartbeat. So the master does not spend time on storing
# them while the pod starts.
_REASONS_BEFORE_START: Final = frozenset(("Pulled", "Created"))
_IDLE_REPORTS_MAX: Final = 64
_LOAD_REPORTS_MAX: Final = 512
_PODS_PER_MESSAGE: Final = 500


class AgentOutbox:
    """The unsent reports and Events. It sets `changed` whenever something should be sent at once.

    It holds at most one report for each pod and volume, and _EVENTS_MAX Events.
    """

    def __init__(self, changed: asyncio.Event) -> None:
        self._changed = changed
        # Both are keyed by uid.
        self._pods: dict[str, wire.PodReport] = {}
        # By uid, and by whether the report is about copies.
        self._volumes: dict[tuple[str, bool], wire.VolumeReport] = {}
        # By namespace and path.
        self._folders: dict[tuple[str, str], wire.FolderReport] = {}
        self._events: deque[core.Event] = deque(maxlen=_EVENTS_MAX)
        self._node: wire.NodeReport | None = None
        self._disks: wire.DiskReport | None = None
        self._volumes_in_use: wire.VolumesInUse | None = None
        # During a shutdown of the machine: its deadline by the event loop's clock, and the announcement.
        self._shutdown: tuple[float, wire.Leaving] | None = None
        self._shutdown_sent = False
        # The newest encoded report of the proxy. Every new stream sends it again.
        self._proxy: bytes | None = None
        self._proxy_sent = False
        # The newest report on the ports that Services publish on all nodes. Every new stream sends it again.
        self._published_ports: wire.PublishedPortsReport | None = None
        self._published_ports_sent = False
        # The newest encoded reports on the node's mirrored volumes. Every new stream sends them again.
        self._drbd_reports: bytes | None = None
        self._drbd_reports_sent = False
        # The CPU and memory usage of pods, for autoscalers.
        self._loads: deque[wire.LoadReport] = deque(maxlen=_LOAD_REPORTS_MAX)
        # NAMESPACE/NAME of the Services whose workloads should be scaled up from zero.
        self._services_to_wake: set[str] = set()
        self._idle: deque[wire.IdleReport] = deque(maxlen=_IDLE_REPORTS_MAX)
        # Grows with each pod report. A heartbeat requests a receipt by sending this number, and the receipt
        # echoes it in its `id`. It starts at 1, because 0 in a heartbeat means that no receipt is requested.
        self.pod_report_count = 1
        # The digest of the last receipt, or b"" if there is none or a pod has been reported since.
        self._receipt = b""

    def report(self, report: wire.PodReport) -> None:
        """Queues a pod's status, in place of an older unsent one."""
        self._pods[report.uid] = report
        self.pod_report_count += 1
        self._receipt = b""
        self._changed.set()

    def receipt_id(self) -> int:
        """Returns the id with which a heartbeat requests a receipt, or 0 while a pod report is unsent."""
        return 0 if self._pods else self.pod_report_count

    def take_receipt(self, receipt: wire.Receipt) -> None:
        """Stores a receipt from the leader, unless a pod was reported since the agent requested it."""
        if receipt.id == self.pod_report_count:
            self._receipt = receipt.digest

    def use_receipt(self, register: wire.Register) -> list[wire.PodReport]:
        """Replaces the pod reports in `register` by the receipt, if any. Returns the removed reports.

        A receipt does not cover static pods, or `finished` pods. Their reports stay in `register`.
        """
        if not self._receipt:
            return []
        register.receipt = self._receipt
        # The leader accepts the receipt only if it has this many pods on the node, counting the omitted ones.
        register.pod_count = len(register.pods)
        covered: list[wire.PodReport] = []
        others: list[wire.PodReport] = []
        for report in register.pods:
            is_static_pod = report.HasField("manifest")
            if report.finished or is_static_pod:
                others.append(report)
            else:
                covered.append(report)
        register.ClearField("pods")
        register.pods.extend(others)
        return covered

    def requeue_omitted_reports(self, reports: Iterable[wire.PodReport]) -> None:
        """Queues the reports that a rejected receipt had replaced, unless newer ones are queued."""
        self._receipt = b""
        for report in reports:
            if report.uid not in self._pods:
                self.report(report)

    def report_volume(self, report: wire.VolumeReport) -> None:
        """Queues the result of creating or deleting a volume's storage, in place of an older unsent one."""
        self._volumes[report.uid, report.HasField("missing_copies")] = report
        self._changed.set()

    def report_folder(self, path: str, report: wire.FolderReport) -> None:
        """Queues the record of a host folder, in place of an older unsent one."""
        self._folders[report.namespace, path] = report
        self._changed.set()

    def record(self, event: core.Event) -> None:
        """Queues an Event. A full queue drops its oldest Normal Event, or else its oldest Warning."""
        if len(self._events) == _EVENTS_MAX:
            oldest_normal = next((i for i, each in enumerate(self._events) if each.type == "Normal"), None)
            if oldest_normal is not None:
                del self._events[oldest_normal]
            elif event.type == "Normal":
                return
        self._events.append(event)
        if event.reason not in _REASONS_BEFORE_START:
            self._changed.set()

    @property
    def has_events(self) -> bool:
        """Whether any Event is queued. Queuing an Event does not always set `changed`."""
        return bool(self._events)

    def report_node(self, report: wire.NodeReport) -> None:
        """Queues the node's conditions and addresses, in place of older unsent ones."""
        self._node = report
        self._changed.set()

    def report_disks(self, report: wire.DiskReport) -> None:
        """Queues the free space on the node's disks, in place of an older unsent report."""
        self._disks = report
        self._changed.set()

    def report_volumes_in_use(self, report: wire.VolumesInUse) -> None:
        """Queues the list of attached CSI volumes that the node uses, in place of an older unsent one."""
        self._volumes_in_use = report
        self._changed.set()

    def report_proxy(self, report: bytes) -> None:
        """Queues the state of the ingress proxy, an encoded ProxyReport, in place of an older one."""
        self._proxy = report
        self._proxy_sent = False
        self._changed.set()

    def report_drbd_volumes(self, reports: bytes) -> None:
        """Queues an encoded MirrorReports message, in place of an older one."""
        self._drbd_reports = reports
        self._drbd_reports_sent = False
        self._changed.set()

    def report_published_ports(self, report: wire.PublishedPortsReport) -> None:
        """Queues the state of the published ports of Services, in place of an older one."""
        self._published_ports = report
        self._published_ports_sent = False
        self._changed.set()

    def report_loads(self, report: wire.LoadReport) -> None:
        """Queues the CPU and memory usage of pods that autoscalers watch."""
        self._loads.append(report)
        self._changed.set()

    def wake(self, service: str) -> None:
        """Queues a request to scale up from zero the workload of the Service NAMESPACE/NAME."""
        self._services_to_wake.add(service)
        self._changed.set()

    def report_idle(self, query: int, idle_ms: Mapping[str, int]) -> None:
        """Queues the answer to a master's IdleQuery, which asks how long Services have been without traffic.

        `query` is the id of that message. `idle_ms` has the time for each Service, by NAMESPACE/NAME.
        """
        self._idle.append(wire.IdleReport(id=query, idle_ms=idle_ms))
        self._changed.set()

    def announce_shutdown(self, seconds: float, critical_seconds: float, staying: Iterable[str] = ()) -> None:
        """Tells the master that the machine is shutting down, and how much time its pods have to stop.

        The last `critical_seconds` of the `seconds` are reserved for critical pods. The message is repeated
        on every later stream: a leader on this machine shuts down too, and the next leader must be told.
        """
        leaving = wire.Leaving(critical_seconds=int(critical_seconds), staying_pods=staying)
        self._shutdown = asyncio.get_running_loop().time() + seconds, leaving
        self._shutdown_sent = False
        self._changed.set()

    def start_stream(self) -> None:
        """Prepares for a new stream, whose Register has the newest status of the node and its pods."""
        self._pods.clear()
        self._loads.clear()
        self._services_to_wake.clear()
        self._idle.clear()
        self._node = None
        self._volumes_in_use = None
        self._shutdown_sent = self._proxy_sent = self._published_ports_sent = self._drbd_reports_sent = False

    async def wait_for_more(self, *, closing: bool) -> None:
        """Pauses before `send`, so that further reports can join the batch.

        It waits for _BATCH_WAIT_S if several pod reports are queued, and otherwise for one event loop
        iteration. `closing` means that the agent is about to close the stream. There is then no pause at all,
        unless the queued pod reports and Events together number more than one.
        """
        if len(self._pods) + len(self._events) > 1 or not closing:
            await asyncio.sleep(_BATCH_WAIT_S if len(self._pods) > 1 else 0)

    async def send(self, write: Callable[[wire.AgentMessage], Awaitable[None]]) -> None:
        """Writes everything that was queued before the call."""
        # These go first, because a pod's writes may be blocked until the master has answered.
        if self._drbd_reports is not None and not self._drbd_reports_sent:
            self._drbd_reports_sent = True
            await write(wire.AgentMessage(mirror_reports=self._drbd_reports))
        if self._services_to_wake:
            services, self._services_to_wake = sorted(self._services_to_wake), set()
            await write(wire.AgentMessage(wake=wire.Wake(services=services)))
        while self._idle:
            await write(wire.AgentMessage(idle_report=self._idle.popleft()))
        if self._shutdown is not None and not self._shutdown_sent:
            deadline, leaving = self._shutdown
            leaving.seconds = max(0, round(deadline - asyncio.get_running_loop().time()))
            await write(wire.AgentMessage(leaving=leaving))
            self._shutdown_sent = True
        node, self._node = self._node, None
        if node is not None:
            await write(wire.AgentMessage(node_report=node))
        in_use, self._volumes_in_use = self._volumes_in_use, None
        if in_use is not None:
            await write(wire.AgentMessage(volumes_in_use=in_use))
        disks, self._disks = self._disks, None
        if disks is not None:
            await write(wire.AgentMessage(disk_report=disks))
        if self._proxy is not None and not self._proxy_sent:
            self._proxy_sent = True
            await write(wire.AgentMessage(proxy_report=self._proxy))
        if self._published_ports is not None and not self._published_ports_sent:
            self._published_ports_sent = True
            await write(wire.AgentMessage(published_ports_report=self._published_ports))
        while self._loads:
            await write(wire.AgentMessage(load_report=self._loads.popleft()))
        while self._volumes:
            await write(wire.AgentMessage(volume_report=self._volumes.pop(next(iter(self._volumes)))))
        while self._folders:
            await write(wire.AgentMessage(folder_report=self._folders.pop(next(iter(self._folders)))))
        # Reports that arrive meanwhile wait for the next call, so that heartbeats are not starved.
        for _ in range(math.ceil(len(self._pods) / _PODS_PER_MESSAGE)):
            batch = [self._pods.pop(uid) for uid in list(self._pods)[:_PODS_PER_MESSAGE]]
            await write(wire.AgentMessage(status_report=wire.StatusReport(pods=batch)))
        if self._events:
            events, self._events = list(self._events), deque(maxlen=_EVENTS_MAX)
            for start in range(0, len(events), _EVENTS_PER_MESSAGE):
                report = wire.EventReport(events=events[start : start + _EVENTS_PER_MESSAGE])
                await write(wire.AgentMessage(event_report=report))

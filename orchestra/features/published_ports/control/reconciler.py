"""The controller that writes the status of Services with published ports.

The agents' reports are kept only in memory. Each agent repeats its report to a new leader.
"""

from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Final, NamedTuple

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    cooldown_ns_for,
    key_of,
    requeue_at,
)
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE, service_of
from orchestra.control.controllers.network.port_reports import PortReports
from orchestra.features.published_ports.control.plan import NodeObserved, Outcome, has_to_wait, plan
from orchestra.informers import latest
from orchestra.objects.copying import copy_of
from orchestra.objects.exposure.defaults import of_published_port
from orchestra.objects.exposure.nodes import NodePlace, guarded_public_place
from orchestra.objects.exposure.policy import stored_policy
from orchestra.objects.exposure.verdicts import ObjectExposure, Verdict, decide
from orchestra.objects.kinds import ENDPOINT_SLICE, JOB, NODE, SERVICE, SERVICE_CIDR
from orchestra.objects.network.published_ports import (
    JOB_FINISHED,
    RESUMED_AT,
    SUSPENDED,
    is_suspended,
    ports_condition,
    ports_id,
    publishes_ports,
)
from orchestra.objects.network.ranges import KUBERNETES
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.workloads.jobs import finished_condition
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import batch, core, discovery

# The status stays as it is for this long while reports are missing. Otherwise it would be written twice for
# each change of the ports, each node that joins, and each new leader.
_REPORT_WAIT_NS: Final = 10 * NS_PER_SECOND
_PROBLEM_CHARACTERS_MAX: Final = 1024


@lru_cache(maxsize=8)
def _outcomes(encoded_report: bytes) -> Mapping[str, Outcome]:
    """Returns a report's outcomes by `ports_id`. Most nodes send the same report, and so share the result."""
    report = agent.PublishedPortsReport.FromString(encoded_report)
    return {
        **dict.fromkeys(report.served, Outcome()),
        **dict.fromkeys(report.without_address, Outcome(has_address=False)),
        **{key: Outcome(problem=text[:_PROBLEM_CHARACTERS_MAX]) for key, text in report.problems.items()},
    }


class _ReadyNode(NamedTuple):
    # Its ExternalIP, or else its InternalIP, which may be an address in the mesh that no client reaches.
    address: str
    internal_address: str
    # See `guarded_public_place`.
    place: NodePlace | None


def _summarize(node: core.Node) -> _ReadyNode:
    external, internal = (
        next((each.address for each in node.status.addresses if each.type == kind), "")
        for kind in ("ExternalIP", "InternalIP")
    )
    return _ReadyNode(external or internal, internal, guarded_public_place(node))


class PublishedPortsReconciler:
    """Maintains the addresses and the condition PortsPublished of Services."""

    def __init__(self, context: ControllerContext, reports: PortReports) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._clock = context.clock
        self._recorder = context.recorder("service-controller")
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._services = context.informers.of(SERVICE)
        self._nodes = context.informers.of(NODE)
        self._cidrs = context.informers.of(SERVICE_CIDR)
        self._slices = context.informers.of(ENDPOINT_SLICE)
        self._slices.add_index(BY_SERVICE, service_of)
        self._jobs = context.informers.of(JOB)
        self.informers = (self._services, self._nodes, self._cidrs, self._slices, self._jobs)
        # The `ports_id` of each Service with published ports.
        self._ids: dict[Key, str] = {}
        # By the node's name: each ready node, and the last report of each node.
        self._ready_nodes: dict[str, _ReadyNode] = {}
        self._reports: dict[str, Mapping[str, Outcome]] = {}
        # For each Service that lacks reports: the monotonic time until which its status stays as it is.
        self._waits_until_ns: dict[Key, int] = {}
        self._nodes.subscribe(self._node_changed)
        self._services.subscribe(self._service_changed)
        self._cidrs.subscribe(lambda old, new: self._queue_all())
        self._slices.subscribe(self._slice_changed, replays=False)
        self._jobs.subscribe(self._job_changed, replays=False)
        reports.deliver_to(self._record_report)

    def all_keys(self) -> list[Key]:
        return list(self._ids)

    def _record_report(self, node: str, report: agent.PublishedPortsReport) -> None:
        """Records an agent's report, and queues the Services for which it says something new."""
        before = self._reports.get(node, {})
        outcomes = self._reports[node] = _outcomes(report.SerializeToString(deterministic=True))
        for key, current_id in self._ids.items():
            if outcomes.get(current_id) != before.get(current_id):
                self.queue.add(key)

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        key = key_of(latest(old, new))
        if new is not None and publishes_ports(new):
            self._ids[key] = ports_id(new)
            self.queue.add(key)
        elif self._ids.pop(key, None) is not None:
            self._waits_until_ns.pop(key, None)
            self.queue.add(key)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        name = latest(old, new).metadata.name
        before = self._ready_nodes.pop(name, None)
        if new is None:
            self._reports.pop(name, None)
        elif is_ready(new):
            self._ready_nodes[name] = _summarize(new)
        if self._ready_nodes.get(name) != before:
            self._queue_all()

    def _queue_all(self) -> None:
        for key in self._ids:
            self.queue.add(key)

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        """Follows the pods, because a port may be public only on its pod's node."""
        for service in service_of(latest(old, new)):
            namespace, _, name = service.partition("/")
            if (namespace, name) in self._ids:
                self.queue.add((namespace, name))

    def _job_changed(self, old: batch.Job | None, new: batch.Job | None) -> None:
        metadata = latest(old, new).metadata
        if SERVICE_LABEL in metadata.labels and any(job and finished_condition(job) for job in (old, new)):
            for name in self._services.names(metadata.namespace):
                if (metadata.namespace, name) in self._ids:
                    self.queue.add((metadata.namespace, name))

    def _following_job(self, service: core.Service) -> core.Service | None:
        """Suspends or resumes the ports of a Compose service whose Job has finished or runs again.

        Returns the changed Service, or None if it is to stay as it is.
        """
        metadata = service.metadata
        if SERVICE_LABEL not in metadata.labels or not service.spec.selector:
            return None
        selector = dict(service.spec.selector).items()
        jobs = filter(
            None, (self._jobs.get(metadata.namespace, name) for name in self._jobs.names(metadata.namespace))
        )
        job = next((each for each in jobs if selector <= dict(each.metadata.labels).items()), None)
        has_finished = job is not None and finished_condition(job) is not None
        changed = copy_of(service)
        annotations = changed.metadata.annotations
        if has_finished and SUSPENDED not in annotations:
            annotations[SUSPENDED] = JOB_FINISHED
        elif not has_finished and annotations.get(SUSPENDED) == JOB_FINISHED:
            del annotations[SUSPENDED]
            annotations[RESUMED_AT] = str(self._clock.wall_ns())
        else:
            return None
        return changed

    def _observe(self, key: Key, service: core.Service) -> Iterator[NodeObserved]:
        policy = stored_policy(self._cidrs.get("", KUBERNETES))
        exposure = ObjectExposure(service.metadata.annotations).of()
        slices = self._slices.by_index(BY_SERVICE, "/".join(key))
        pod_nodes = {endpoint.nodeName for each in slices for endpoint in each.endpoints}
        for name, node in sorted(self._ready_nodes.items()):
            is_closed = False
            if node.place is not None:
                default = of_published_port(service, has_local_pod=name in pod_nodes)
                place = node.place._replace(is_alone=len(self._nodes) == 1)
                is_closed = decide(exposure, default, place, policy) is Verdict.PRIVATE
            outcome = self._reports.get(name, {}).get(self._ids[key])
            yield NodeObserved(name, node.internal_address if is_closed else node.address, outcome, is_closed)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Writes a Service's status, and records an Event if a port has become unavailable or available."""
        await self._writes.wait_until_cached(key, self._services)
        service = self._services.get(*key)
        if service is None or key not in self._ids:
            return DONE
        if (changed := self._following_job(service)) is not None:
            await self._writes.update(key, changed)
            return DONE
        nodes = list(self._observe(key, service))
        cooldown_ns = cooldown_ns_for(len(nodes))
        if is_suspended(service):
            # The status stays until every node has closed the ports.
            if service.status.conditions and all(node.outcome is None for node in nodes):
                wanted = core.Service(metadata=service.metadata, status=core.ServiceStatus())
                await self._writes.update(key, wanted, subresource="status")
            self._waits_until_ns.pop(key, None)
            return ReconcileResult(cooldown_ns=cooldown_ns)
        if has_to_wait(nodes):
            now_ns = self._clock.monotonic_ns()
            until_ns = self._waits_until_ns.setdefault(key, now_ns + _REPORT_WAIT_NS)
            if now_ns < until_ns:
                return requeue_at(until_ns, now_ns, cooldown_ns=cooldown_ns)
        else:
            self._waits_until_ns.pop(key, None)
        status = plan(service, nodes, self._clock.wall_ns())
        if status != service.status:
            # The write is conditional on the resourceVersion, because the Service's ports may have changed.
            wanted = core.Service(metadata=service.metadata, status=status)
            self._record_change(service, await self._writes.update(key, wanted, subresource="status"))
        return ReconcileResult(cooldown_ns=cooldown_ns)

    def _record_change(self, old: core.Service, new: core.Service) -> None:
        before = ports_condition(old)
        after = ports_condition(new)
        if after is not None and (before is None or before.message != after.message):
            self._recorder.record(
                new, "Normal" if after.status == "True" else "Warning", after.reason, after.message
            )

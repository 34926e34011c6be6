"""The pods of one simulated node: their addresses, statuses and Events.

Simulated nodes must take little CPU time away from the masters in benchmarks. So the real pod state machine
runs only once for each distinct pod spec. Its result is a prototype, and every pod gets a copy with its own
name, addresses and timestamps.
"""

from collections.abc import Iterator
from functools import lru_cache
from ipaddress import ip_network
from typing import NamedTuple

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.pods.readiness import AGENT_CONDITIONS
from orchestra.objects.times import ns_of
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle import events, instructions
from orchestra_agent.pod_model.lifecycle.machine import PodMachine
from orchestra_agent.pod_model.lifecycle.plans import BackoffPlan, plan_of
from orchestra_agent.pod_model.lifecycle.status import StatusFacts, container_id, status_of
from orchestra_agent.pod_model.spec.container_ports import listening_ports
from orchestra_agent.pods.event_builder import build_event
from scripts.harness.simulated.loads import SimulatedContainer

# The offset of the first pod address in a pod CIDR. Offset 0 is the network address, and 1 is the gateway.
_FIRST_HOST = 2
# The runs of a container are numbered from 1. A simulated container never restarts.
_FIRST_RUN = 1


class SimulatedPods:
    """The pods of one node. They are kept serialized, which takes a third of the memory of parsed ones."""

    def __init__(self, address: str) -> None:
        self._address = address
        # The node's range of pod addresses. Until it has one, pods get the node's address.
        self.cidr = ""
        # By uid: the serialized Pod of every pod, and the serialized PodReport of every started pod.
        self.manifests: dict[str, bytes] = {}
        self.running: dict[str, bytes] = {}
        # The number of pods that the node has ever started.
        self.started = 0
        # By uid: the address of each pod that has its own.
        self._addresses: dict[str, str] = {}
        # The offset in `cidr` of the address that was assigned last.
        self._last_host = _FIRST_HOST - 1

    def reports(self) -> list[wire.PodReport]:
        """The reports of all pods that run."""
        return [wire.PodReport.FromString(each) for each in self.running.values()]

    def start(self, pod: core.Pod, now_ns: int) -> tuple[wire.PodReport, list[core.Event]]:
        """Makes a pod run and be ready. Returns its report, and the Kubernetes Events of its start."""
        metadata = pod.metadata
        seconds = now_ns // NS_PER_SECOND
        uid = metadata.uid
        prototype = _prototype_of(pod)
        report = wire.PodReport(namespace=metadata.namespace, name=metadata.name, uid=uid)
        status = report.status
        status.CopyFrom(prototype.status)
        status.hostIP = status.hostIPs[0].ip = self._address
        status.podIP = status.podIPs[0].ip = address = self._take_address(pod)
        status.startTime.seconds = pod.status.startTime.seconds or seconds
        for condition in status.conditions:
            condition.lastTransitionTime.seconds = seconds
        # The pod keeps the conditions that the agent does not write, such as those of readiness gates.
        status.conditions.extend(each for each in pod.status.conditions if each.type not in AGENT_CONDITIONS)
        for container in (*status.initContainerStatuses, *status.containerStatuses):
            _fill_container_status(container, uid, address, seconds)
        self.started += 1
        self.running[uid] = report.SerializeToString()
        return report, [self._event(each, report) for each in prototype.events]

    def remove(self, uid: str) -> wire.PodReport | None:
        """Forgets a pod. Returns its last report, if it ran."""
        self.manifests.pop(uid, None)
        self._addresses.pop(uid, None)
        report = self.running.pop(uid, None)
        return None if report is None else wire.PodReport.FromString(report)

    def containers(self, uid: str) -> Iterator[SimulatedContainer]:
        """Yields the pod, the name, the run number and the start time in ns of each running container."""
        if uid in self.running:
            pod = core.Pod.FromString(self.manifests[uid])
            status = wire.PodReport.FromString(self.running[uid]).status
            for each in (*status.initContainerStatuses, *status.containerStatuses):
                if each.state.HasField("running"):
                    yield pod, each.name, _FIRST_RUN, ns_of(each.state.running.startedAt)

    def _take_address(self, pod: core.Pod) -> str:
        """Assigns the next free address of the CIDR. If none is free, the pod gets the node's address."""
        if not self.cidr or pod.spec.hostNetwork:
            return self._address
        network = _network(self.cidr)
        # The last address is the broadcast address.
        hosts = network.num_addresses - _FIRST_HOST - 1
        if len(self._addresses) < hosts:
            for _ in range(hosts):
                self._last_host = _FIRST_HOST + (self._last_host + 1 - _FIRST_HOST) % hosts
                address = str(network.network_address + self._last_host)
                if address not in self._addresses.values():
                    self._addresses[pod.metadata.uid] = address
                    return address
        return self._address

    def _event(self, prototype: core.Event, about: wire.PodReport) -> core.Event:
        """Returns a copy of a prototype's Event that is about one particular pod."""
        event = core.Event()
        event.CopyFrom(prototype)
        pod = event.involvedObject
        pod.namespace = about.namespace
        pod.name = about.name
        pod.uid = about.uid
        return event


_network = lru_cache(maxsize=8192)(ip_network)


def _fill_container_status(container: core.ContainerStatus, uid: str, address: str, seconds: int) -> None:
    """Fills in the fields of a container's status that differ between the pods of one prototype."""
    container.containerID = container_id(uid, container.name, _FIRST_RUN)
    state = container.state
    if state.HasField("running"):
        state.running.startedAt.seconds = seconds
    elif state.HasField("terminated"):
        state.terminated.startedAt.seconds = state.terminated.finishedAt.seconds = seconds
        state.terminated.containerID = container.containerID
    for port in container.ports:
        port.hostIP = address


class _Prototype(NamedTuple):
    """The status and the Events that all pods with the same spec have in common."""

    status: core.PodStatus
    events: list[core.Event]


def _prototype_of(pod: core.Pod) -> _Prototype:
    spec = core.PodSpec()
    spec.CopyFrom(pod.spec)
    spec.ClearField("nodeName")
    return _build_prototype(spec.SerializeToString(deterministic=True), pod.metadata.generation)


@lru_cache(maxsize=4096)
def _build_prototype(spec: bytes, generation: int) -> _Prototype:
    """Runs a pod through the real state machine, and answers each of its instructions with a success."""
    pod = core.Pod(spec=core.PodSpec.FromString(spec))
    pod.metadata.generation = generation
    # An arbitrary time, for both the monotonic and the wall clock. `start` fills in the real timestamps.
    now_ns = NS_PER_SECOND
    now = events.Moment(now_ns, now_ns)
    recorded = []
    machine = PodMachine(plan_of(pod, BackoffPlan()))
    # The instructions that `begin` returns are ignored: the sandbox is reported as opened right away.
    machine.begin(now)
    pending: list[instructions.Instruction] = machine.step(events.SandboxOpened(), now)
    while pending:
        match pending.pop(0):
            case instructions.StartContainer() as start:
                pending += machine.step(events.Started(start.container, start.run, now_ns), now)
                state = machine.state.container(start.container)
                # An init container that is not a sidecar has to exit before the next container starts.
                if state is not None and state.plan.is_regular_init:
                    exited = events.Exited(start.container, start.run, code=0, signal=0, at_ns=now_ns)
                    pending += machine.step(exited, now)
            case instructions.StartProbes() as probes:
                state = machine.state.container(probes.container)
                if state is None:
                    continue
                for kind, plan in state.plan.probes.items():
                    for _ in range(plan.success_threshold):
                        result = events.ProbeResult(probes.container, probes.run, kind, passed=True)
                        # A passed probe may cause another StartProbes. It is dropped, because the enclosing
                        # loops already report a success for each of the container's probes.
                        pending += [
                            each
                            for each in machine.step(result, now)
                            if not isinstance(each, instructions.StartProbes)
                        ]
            case instructions.RunHook() as hook:
                pending += machine.step(events.PostStartDone(hook.container, hook.run), now)
            case instructions.RecordEvent() as event:
                recorded.append(build_event(pod, event, node=""))
            case _:
                pass
    # The addresses stay empty until `start` fills them in.
    facts = StatusFacts(address="", ports=listening_ports(pod, address=""))
    return _Prototype(status_of(machine.state, pod, facts, pod.status, now_ns), recorded)

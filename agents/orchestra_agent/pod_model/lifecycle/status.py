"""Builds a pod's PodStatus from its state."""

from collections.abc import Mapping, Sequence

from orchestra.base.records import dataclass
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.qos import qos_class
from orchestra.objects.pods.readiness import AGENT_CONDITIONS
from orchestra.objects.times import time_from_ns
from orchestra.pb import core, meta
from orchestra_agent.pod_model.lifecycle.events import is_eviction
from orchestra_agent.pod_model.lifecycle.resize import IN_PROGRESS, PENDING, is_in_progress, resources_of
from orchestra_agent.pod_model.lifecycle.states import ContainerState, Phase, PodState, Stage, Termination
from orchestra_agent.pod_model.spec.environment import HostPort

# The limit of all termination messages of a pod together, as in Kubernetes.
_MESSAGES_BYTES_MAX = 12 << 10


@dataclass(frozen=True, slots=True)
class StatusFacts:
    """Facts that are not in the pod's state. ports: by container name."""

    address: str
    ports: Mapping[str, Sequence[HostPort]]


def phase_of(state: PodState) -> str:
    """The pod's phase. Source: Kubernetes, "Pod Lifecycle", and the kubelet's getPhase."""
    over = state.stage in (Stage.CLOSING, Stage.CLOSED) or state.complete
    if over and not any(c.live for c in state.containers):
        good = state.failed is None and all(c.succeeded for c in state.mains)
        return "Succeeded" if good else "Failed"
    begun = all(c.plan.sidecar or c.passed for c in state.inits) and not any(c.never_ran for c in state.mains)
    return "Running" if begun else "Pending"


def is_preparing(state: PodState) -> bool:
    """Whether the pod is starting for the first time, without a failure."""
    return (
        phase_of(state) == "Pending"
        and state.stage in (Stage.OPENING, Stage.RUNNING)
        and not state.opening_message
        and not any(c.current or c.config_refused for c in state.containers)
    )


def status_of(
    state: PodState, pod: core.Pod, facts: StatusFacts, previous: core.PodStatus, now_ns: int
) -> core.PodStatus:
    """The status to report. previous: the last one, for the transition times of conditions."""
    status = core.PodStatus(phase=phase_of(state), observedGeneration=pod.metadata.generation)
    if state.failed is not None and status.phase == "Failed":
        status.reason, status.message = state.failed
    status.qosClass = pod.status.qosClass or qos_class(pod.spec)
    known = next((s.startTime for s in (pod.status, previous) if s.HasField("startTime")), None)
    status.startTime.CopyFrom(known or time_from_ns(state.begun_ns or now_ns))
    status.hostIP = facts.address
    status.hostIPs.add(ip=facts.address)
    if state.stage is not Stage.OPENING:
        for address in state.addresses or (facts.address,):
            status.podIPs.add(ip=address)
        status.podIP = status.podIPs[0].ip
    if not status.reason or any(c.run for c in state.containers):
        # Without statuses of containers that never ran, `get pods` shows the reason of the failed pod.
        _containers(state, pod, facts, status)
    _conditions(state, pod, status, previous, now_ns)
    return status


def _containers(state: PodState, pod: core.Pod, facts: StatusFacts, status: core.PodStatus) -> None:
    spec = pod.spec
    specs: dict[str, core.Container | core.EphemeralContainerCommon] = {
        c.name: c for c in (*spec.initContainers, *spec.containers)
    }
    specs |= {c.ephemeralContainerCommon.name: c.ephemeralContainerCommon for c in spec.ephemeralContainers}
    for states, statuses in (
        (state.inits, status.initContainerStatuses),
        # The kubelet lists these two by name, and init containers in the order of the manifest.
        (_by_name(state.mains), status.containerStatuses),
        (_by_name(state.ephemerals), status.ephemeralContainerStatuses),
    ):
        for c in states:
            statuses.append(_container(state, c, specs[c.plan.name], facts, pod.metadata.uid))


def _by_name(containers: list[ContainerState]) -> list[ContainerState]:
    return sorted(containers, key=lambda c: c.plan.name)


def _container(
    state: PodState,
    c: ContainerState,
    spec: core.Container | core.EphemeralContainerCommon,
    facts: StatusFacts,
    uid: str,
) -> core.ContainerStatus:
    name = c.plan.name
    ready = c.succeeded if c.plan.init_only else c.ready and not c.plan.ephemeral
    found = core.ContainerStatus(
        name=name,
        ready=ready,
        restartCount=c.restarts,
        image=c.image or spec.image,
        imageID=dict(c.image_ids).get("", ""),
        started=c.started_up,
    )
    if spec.lifecycle.stopSignal:
        found.stopSignal = spec.lifecycle.stopSignal
    if c.run:
        found.containerID = container_id(uid, name, c.run)
    _fill_state(found, c, state)
    for part in (found.state, found.lastState):
        if part.terminated.message:
            limit = _MESSAGES_BYTES_MAX // len(state.containers)
            part.terminated.message = part.terminated.message.encode()[:limit].decode(errors="ignore")
    if c.allocated:
        found.allocatedResources.MergeFrom(resources_of(c.allocated).requests)
        found.resources.CopyFrom(resources_of((c.applied or ()) if c.runs else c.allocated))
    elif c.allocated is not None or c.plan.ephemeral:
        # Go clients take a missing field for a node that cannot resize, or dereference nil.
        found.resources.SetInParent()
    if c.user:
        user = found.user.linux
        user.uid, user.gid = c.user[:2]
        user.supplementalGroups.extend(c.user[1:])
    for mount in spec.volumeMounts:
        shown = found.volumeMounts.add(name=mount.name, mountPath=mount.mountPath)
        if mount.readOnly:
            is_recursive = mount.recursiveReadOnly in ("Enabled", "IfPossible")
            shown.readOnly = True
            shown.recursiveReadOnly = "Enabled" if is_recursive else "Disabled"
    for port in facts.ports.get(name, ()):
        entry = found.ports.add(
            containerPort=port.container_port,
            hostPort=port.host_port,
            hostIP=port.host or facts.address,
            protocol=port.protocol,
        )
        if port.name:
            entry.name = port.name
    return found


def waiting_reason(state: PodState, c: ContainerState) -> str:
    """The `waiting.reason` of a container."""
    if c.config_refused and c.phase in (Phase.BACKOFF, Phase.STARTING):
        return c.reason
    if c.phase is Phase.BACKOFF:
        return "CrashLoopBackOff"
    return "PodInitializing" if state.inits else "ContainerCreating"


def _fill_state(found: core.ContainerStatus, c: ContainerState, state: PodState) -> None:
    """Fills in `state` and `lastState`."""
    refused = c.config_refused and c.phase in (Phase.BACKOFF, Phase.STARTING)
    last = c.current
    if c.runs:
        found.state.running.startedAt.CopyFrom(time_from_ns(c.started_ns))
        last = c.last
    elif refused or c.phase is Phase.BACKOFF or (c.phase is Phase.STARTING and c.message):
        found.state.waiting.reason = waiting_reason(state, c)
        found.state.waiting.message = c.message
    elif c.current is not None and c.phase is not Phase.WAITING:
        found.state.terminated.CopyFrom(_terminated(c.current, found.containerID))
        last = c.last
    else:
        found.state.waiting.reason = waiting_reason(state, c)
        if state.opening_message:
            found.state.waiting.message = state.opening_message
    if last is not None:
        found.lastState.terminated.CopyFrom(_terminated(last, found.containerID))


def container_id(uid: str, name: str, run: int) -> str:
    """The containerID of a run."""
    return f"orchestra://{uid}/{name}/{run}"


def _terminated(ended: Termination, newest: str) -> core.ContainerStateTerminated:
    """Returns the status of a run that has ended.

    Its containerID is derived from `newest`, the containerID of the container's newest run.
    """
    found = core.ContainerStateTerminated(
        exitCode=ended.code, reason=ended.reason, containerID=f"{newest.rpartition('/')[0]}/{ended.run}"
    )
    if ended.signal:
        found.signal = ended.signal
    if ended.message:
        found.message = ended.message
    found.startedAt.CopyFrom(time_from_ns(ended.started_ns))
    found.finishedAt.CopyFrom(time_from_ns(ended.finished_ns))
    return found


def _conditions(
    state: PodState, pod: core.Pod, status: core.PodStatus, previous: core.PodStatus, now_ns: int
) -> None:
    before = {c.type: c for c in previous.conditions}
    others = {c.type: c for c in pod.status.conditions if c.type not in AGENT_CONDITIONS}

    def put(kind: str, holds: bool, reason: str = "", message: str = "") -> None:
        condition = status.conditions.add(type=kind, status="True" if holds else "False")
        if not holds or reason:
            condition.reason = reason
        if not holds and message:
            condition.message = message
        if pod.metadata.generation:
            condition.observedGeneration = pod.metadata.generation
        old = before.get(kind)
        same = old is not None and old.status == condition.status
        changed: meta.Time = old.lastTransitionTime if same and old is not None else time_from_ns(now_ns)
        condition.lastTransitionTime.CopyFrom(changed)

    done = status.phase == "Succeeded"
    opened = state.stage in (Stage.RUNNING, Stage.DRAINING, Stage.STOPPING)
    put("PodReadyToStartContainers", opened)
    incomplete = [c.plan.name for c in state.inits if not c.passed]
    # Stays True when a sidecar restarts, or init containers run again.
    begun = any(c.runs or (c.phase is Phase.DONE and c.current is not None) for c in state.mains)
    if done or begun or not incomplete:
        put("Initialized", True, "PodCompleted" if done else "")
    else:
        message = f"containers with incomplete status: [{' '.join(incomplete)}]"
        put("Initialized", False, "ContainersNotInitialized", message)
    if state.stage is Stage.RESTARTING or "PodRestartInPlace" in before:
        put("PodRestartInPlace", state.stage is Stage.RESTARTING)
    if status.phase in FINISHED:
        reason = "PodCompleted" if done else "PodFailed"
        put("Ready", False, reason)
        put("ContainersReady", False, reason)
    else:
        watched = [*state.mains, *(c for c in state.inits if c.plan.sidecar)]
        unready = [c.plan.name for c in watched if not c.ready]
        message = f"containers with unready status: [{' '.join(unready)}]"
        gates = [why for gate in pod.spec.readinessGates if (why := _unmet_gate(gate, others))]
        stopping = state.stage is not Stage.RUNNING and state.stage is not Stage.OPENING
        if unready:
            put("Ready", False, "ContainersNotReady", message)
        elif gates:
            put("Ready", False, "ReadinessGatesNotReady", ", ".join(gates))
        elif stopping and not pod.metadata.HasField("deletionTimestamp"):
            # Nothing else would take this pod out of its Services. One that is being deleted stays ready, as
            # with the kubelet: its endpoints are terminating, and get traffic only if no others are left.
            put("Ready", False, "PodTerminating", "the pod is being stopped")
        else:
            put("Ready", True)
        put("ContainersReady", not unready, "ContainersNotReady" if unready else "", message)
    if state.failed is not None and is_eviction(*state.failed):
        put("DisruptionTarget", True, "TerminationByKubelet")
        status.conditions[-1].message = state.failed[1]
    if status.phase not in FINISHED and state.resize is not None and state.resize[0] == PENDING:
        put(PENDING, True, state.resize[1])
        status.conditions[-1].message = state.resize[2]
    if status.phase not in FINISHED and is_in_progress(state):
        put(IN_PROGRESS, True, "Error" if state.resize_error else "")
        if state.resize_error:
            status.conditions[-1].message = state.resize_error
        if state.resize_generation:
            status.conditions[-1].observedGeneration = state.resize_generation
    for condition in others.values():
        status.conditions.add().CopyFrom(condition)


def _unmet_gate(gate: core.PodReadinessGate, conditions: Mapping[str, core.PodCondition]) -> str:
    """Why a readiness gate does not hold, or ""."""
    found = conditions.get(gate.conditionType)
    if found is None:
        return f'corresponding condition of pod readiness gate "{gate.conditionType}" does not exist.'
    if found.status == "True":
        return ""
    return f'the status of pod readiness gate "{gate.conditionType}" is not "True", but {found.status}'

"""Builds the PodStatus that the agent reports, from the state of the pod's state machine.

It follows the kubelet's rules for the phase, the container statuses and the conditions. `Phase` is the state
of one container, not the pod's phase.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from orchestra.objects.nodes.declared_features import may_restart_all_containers
from orchestra.objects.pods.fencing import LEASE_LOST
from orchestra.objects.pods.network import POD_NETWORK_LOST
from orchestra.objects.pods.phases import (
    ACTIVE_REASON,
    FINISHED,
    PAUSE_FAILED_REASON,
    PAUSED_REASON,
    STATE_PREFIX,
    STOPPED_REASON,
)
from orchestra.objects.pods.qos import qos_class
from orchestra.objects.pods.readiness import (
    ALL_RESTARTING,
    HEALTH_CONDITION_PREFIX,
    STARTING,
    is_agent_condition,
)
from orchestra.objects.pods.resources import has_claims
from orchestra.objects.times import time_from_ns
from orchestra.pb import core, meta
from orchestra_agent.pod_model.lifecycle.events import is_eviction
from orchestra_agent.pod_model.lifecycle.resize import (
    IN_PROGRESS,
    PENDING,
    fill_pod_totals,
    from_amounts,
    is_in_progress,
)
from orchestra_agent.pod_model.lifecycle.states import (
    RESTARTING_ALL_REASON,
    ContainerState,
    Phase,
    PodState,
    Stage,
    Termination,
)
from orchestra_agent.pod_model.spec.environment import HostPort
from orchestra_agent.pod_model.spec.storage_limits import is_exceeded_limit_message

# The limit of all termination messages of a pod together, as in Kubernetes.
_MESSAGES_BYTES_MAX = 12 << 10
_FINISHED_REASONS = {"Succeeded": "PodCompleted", "Failed": "PodFailed"}


@dataclass(frozen=True, slots=True)
class StatusFacts:
    """The inputs of a pod's status that are not part of its state."""

    # The node's IP address.
    address: str
    # By container name: each declared port, with the port on which the container really listens for it.
    ports: Mapping[str, Sequence[HostPort]]
    # Why the agent would not notice the end of the containers, or "". They are then not reported as ready.
    why_unseen: str = ""


def phase_of(state: PodState) -> str:
    """Returns the pod's phase. Source: Kubernetes, "Pod Lifecycle", and the kubelet's getPhase."""
    is_over = state.stage in (Stage.CLOSING, Stage.CLOSED) or state.is_complete
    if is_over and not any(container.is_active for container in state.containers):
        succeeded = state.failure is None and all(container.succeeded for container in state.app_containers)
        return "Succeeded" if succeeded else "Failed"
    is_initialized = all(
        container.plan.is_sidecar or container.is_init_complete for container in state.init_containers
    )
    return (
        "Running"
        if is_initialized and not any(container.never_ran for container in state.app_containers)
        else "Pending"
    )


def is_preparing(state: PodState) -> bool:
    """Whether the pod is still Pending, and so far no step has failed and no container has exited.

    The report of such a status is delayed briefly, since a newer one is likely to follow.
    """
    return (
        phase_of(state) == "Pending"
        and state.stage in (Stage.OPENING, Stage.RUNNING)
        and not state.sandbox_error
        and not any(each.termination or each.start_blocked or each.is_held for each in state.containers)
    )


def status_of(
    state: PodState, pod: core.Pod, facts: StatusFacts, previous: core.PodStatus, now_ns: int
) -> core.PodStatus:
    """Returns the status to report. `previous` is the last reported status, for its timestamps."""
    status = core.PodStatus(phase=phase_of(state), observedGeneration=pod.metadata.generation)
    if has_claims(pod) and status.phase in FINISHED and state.stage is not Stage.CLOSED:
        # The claims of a finished pod are deallocated, which has to wait until their drivers have unprepared
        # them.
        status.phase = "Pending" if any(each.never_ran for each in state.app_containers) else "Running"
    if state.failure is not None and status.phase == "Failed":
        status.reason, status.message = state.failure
    status.qosClass = pod.status.qosClass or qos_class(pod.spec)
    start_time = next((s.startTime for s in (pod.status, previous) if s.HasField("startTime")), None)
    status.startTime.CopyFrom(start_time or time_from_ns(state.start_time_ns or now_ns))
    status.hostIP = facts.address
    status.hostIPs.add(ip=facts.address)
    # A pod that restarts after a reboot keeps its addresses. If its status omitted them, DNS and the
    # NetworkPolicies of other nodes would forget the pod, and another reboot would give it new addresses.
    if state.stage is not Stage.OPENING or any(container.run for container in state.containers):
        # `addresses` is empty if the pod has hostNetwork, or if the node has no pod network.
        for address in state.addresses or (facts.address,):
            status.podIPs.add(ip=address)
        status.podIP = status.podIPs[0].ip
    if not status.reason or any(container.run for container in state.containers):
        # A failed pod whose containers never ran gets no container statuses, so that `kubectl get pods` shows
        # the pod's own reason.
        _add_container_statuses(state, pod, facts, status)
        fill_pod_totals(status, state, pod)
    _add_conditions(state, pod, facts, status, previous, now_ns)
    return status


def _add_container_statuses(
    state: PodState, pod: core.Pod, facts: StatusFacts, status: core.PodStatus
) -> None:
    spec = pod.spec
    specs: dict[str, core.Container | core.EphemeralContainerCommon] = {
        container.name: container for container in (*spec.initContainers, *spec.containers)
    }
    specs |= {
        container.ephemeralContainerCommon.name: container.ephemeralContainerCommon
        for container in spec.ephemeralContainers
    }
    for containers, statuses in (
        (state.init_containers, status.initContainerStatuses),
        # The kubelet sorts app and ephemeral containers by name, and keeps init containers in their order.
        (_sorted_by_name(state.app_containers), status.containerStatuses),
        (_sorted_by_name(state.ephemeral_containers), status.ephemeralContainerStatuses),
    ):
        for container in containers:
            statuses.append(
                _container_status(state, container, specs[container.plan.name], facts, pod.metadata.uid)
            )


def _sorted_by_name(containers: list[ContainerState]) -> list[ContainerState]:
    return sorted(containers, key=lambda container: container.plan.name)


def _container_status(
    state: PodState,
    container: ContainerState,
    spec: core.Container | core.EphemeralContainerCommon,
    facts: StatusFacts,
    uid: str,
) -> core.ContainerStatus:
    name = container.plan.name
    # A regular init container is reported as ready once it has succeeded.
    ready = (
        container.succeeded
        if container.plan.is_regular_init
        else container.ready and not (container.plan.is_ephemeral or facts.why_unseen)
    )
    status = core.ContainerStatus(
        name=name,
        ready=ready,
        restartCount=container.restart_count,
        image=container.image or spec.image,
        # The name "" is the container's own image.
        imageID=dict(container.image_ids).get("", ""),
        started=container.startup_passed,
    )
    if spec.lifecycle.stopSignal:
        status.stopSignal = spec.lifecycle.stopSignal
    if container.run:
        status.containerID = container_id(uid, name, container.run)
    _fill_state(status, container, state)
    for part in (status.state, status.lastState):
        if part.terminated.message:
            limit = _MESSAGES_BYTES_MAX // len(state.containers)
            part.terminated.message = part.terminated.message.encode()[:limit].decode(errors="ignore")
    # `allocated` is None until the agent begins to run the pod, and always for an ephemeral container.
    if container.allocated:
        status.allocatedResources.MergeFrom(from_amounts(container.allocated).requests)
        # The resources in force in a running container's cgroup lag behind `allocated` during a resize.
        amounts = (container.applied or ()) if container.is_running else container.allocated
        status.resources.CopyFrom(from_amounts(amounts))
    elif container.allocated is not None or container.plan.is_ephemeral:
        # If the field is missing, Go clients assume that the node cannot resize pods, or dereference nil.
        status.resources.SetInParent()
    if container.user:
        # The tuple is (uid, primary gid, other gids...). `supplementalGroups` includes the primary gid.
        user = status.user.linux
        user.uid, user.gid = container.user[:2]
        user.supplementalGroups.extend(container.user[1:])
    for mount in spec.volumeMounts:
        mount_status = status.volumeMounts.add(name=mount.name, mountPath=mount.mountPath)
        if mount.readOnly:
            is_recursive = mount.recursiveReadOnly in ("Enabled", "IfPossible")
            mount_status.readOnly = True
            mount_status.recursiveReadOnly = "Enabled" if is_recursive else "Disabled"
    for port in facts.ports.get(name, ()):
        # `status.ports` is Orchestra's extension of ContainerStatus. If a pod has no IP address of its own,
        # the agent may assign a container a free port of the node in place of the declared one.
        entry = status.ports.add(
            containerPort=port.container_port,
            hostPort=port.host_port,
            hostIP=port.host or facts.address,
            protocol=port.protocol,
        )
        if port.name:
            entry.name = port.name
    return status


def waiting_reason(state: PodState, container: ContainerState) -> str:
    """Returns the `state.waiting.reason` of a container that is waiting."""
    if container.is_held and container.phase is Phase.WAITING:
        return STOPPED_REASON
    if container.start_blocked and container.phase in (Phase.BACKOFF, Phase.STARTING):
        return container.reason
    if container.phase is Phase.BACKOFF:
        return "CrashLoopBackOff"
    if _is_restarting_by_rule(state):
        return RESTARTING_ALL_REASON
    return "PodInitializing" if state.init_containers else "ContainerCreating"


def _fill_state(status: core.ContainerStatus, container: ContainerState, state: PodState) -> None:
    """Fills in `state` and `lastState`."""
    is_blocked = container.start_blocked and container.phase in (Phase.BACKOFF, Phase.STARTING)
    last = container.termination
    if container.is_running:
        status.state.running.startedAt.CopyFrom(time_from_ns(container.started_ns))
        last = container.last_termination
    elif (
        is_blocked
        or container.phase is Phase.BACKOFF
        or (container.phase is Phase.STARTING and container.message)
    ):
        status.state.waiting.reason = waiting_reason(state, container)
        status.state.waiting.message = container.message
    elif _is_restarting_by_rule(state) and not container.plan.is_ephemeral:
        status.state.waiting.reason = waiting_reason(state, container)
    elif container.termination is not None and container.phase is not Phase.WAITING:
        status.state.terminated.CopyFrom(_terminated_state(container.termination, status.containerID))
        last = container.last_termination
    else:
        status.state.waiting.reason = waiting_reason(state, container)
        if state.sandbox_error:
            status.state.waiting.message = state.sandbox_error
    if last is not None:
        status.lastState.terminated.CopyFrom(_terminated_state(last, status.containerID))


def container_id(uid: str, name: str, run: int) -> str:
    """Returns the containerID of one run of a container. `uid` is the pod's."""
    return f"orchestra://{uid}/{name}/{run}"


def _terminated_state(termination: Termination, newest_id: str) -> core.ContainerStateTerminated:
    """Returns the status of a run that has ended.

    Its containerID is derived from `newest_id`, the containerID of the container's newest run.
    """
    terminated = core.ContainerStateTerminated(
        exitCode=termination.code,
        reason=termination.reason,
        containerID=f"{newest_id.rpartition('/')[0]}/{termination.run}",
    )
    if termination.signal:
        terminated.signal = termination.signal
    if termination.message:
        terminated.message = termination.message
    terminated.startedAt.CopyFrom(time_from_ns(termination.started_ns))
    terminated.finishedAt.CopyFrom(time_from_ns(termination.finished_ns))
    return terminated


def _add_conditions(
    state: PodState,
    pod: core.Pod,
    facts: StatusFacts,
    status: core.PodStatus,
    previous: core.PodStatus,
    now_ns: int,
) -> None:
    """Adds the conditions that the agent owns to `status`, and copies all others from the pod."""
    previous_conditions = {condition.type: condition for condition in previous.conditions}
    other_conditions = {
        each.type: each for each in pod.status.conditions if not is_agent_condition(each.type)
    }

    def add_condition(condition_type: str, is_true: bool, reason: str = "", message: str = "") -> None:
        condition = status.conditions.add(type=condition_type, status="True" if is_true else "False")
        if not is_true or reason:
            condition.reason = reason
        if not is_true and message:
            condition.message = message
        if pod.metadata.generation:
            condition.observedGeneration = pod.metadata.generation
        old = previous_conditions.get(condition_type)
        is_unchanged = old is not None and old.status == condition.status
        transition_time: meta.Time = (
            old.lastTransitionTime if is_unchanged and old is not None else time_from_ns(now_ns)
        )
        condition.lastTransitionTime.CopyFrom(transition_time)

    succeeded = status.phase == "Succeeded"
    has_sandbox = state.stage in (Stage.RUNNING, Stage.DRAINING, Stage.STOPPING)
    add_condition("PodReadyToStartContainers", has_sandbox)
    incomplete = [
        container.plan.name for container in state.init_containers if not container.is_init_complete
    ]
    # Initialized stays True when a sidecar restarts, or when the init containers run again.
    app_has_started = any(
        container.is_running or (container.phase is Phase.DONE and container.termination is not None)
        for container in state.app_containers
    )
    if succeeded or app_has_started or not incomplete:
        add_condition("Initialized", True, "PodCompleted" if succeeded else "")
    else:
        message = f"containers with incomplete status: [{' '.join(incomplete)}]"
        add_condition("Initialized", False, "ContainersNotInitialized", message)
    if _is_restarting_by_rule(state):
        add_condition(ALL_RESTARTING, True, "RestartAllContainersStarted")
        status.conditions[-1].message = "container exited with restart policy rule"
    elif may_restart_all_containers(pod.spec):
        add_condition(ALL_RESTARTING, False, _FINISHED_REASONS.get(status.phase, ""))
    if status.phase in FINISHED:
        reason = _FINISHED_REASONS[status.phase]
        add_condition("Ready", False, reason)
        add_condition("ContainersReady", False, reason)
    elif facts.why_unseen:
        message = f"the node cannot see the pod's containers: {facts.why_unseen}"
        add_condition("Ready", False, "ContainerStatusUnknown", message)
        add_condition("ContainersReady", False, "ContainerStatusUnknown", message)
    else:
        app_and_sidecars = [
            *state.app_containers,
            *(container for container in state.init_containers if container.plan.is_sidecar),
        ]
        unready = [container.plan.name for container in app_and_sidecars if not container.ready]
        message = f"containers with unready status: [{' '.join(unready)}]"
        unmet_gates = [
            why for gate in pod.spec.readinessGates if (why := _unmet_gate(gate, other_conditions))
        ]
        stopping = state.stage is not Stage.RUNNING and state.stage is not Stage.OPENING
        if unready:
            add_condition("Ready", False, "ContainersNotReady", message)
        elif unmet_gates:
            add_condition("Ready", False, "ReadinessGatesNotReady", ", ".join(unmet_gates))
        elif stopping and not pod.metadata.HasField("deletionTimestamp"):
            # The pod is stopping but has not been deleted, so its Services would keep sending it traffic if
            # it stayed ready. A deleted pod does stay ready, as with the kubelet: its endpoints are marked as
            # terminating, and get traffic only if no other endpoints are left.
            add_condition("Ready", False, "PodTerminating", "the pod is being stopped")
        else:
            add_condition("Ready", True)
        add_condition("ContainersReady", not unready, "ContainersNotReady" if unready else "", message)
    for container in state.containers:
        if not container.plan.has_docker_options:
            continue
        health_type = HEALTH_CONDITION_PREFIX + container.plan.name
        if container.health is not None:
            add_condition(
                health_type, container.health.is_ready, container.health.status, container.health.output
            )
        elif not container.is_running:
            # A running container without `health` was started by an agent that ignored its Docker options.
            add_condition(health_type, False, STARTING)
        reason, message = _answer_to_requests(container)
        add_condition(STATE_PREFIX + container.plan.name, True, reason)
        if message:
            status.conditions[-1].message = message
    if state.failure is not None and _is_disruption(*state.failure):
        add_condition("DisruptionTarget", True, "TerminationByKubelet")
        status.conditions[-1].message = state.failure[1]
    if status.phase not in FINISHED and state.resize_condition is not None:
        resize_type, reason, message = state.resize_condition
        # The checkpoint of a pod that has outlived upgrades may have IN_PROGRESS here, which is ignored.
        if resize_type == PENDING:
            add_condition(PENDING, True, reason)
            status.conditions[-1].message = message
    if status.phase not in FINISHED and is_in_progress(state):
        add_condition(IN_PROGRESS, True, "Error" if state.resize_error else "")
        if state.resize_error:
            status.conditions[-1].message = state.resize_error
        if state.resize_generation:
            status.conditions[-1].observedGeneration = state.resize_generation
    for condition in other_conditions.values():
        status.conditions.add().CopyFrom(condition)


def _is_restarting_by_rule(state: PodState) -> bool:
    return state.stage is Stage.RESTARTING and not state.replaces_sandbox


def _is_disruption(reason: str, message: str) -> bool:
    """Whether the node has ended a pod for reasons of its own, and not for exceeding the pod's limits."""
    if reason in (LEASE_LOST, POD_NETWORK_LOST):
        return True
    return is_eviction(reason, message) and not is_exceeded_limit_message(message)


def _answer_to_requests(container: ContainerState) -> tuple[str, str]:
    """Returns the reason and the message of a container's state condition."""
    if container.pause_error:
        return PAUSE_FAILED_REASON, container.pause_error
    if container.is_held and container.phase is Phase.WAITING:
        return STOPPED_REASON, container.sent_signal
    return PAUSED_REASON if container.is_frozen else ACTIVE_REASON, container.sent_signal


def _unmet_gate(gate: core.PodReadinessGate, conditions: Mapping[str, core.PodCondition]) -> str:
    """Returns why a readiness gate is not satisfied, or "" if it is."""
    condition = conditions.get(gate.conditionType)
    if condition is None:
        return f'corresponding condition of pod readiness gate "{gate.conditionType}" does not exist.'
    if condition.status == "True":
        return ""
    return f'the status of pod readiness gate "{gate.conditionType}" is not "True", but {condition.status}'

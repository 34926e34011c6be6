"""Checkpoints: a pod's state as JSON, from which a restarted agent continues to run the pod.

The pod's worker saves a checkpoint before it acts on a change of state, for example by starting a container.
Checkpoints are kept in the spawner's memory, so they last as long as the containers, and cause no disk
writes. After a reboot there are none, and `machine_from_status` rebuilds the state.

Other releases of the agent read these checkpoints, so the JSON keys must never change.
"""

import base64
import json
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import fields
from enum import Enum
from types import MappingProxyType
from typing import Any

from orchestra.objects.pods.phases import FINISHED, STOPPED, STOPPED_REASON, requested_state
from orchestra.objects.times import ns_of
from orchestra.pb import PARSE_ERRORS, core
from orchestra_agent.pod_model.lifecycle.health import Health, HealthCheck
from orchestra_agent.pod_model.lifecycle.machine import PodMachine
from orchestra_agent.pod_model.lifecycle.plans import BackoffPlan, ProbeType, plan_of
from orchestra_agent.pod_model.lifecycle.states import (
    RESTARTING_ALL_REASON,
    ContainerState,
    Phase,
    PodState,
    Stage,
    Termination,
)
from orchestra_agent.pod_model.lifecycle.unknown_exits import SPAWNER_LOST, UnknownExit
from orchestra_agent.pod_model.spec.environment import HostPort

_VERSION = 2
# Attributes of PodState that are not stored, because they are rebuilt from the pod's manifest.
_DERIVED_ATTRIBUTES = frozenset(
    ("plan", "init_containers", "app_containers", "ephemeral_containers", "stop_timeout_ns")
)
# The JSON key of each attribute of PodState or ContainerState that is not stored under its own name.
_KEY_BY_ATTRIBUTE: Mapping[str, str] = MappingProxyType({
    "failure": "failed",
    "grace_ends_ns": "stop_at_ns",
    "last_termination": "last",
    "post_start_done": "post_started",
    "probe_forces_restart": "must_restart",
    "resize_condition": "resize",
    "restart_at_ns": "again_at_ns",
    "restart_requested": "anew",  # released name, which must stay although ./scripts/check bans it
    "run_began_ns": "attempt_ns",
    "sandbox_error": "opening_message",
    "selected_by_policy": "was_selected",
    "start_blocked": "config_refused",
    "start_monotonic_ns": "begun_monotonic_ns",
    "start_time_ns": "begun_ns",
    "startup_passed": "started_up",
    "termination": "current",
})  # fmt: skip
_ATTRIBUTE_BY_KEY: Mapping[str, str] = MappingProxyType({
    key: attribute for attribute, key in _KEY_BY_ATTRIBUTE.items()
})  # fmt: skip
# Attributes of ContainerState that few containers use. They are not stored while they are None or 0.
_OPTIONAL_ATTRIBUTES = (
    "applied_pod_level", "health", "is_frozen", "pause_error", "requested_state", "sent_signal",
    "stop_reason", "used_restarts", "wants_freeze",
)  # fmt: skip
# Likewise for PodState.
_OPTIONAL_POD_ATTRIBUTES = (
    "allocated",
    "applied",
    "has_port_guard",
    "predates_pod_network",
    "replaces_sandbox",
)
# The types of nearly all values. They are tested first, because every event of a pod saves a checkpoint.
_JSON_TYPES = frozenset((type(None), bool, int, str))
# The dataclasses that a state contains, by the class name under which the values of their fields are stored.
_RECORDS: Mapping[str, Callable[..., object]] = MappingProxyType({
    record.__name__: record for record in (Termination, Health, HealthCheck)
})  # fmt: skip
# The enums that a state contains, by the class name under which their values are stored.
_ENUMS: Mapping[str, Callable[[str], Enum]] = MappingProxyType({
    enum.__name__: enum for enum in (Stage, Phase)
})  # fmt: skip


def dump(state: PodState, pod: core.Pod, ports: Mapping[str, Sequence[HostPort]]) -> str:
    """Returns a checkpoint of the state, the manifest and the ports. Equal states give equal text.

    `ports` has each container's ports, by the container's name. Unlike in Kubernetes, the node may assign a
    container another port than its containerPort, to avoid a conflict.
    """
    return json.dumps({
        "version": _VERSION,
        "pod": base64.b64encode(pod.SerializeToString(deterministic=True)).decode(),
        "machine": {
            _KEY_BY_ATTRIBUTE.get(name, name): _encode_value(value)
            for name, value in vars(state).items()
            if name not in _DERIVED_ATTRIBUTES
            and (value not in (None, False) or name not in _OPTIONAL_POD_ATTRIBUTES)
        },
        "ports": {
            name: [[getattr(port, field.name) for field in fields(port)] for port in container_ports]
            for name, container_ports in ports.items()
        },
        "containers": {container.plan.name: _dump_container(container) for container in state.containers},
    })  # fmt: skip


def _dump_container(container: ContainerState) -> dict[str, object]:
    stored = {
        _KEY_BY_ATTRIBUTE.get(name, name): _encode_value(getattr(container, name))
        for name in container.__slots__
        if name not in ("plan", "probe_results")
    }
    for name in _OPTIONAL_ATTRIBUTES:
        if not stored[name]:
            del stored[name]
    # `times` counts how often in a row a probe has had its last result. It is capped at the larger of the
    # probe's thresholds, so that the checkpoint does not change with every probe.
    stored["results"] = [
        [probe.value, passed, min(times, max(plan.success_threshold, plan.failure_threshold))]
        for probe, (passed, times) in container.probe_results.items()
        if (plan := container.plan.probes.get(probe)) is not None
    ]
    return stored


def _encode_value(value: object) -> object:
    """Converts an attribute's value for JSON. A type that JSON lacks becomes `{type name: content}`."""
    if type(value) in _JSON_TYPES:
        return value
    if isinstance(value, Enum):
        return {type(value).__name__: value.value}
    if isinstance(value, (Termination, Health, HealthCheck)):
        return {type(value).__name__: [_encode_value(getattr(value, each.name)) for each in fields(value)]}
    if isinstance(value, tuple):
        return {"tuple": [_encode_value(each) for each in value]}
    if isinstance(value, (int, str)):
        return value
    raise TypeError(f"a pod's state has a {type(value).__name__}, which a checkpoint cannot hold")


def _decode_value(encoded: Any) -> object:
    """The inverse of `_encode_value`."""
    if not isinstance(encoded, dict):
        return encoded
    ((type_name, content),) = encoded.items()
    if type_name == "tuple":
        return tuple(_decode_value(each) for each in content)
    if type_name in _RECORDS:
        return _RECORDS[type_name](*map(_decode_value, content))
    return _ENUMS[type_name](content)


def load(text: str, backoff: BackoffPlan) -> tuple[PodMachine, core.Pod, dict[str, list[HostPort]]]:
    """Reads a checkpoint. Returns the pod's state machine, its manifest, and the ports of each container.

    Unknown fields are ignored and missing ones keep their defaults, since another release may have saved it.
    Raises: ValueError, KeyError or TypeError if the text is not a checkpoint.
    """
    data = json.loads(text)
    if data["version"] != _VERSION:
        raise ValueError(f"checkpoint version {data['version']} is not {_VERSION}")
    pod = core.Pod()
    try:
        pod.ParseFromString(base64.b64decode(data["pod"]))
    except PARSE_ERRORS as error:
        raise ValueError(f"the pod in the checkpoint cannot be read: {error}") from error
    machine = PodMachine(plan_of(pod, backoff))
    _restore(machine.state, data["machine"], vars(machine.state))
    machine.state.predates_pod_network |= "addresses" not in data["machine"]
    for container in machine.state.containers:
        stored = data["containers"].get(container.plan.name, {"results": []})
        results = stored.pop("results")
        _restore(container, stored, container.__slots__)
        container.probe_results = {ProbeType(probe): (passed, times) for probe, passed, times in results}
    ports = {name: [HostPort(*entry) for entry in entries] for name, entries in data["ports"].items()}
    return machine, pod, ports


def _restore(state: object, data: Mapping[str, object], attributes: Container[str]) -> None:
    """Sets the attributes of `state` from stored data, and skips fields that are not in `attributes`."""
    for key, value in data.items():
        name = _ATTRIBUTE_BY_KEY.get(key, key)
        if name in attributes:
            setattr(state, name, _decode_value(value))


def machine_from_status(
    pod: core.Pod, backoff: BackoffPlan, now_ns: int, unknown_exit: UnknownExit = SPAWNER_LOST
) -> PodMachine | None:
    """Rebuilds a state machine from the status of a pod whose containers are gone, as after a reboot.

    Returns None if the pod has never run. The real exit status of the containers that were running is
    unknown, so `unknown_exit` is recorded instead. By default it says that they were killed because the
    spawner died. A caller that knows of another cause passes that.
    """
    pod_status = pod.status
    statuses = (
        *pod_status.initContainerStatuses,
        *pod_status.containerStatuses,
        *pod_status.ephemeralContainerStatuses,
    )
    started = {status.name: status for status in statuses if status.containerID}
    is_finished = pod_status.phase in FINISHED
    if not started and not is_finished:
        return None
    machine = PodMachine(plan_of(pod, backoff))
    state = machine.state
    state.addresses = addresses_in(pod_status)
    state.start_time_ns = ns_of(pod_status.startTime) if pod_status.HasField("startTime") else now_ns
    for container in state.containers:
        if container.plan.has_docker_options:
            container.requested_state = requested_state(pod, container.plan.name)
        if container.plan.name in started:
            status = started[container.plan.name]
            # Runs are numbered from 1.
            container.run = status.restartCount + 1
            container.phase = Phase.RUNNING
            if status.state.HasField("terminated"):
                container.phase = Phase.DONE
                container.termination = _read_termination(status.state.terminated, container.run)
            elif status.state.waiting.reason == RESTARTING_ALL_REASON:
                container.phase = Phase.DONE
                container.termination = _read_termination(status.lastState.terminated, container.run)
            elif status.state.waiting.reason == STOPPED_REASON:
                # If the annotation is gone by now, the worker releases the container.
                container.requested_state = STOPPED
                container.phase = Phase.WAITING
                container.termination = _read_termination(status.lastState.terminated, container.run)
    state.stage = Stage.CLOSED if is_finished else Stage.RUNNING
    state.failure = (pod_status.reason, pod_status.message) if is_finished and pod_status.reason else None
    # No container has survived, so this ends those marked as RUNNING above.
    machine.mark_containers_lost(now_ns, unknown_exit)
    return machine


def later_status(on_disk: core.PodStatus, in_api: core.PodStatus) -> core.PodStatus:
    """Returns the status that shows more of a pod's life, or `on_disk` if both show as much.

    Either can be outdated after a reboot. The API lacks the changes from while no master was reachable, and
    the disk lacks those of the last moments before a power cut.
    """
    return max(on_disk, in_api, key=_progress)


def _progress(status: core.PodStatus) -> tuple[bool, int, int, int]:
    """Returns whether a pod has finished, and its numbers of runs, exited containers and running ones."""
    started = [
        each for each in (*status.initContainerStatuses, *status.containerStatuses) if each.containerID
    ]
    runs = sum(each.restartCount + 1 for each in started)
    exited = sum(each.state.HasField("terminated") for each in started)
    running = sum(each.state.HasField("running") for each in started)
    return status.phase in FINISHED, runs, exited, running


def addresses_in(status: core.PodStatus) -> tuple[str, ...]:
    """Returns the IP addresses in a pod's status, or none if the pod just uses its node's address."""
    return tuple(each.ip for each in status.podIPs) if status.podIP != status.hostIP else ()


def _read_termination(status: core.ContainerStateTerminated, run: int) -> Termination:
    started = ns_of(status.startedAt)
    finished = ns_of(status.finishedAt)
    return Termination(status.exitCode, status.signal, status.reason, status.message, started, finished, run)

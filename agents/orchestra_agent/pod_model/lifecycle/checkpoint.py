"""Checkpoints: a pod's state as text, from which a restarted agent continues.

The spawner holds them in memory. It lives as long as the containers, and an SD card is spared the writes.
"""

import base64
import json
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import fields
from enum import Enum
from types import MappingProxyType
from typing import Any

from google.protobuf.message import DecodeError

from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.times import ns_of
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle.machine import PodMachine
from orchestra_agent.pod_model.lifecycle.plans import BackoffPlan, Probe, plan_of
from orchestra_agent.pod_model.lifecycle.states import ContainerState, Phase, PodState, Stage, Termination
from orchestra_agent.pod_model.lifecycle.unknown_exits import SPAWNER_LOST, UnknownExit
from orchestra_agent.pod_model.spec.environment import HostPort

_VERSION = 2
# Fields of PodState that follow from the pod's manifest.
_DERIVED = frozenset(("plan", "inits", "mains", "ephemerals"))
_ENUMS: Mapping[str, Callable[[str], Enum]] = MappingProxyType({
    kind.__name__: kind for kind in (Stage, Phase, Probe)
})  # fmt: skip


def dump(state: PodState, pod: core.Pod, ports: Mapping[str, Sequence[HostPort]]) -> str:
    """Writes a checkpoint with every field of the state. The same state gives the same text."""
    return json.dumps({
        "version": _VERSION,
        "pod": base64.b64encode(pod.SerializeToString(deterministic=True)).decode(),
        "machine": {
            name: _plain(value) for name, value in vars(state).items() if name not in _DERIVED
        },
        "ports": {
            name: [[getattr(port, field.name) for field in fields(port)] for port in found]
            for name, found in ports.items()
        },
        "containers": {c.plan.name: _dump_container(c) for c in state.containers},
    })  # fmt: skip


def _dump_container(c: ContainerState) -> dict[str, Any]:
    found = {name: _plain(getattr(c, name)) for name in c.__slots__ if name not in ("plan", "results")}
    # Counts stop at the threshold, so that the checkpoint does not change with every probe.
    found["results"] = [
        [probe.value, passed, min(times, max(plan.success_threshold, plan.failure_threshold))]
        for probe, (passed, times) in c.results.items()
        if (plan := c.plan.probes.get(probe)) is not None
    ]
    return found


def _plain(value: Any) -> Any:
    if isinstance(value, Enum):
        return {type(value).__name__: value.value}
    if isinstance(value, Termination):
        return {"Termination": [getattr(value, each.name) for each in fields(value)]}
    if isinstance(value, tuple):
        return {"tuple": [_plain(each) for each in value]}
    if value is None or isinstance(value, (bool, int, str)):
        return value
    raise TypeError(f"a pod's state has a {type(value).__name__}, which a checkpoint cannot hold")


def _value(plain: Any) -> Any:
    if not isinstance(plain, dict):
        return plain
    ((kind, inside),) = plain.items()
    if kind == "tuple":
        return tuple(_value(each) for each in inside)
    return Termination(*inside) if kind == "Termination" else _ENUMS[kind](inside)


def load(text: str, backoff: BackoffPlan) -> tuple[PodMachine, core.Pod, dict[str, list[HostPort]]]:
    """Reads a checkpoint: the machine, its pod and its ports.

    Unknown fields are ignored, and missing ones keep their defaults, so that versions can differ.
    Raises: ValueError, KeyError, TypeError for text that is no checkpoint.
    """
    data = json.loads(text)
    if data["version"] != _VERSION:
        raise ValueError(f"checkpoint version {data['version']} is not {_VERSION}")
    pod = core.Pod()
    try:
        pod.ParseFromString(base64.b64decode(data["pod"]))
    except DecodeError as error:
        raise ValueError(f"the pod in the checkpoint cannot be read: {error}") from error
    machine = PodMachine(plan_of(pod, backoff))
    _restore(machine.state, data["machine"], vars(machine.state))
    for c in machine.state.containers:
        stored = data["containers"].get(c.plan.name, {"results": []})
        results = stored.pop("results")
        _restore(c, stored, c.__slots__)
        c.results = {Probe(probe): (passed, times) for probe, passed, times in results}
    ports = {name: [HostPort(*entry) for entry in found] for name, found in data["ports"].items()}
    return machine, pod, ports


def _restore(state: object, data: Mapping[str, Any], known: Container[str]) -> None:
    for name, value in data.items():
        if name in known:
            setattr(state, name, _value(value))


def from_status(
    pod: core.Pod, backoff: BackoffPlan, now_ns: int, lost: UnknownExit = SPAWNER_LOST
) -> PodMachine | None:
    """A machine for a pod that ran before a reboot, built from its status. None for a pod that never ran.

    lost: the exit to record for containers that were running (see PodMachine.lose_all).
    """
    known = pod.status
    statuses = (*known.initContainerStatuses, *known.containerStatuses, *known.ephemeralContainerStatuses)
    seen = {status.name: status for status in statuses if status.containerID}
    over = known.phase in FINISHED
    if not seen and not over:
        return None
    machine = PodMachine(plan_of(pod, backoff))
    state = machine.state
    state.addresses = addresses_in(known)
    state.begun_ns = ns_of(known.startTime) if known.HasField("startTime") else now_ns
    for c in state.containers:
        if c.plan.name in seen:
            status = seen[c.plan.name]
            c.run = status.restartCount + 1
            c.phase = Phase.RUNNING
            if status.state.HasField("terminated"):
                c.phase = Phase.DONE
                c.current = _read_termination(status.state.terminated, c.run)
    state.stage = Stage.CLOSED if over else Stage.RUNNING
    state.failed = (known.reason, known.message) if over and known.reason else None
    machine.lose_all(now_ns, lost)
    return machine


def addresses_in(status: core.PodStatus) -> tuple[str, ...]:
    """A pod's own addresses; none if it shares the node's network."""
    return tuple(each.ip for each in status.podIPs) if status.podIP != status.hostIP else ()


def _read_termination(status: core.ContainerStateTerminated, run: int) -> Termination:
    started = ns_of(status.startedAt)
    finished = ns_of(status.finishedAt)
    return Termination(status.exitCode, status.signal, status.reason, status.message, started, finished, run)

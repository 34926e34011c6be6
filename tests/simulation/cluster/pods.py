"""A pod on a simulated node: the real pod state machine with simulated containers.

Annotations of the pod (see Behaviour) and chance decide what its containers do.
"""

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING

from orchestra.base.units import NS_PER_SECOND as NS
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle import events, instructions
from orchestra_agent.pod_model.lifecycle.machine import PodMachine
from orchestra_agent.pod_model.lifecycle.plans import ProbeType
from orchestra_agent.pod_model.lifecycle.status import StatusFacts, status_of
from orchestra_agent.pod_model.spec.environment import HostPort

if TYPE_CHECKING:
    from tests.simulation.cluster.node import Node


@dataclass(frozen=True, slots=True)
class Behaviour:
    """The behaviour of a pod's containers, from annotations: sim/ready-ms (never if negative), sim/crash-ms
    (exits after this time, 0: never), sim/exit (the exit code), sim/deaf (ignores SIGTERM).
    """

    ready_ms: int = 0
    crash_ms: int = 0
    exit: int = 1
    deaf: bool = False

    @classmethod
    def of(cls, pod: core.Pod) -> "Behaviour":
        said = pod.metadata.annotations
        return cls(
            int(said.get("sim/ready-ms", "0")),
            int(said.get("sim/crash-ms", "0")),
            int(said.get("sim/exit", "1")),
            said.get("sim/deaf", "") == "true",
        )


class ModelPod:
    """A pod on a node: performs the actions of its state machine, with realistic delays."""

    def __init__(self, node: "Node", pod: core.Pod, machine: PodMachine) -> None:
        self.node = node
        self.pod = pod
        self.machine = machine
        self.finished = False
        self.is_sandbox_closed = False
        self.behaviour = Behaviour.of(pod)
        self.running: set[tuple[str, int]] = set()
        self._status = core.PodStatus()
        self._status.CopyFrom(pod.status)
        self._timers: dict[object, asyncio.TimerHandle] = {}
        self._probes: dict[str, asyncio.TimerHandle] = {}
        self._ports = {
            container.name: [
                HostPort(p.name, p.containerPort, p.hostPort or node.free_port(), p.protocol or "TCP")
                for p in container.ports
            ]
            for container in pod.spec.containers
        }

    def now(self) -> events.Moment:
        clock = self.node.clock
        return events.Moment(clock.wall_ns(), clock.monotonic_ns())

    def step(self, event: events.Event) -> None:
        """Passes an event to the state machine."""
        if not self.finished and self.node.up:
            self.do(self.machine.step(event, self.now()))

    def do(self, instructions: list[instructions.Instruction]) -> None:
        for instruction in instructions:
            self._do(instruction)

    def _later(self, most_ms: float, event: events.Event) -> None:
        seconds = self.node.work_seconds(most_ms)
        self.node.loop.call_later(seconds, self.step, event)

    def _do(self, said: instructions.Instruction) -> None:
        loop = self.node.loop
        match said:
            case instructions.ReportStatus():
                self.node.report(self.report())
            case instructions.OpenSandbox():
                failed = self.node.rng.random() < self.node.failures
                event = events.SandboxFailed("no room") if failed else events.SandboxOpened()
                self.is_sandbox_closed = False
                self.node.set_up_volumes(self, lambda: self._later(10.0, event))
            case instructions.CloseSandbox():
                self.is_sandbox_closed = True
                self._stop_timers()
                self._later(5.0, events.SandboxClosed())
            case instructions.StartContainer():
                if self.node.rng.random() < self.node.failures:
                    self._later(
                        10.0, events.StartFailed(said.container, said.run, "StartError", "no such file")
                    )
                else:
                    loop.call_later(self.node.work_seconds(20.0), self._started, said)
            case instructions.SignalContainer():
                if self.machine.state.deleted:
                    self.node.told_to_stop(self)
                if self.behaviour.deaf:
                    return
                loop.call_later(self.node.work_seconds(30.0), self.exit, said.container, said.run, 143, 15)
            case instructions.KillContainer():
                loop.call_later(self.node.work_seconds(2.0), self.exit, said.container, said.run, 137, 9)
            case instructions.StartProbes():
                self._probe(said)
            case instructions.StopProbes():
                probe = self._probes.pop(said.container, None)
                if probe is not None:
                    probe.cancel()
            case instructions.SetTimer():
                key = (said.timer, said.container)
                if (old := self._timers.pop(key, None)) is not None:
                    old.cancel()
                fired = events.TimerFired(said.timer, said.container, said.run)
                self._timers[key] = loop.call_later(said.after_ns / NS, self.step, fired)
            case instructions.RecordEvent():
                self.node.record(self.pod, said)
            case instructions.RemovePod():
                self.finished = True
                self.node.report(self.report())
                self.node.forget(self)

    def abandon_sandbox(self) -> None:
        """The pod has ended while it waited for its volumes."""
        self.step(events.SandboxFailed("its volumes are not mounted"))

    def _started(self, said: instructions.StartContainer) -> None:
        if not self.node.up or self.finished:
            return
        self.node.began(self, said.container, said.run)
        self.running.add((said.container, said.run))
        self.step(events.Started(said.container, said.run, self.node.clock.wall_ns()))
        if self.behaviour.crash_ms:
            seconds = self.behaviour.crash_ms * (0.5 + self.node.rng.random()) / 1000
            code = self.behaviour.exit
            self.node.loop.call_later(seconds, self.exit, said.container, said.run, code, 0)

    def exit(self, container: str, run: int, code: int, signal: int) -> None:
        """The process exits, if it still runs."""
        if (container, run) in self.running and self.node.up:
            self.running.discard((container, run))
            self.step(events.Exited(container, run, code, signal, self.node.clock.wall_ns()))

    def _probe(self, said: instructions.StartProbes) -> None:
        if self.behaviour.ready_ms < 0:
            return
        result = events.ProbeResult(said.container, said.run, ProbeType.READINESS, True)
        seconds = self.behaviour.ready_ms * (0.5 + self.node.rng.random()) / 1000
        handle = self.node.loop.call_later(seconds, self.step, result)
        self._probes[said.container] = handle

    def flap(self) -> None:
        """The readiness probe fails for a while."""
        for state in self.machine.state.app_containers:
            if ProbeType.READINESS in state.plan.probes and state.ready:
                name, run, kind = state.plan.name, state.run, ProbeType.READINESS
                for _ in range(state.plan.probes[kind].failure_threshold):
                    self.step(events.ProbeResult(name, run, kind, False, "no answer"))
                self._probe(instructions.StartProbes(name, run, True))

    def _stop_timers(self) -> None:
        for handle in (*self._timers.values(), *self._probes.values()):
            handle.cancel()
        self._timers.clear()
        self._probes.clear()

    def vanish(self) -> None:
        """The node has failed."""
        self._stop_timers()
        self.running.clear()
        self.finished = True

    def report(self) -> wire.PodReport:
        """The current status."""
        facts = StatusFacts(self.node.address, self._ports)
        self._status = status_of(self.machine.state, self.pod, facts, self._status, self.node.clock.wall_ns())
        meta = self.pod.metadata
        return wire.PodReport(
            namespace=meta.namespace,
            name=meta.name,
            uid=meta.uid,
            status=self._status,
            finished=self.finished,
        )

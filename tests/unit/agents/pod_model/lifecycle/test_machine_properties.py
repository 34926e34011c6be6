"""Invariants of the pod state machine, for any order of events."""

import random
from collections.abc import Sequence
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from orchestra.base.units import NS_PER_SECOND as NS
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle import checkpoint
from orchestra_agent.pod_model.lifecycle.events import (
    ContainersAdded,
    Event,
    Exited,
    Moment,
    PodDeleted,
    PostStartDone,
    PreStopDone,
    ProbeResult,
    SandboxClosed,
    SandboxFailed,
    SandboxOpened,
    Started,
    StartFailed,
    Timer,
    TimerFired,
)
from orchestra_agent.pod_model.lifecycle.instructions import (
    CloseSandbox,
    Instruction,
    KillContainer,
    OpenSandbox,
    RemovePod,
    ReportStatus,
    RunHook,
    SetTimer,
    SignalContainer,
    StartContainer,
)
from orchestra_agent.pod_model.lifecycle.machine import PodMachine
from orchestra_agent.pod_model.lifecycle.plans import BackoffPlan, ProbeType, ephemeral_plan, plan_of
from orchestra_agent.pod_model.lifecycle.states import Phase, Stage
from orchestra_agent.pod_model.lifecycle.status import StatusFacts, phase_of, status_of

DEBUGGER = core.EphemeralContainer(ephemeralContainerCommon=core.EphemeralContainerCommon(name="debugger"))
FACTS = StatusFacts("10.0.0.1", {})


class World:
    """Carries out instructions in random order, at once or much later, and checks the invariants."""

    def __init__(self, pod: core.Pod, rng: random.Random) -> None:
        self.pod = pod
        self.rng = rng
        self.machine = PodMachine(plan_of(pod, BackoffPlan()))
        # Receives the same events, and has to return the same instructions.
        self.twin: PodMachine | None = None
        self.time = 0
        self.pending: list[Event] = []
        self.timers: dict[tuple[Timer, str], TimerFired] = {}
        self.living: dict[str, int] = {}
        self.starts: dict[str, int] = {}
        self.out_of_time: set[str] = set()
        self.finished = False
        self.closed = False
        self.do(self.machine.begin(self.moment()))

    def moment(self) -> Moment:
        self.time += self.rng.randrange(2 * NS)
        return Moment(self.time, self.time)

    def do(self, instructions: Sequence[Instruction]) -> None:
        for i in instructions:
            match i:
                case OpenSandbox():
                    failed = self.rng.random() < 0.2
                    if self.rng.random() < 0.2:
                        self.pending.append(SandboxFailed("not yet", waits_for_volume=True))
                    self.pending.append(SandboxFailed("no") if failed else SandboxOpened())
                case CloseSandbox():
                    assert not self.living, "the sandbox is closed under a running container"
                    self.pending.append(SandboxClosed())
                    self.closed = True
                case StartContainer():
                    self.start(i)
                case SignalContainer() | KillContainer():
                    self.check_order(i)
                    if isinstance(i, KillContainer) or self.rng.random() < 0.7:
                        self.end(i.container, 137)
                case RunHook():
                    done = PreStopDone if i.is_pre_stop else PostStartDone
                    self.pending.append(done(i.container, i.run, self.rng.choice(["", "failed"])))
                case SetTimer():
                    self.timers[i.timer, i.container] = TimerFired(i.timer, i.container, i.run)
                case RemovePod():
                    self.finished = True

    def start(self, order: StartContainer) -> None:
        name = order.container
        assert not self.closed, "a container is started in a closed sandbox"
        assert name not in self.living, "two instances of one container"
        assert not any(isinstance(e, StartFailed) and e.container == name for e in self.pending), "unanswered"
        self.starts[name] = self.starts.get(name, 0) + 1
        self.out_of_time.discard(name)
        if self.rng.random() < 0.2:
            self.pending.append(StartFailed(name, order.run, "StartError", "no"))
        else:
            self.living[name] = order.run
            self.pending.append(Started(name, order.run, self.time))

    def check_order(self, order: SignalContainer | KillContainer) -> None:
        state = self.machine.state.container(order.container)
        assert state is not None
        if (
            state.plan.is_sidecar
            and self.machine.state.stage is Stage.STOPPING
            and isinstance(order, SignalContainer)
        ):
            mains = [c.plan.name for c in self.machine.state.app_containers if c.plan.name in self.living]
            assert not mains or order.container in self.out_of_time, "a sidecar ends before those it serves"

    def end(self, name: str, code: int) -> None:
        run = self.living.get(name)
        if run is not None and not any(isinstance(e, Exited) and e.container == name for e in self.pending):
            self.pending.append(Exited(name, run, code, 0, self.time))

    def tell(self, event: Event) -> None:
        now = self.moment()
        if isinstance(event, Exited):
            self.living.pop(event.container, None)
            self.out_of_time.discard(event.container)
        elif isinstance(event, TimerFired) and event.timer is Timer.GRACE:
            self.out_of_time.add(event.container)
        elif isinstance(event, PodDeleted) and not event.grace_ns:
            self.out_of_time |= set(self.living)
        asked = self.machine.step(event, now)
        if self.twin is not None:
            assert self.twin.step(event, now) == asked, event
        self.do(asked)

    def step(self) -> None:
        choice = self.rng.random()
        if choice < 0.5 and self.pending:
            self.tell(self.pending.pop(self.rng.randrange(len(self.pending))))
        elif choice < 0.65 and self.timers:
            self.tell(self.timers.pop(self.rng.choice(list(self.timers))))
        elif choice < 0.8 and self.living:
            self.end(self.rng.choice(list(self.living)), self.rng.choice([0, 1, 42]))
        elif choice < 0.95 and self.living:
            name = self.rng.choice(list(self.living))
            state = self.machine.state.container(name)
            assert state is not None
            for probe in state.plan.probes:
                self.tell(ProbeResult(name, state.run, probe, self.rng.random() < 0.5))
        elif not self.pod.spec.ephemeralContainers:
            self.pod.spec.ephemeralContainers.append(DEBUGGER)
            self.tell(ContainersAdded((ephemeral_plan(DEBUGGER),)))

    def settle(self) -> None:
        """Delivers all pending events and timers."""
        for _ in range(1000):
            if self.pending:
                self.tell(self.pending.pop(self.rng.randrange(len(self.pending))))
            elif self.timers:
                self.tell(self.timers.pop(self.rng.choice(list(self.timers))))
            else:
                return
        raise AssertionError("it never settles")

    def restore(self) -> PodMachine:
        return checkpoint.load(checkpoint.dump(self.machine.state, self.pod, {}), BackoffPlan())[0]

    def kill_agent(self) -> None:
        """Restarts the agent: outcomes are lost, but exits are delivered to the next one."""
        if self.machine.state.stage is Stage.OPENING or self.closed:
            return
        self.pending = [e for e in self.pending if isinstance(e, Exited)]
        self.timers.clear()
        self.machine = self.restore()
        told = {e.container for e in self.pending if isinstance(e, Exited)}
        missed: list[Event] = []
        for c in self.machine.state.containers:
            name = c.plan.name
            if c.phase is Phase.STARTING and name in self.living:
                missed.append(Started(name, c.run, self.time))
            elif c.is_active and name not in {*self.living, *told}:
                missed.append(Exited(name, c.run, 137, 9, self.time))
        self.do(self.machine.resume(self.moment()))
        for event in missed:
            self.tell(event)

    def reboot(self) -> None:
        """Reboots the machine: only the checkpoint is left."""
        self.pending.clear()
        self.timers.clear()
        self.living.clear()
        self.machine = self.restore()
        self.machine.mark_containers_lost(self.time)
        opening = self.machine.state.stage is Stage.OPENING
        self.do((self.machine.begin if opening else self.machine.resume)(self.moment()))


_POLICIES = st.sampled_from(["Always", "OnFailure", "Never"])


@st.composite
def containers(draw: st.DrawFn, name: str, *, init: bool = False) -> core.Container:
    found = core.Container(name=name)
    sidecar = init and draw(st.booleans())
    if sidecar:
        found.restartPolicy = "Always"
    elif not init and draw(st.booleans()):
        found.restartPolicy = draw(_POLICIES)
    if found.restartPolicy and draw(st.integers(0, 3)) == 0:
        action = draw(st.sampled_from(["Restart", "RestartAllContainers"]))
        found.restartPolicyRules.add(action=action).exitCodes.CopyFrom(
            core.ContainerRestartRuleOnExitCodes(operator=draw(st.sampled_from(["In", "NotIn"])), values=[42])
        )
    if sidecar or not init:
        for kind in draw(st.sets(st.sampled_from(list(ProbeType)))):
            probe: Any = getattr(found, f"{kind.value}Probe")
            probe.successThreshold = draw(st.integers(1, 2)) if kind is ProbeType.READINESS else 1
            probe.failureThreshold = draw(st.integers(1, 2))
        if draw(st.booleans()):
            found.lifecycle.postStart.sleep.seconds = 1
        if draw(st.booleans()):
            found.lifecycle.preStop.sleep.seconds = 1
    return found


@st.composite
def pods(draw: st.DrawFn) -> core.Pod:
    pod = core.Pod()
    pod.metadata.name, pod.metadata.namespace, pod.metadata.uid = "p", "default", "u"
    pod.spec.restartPolicy = draw(_POLICIES)
    pod.spec.activeDeadlineSeconds = draw(st.sampled_from([0, 60]))
    for i in range(draw(st.integers(0, 2))):
        pod.spec.initContainers.append(draw(containers(f"i{i}", init=True)))
    for i in range(draw(st.integers(1, 2))):
        pod.spec.containers.append(draw(containers(f"m{i}")))
    return pod


_RNG = st.randoms(use_true_random=False)
_GRACE = st.sampled_from([0, 5 * NS])


@given(pods(), _RNG, st.integers(0, 60), _GRACE, st.integers(0, 3))
def test_invariants_hold_in_any_order_of_events(
    pod: core.Pod, rng: random.Random, steps: int, grace_ns: int, kills: int
) -> None:
    world = World(pod, rng)
    for _ in range(kills + 1):
        for _ in range(steps // (kills + 1)):
            world.step()
        if kills:
            rng.choice([world.kill_agent, world.kill_agent, world.reboot])()
    may_begin_again = any(
        rule.all_containers for c in world.machine.state.containers for rule in c.plan.restart_rules
    )
    for c in world.machine.state.containers:
        if c.plan.restart_policy == "Never" and not c.plan.restart_rules and not may_begin_again:
            assert world.starts.get(c.plan.name, 0) <= 1, "started again in spite of Never"
    world.tell(PodDeleted(grace_ns))
    for _ in range(steps):
        world.step()
    world.settle()
    assert world.finished
    assert world.machine.state.stage is Stage.CLOSED
    assert phase_of(world.machine.state) in ("Succeeded", "Failed")
    assert not world.living


@given(pods(), _RNG, st.integers(0, 40), _GRACE)
def test_restored_machine_behaves_like_the_original(
    pod: core.Pod, rng: random.Random, steps: int, grace_ns: int
) -> None:
    world = World(pod, rng)
    for _ in range(steps):
        world.step()
    if rng.random() < 0.3:
        world.tell(PodDeleted(grace_ns))
    twin = world.restore()
    now = world.moment()
    before, after = (status_of(m.state, pod, FACTS, core.PodStatus(), 1) for m in (world.machine, twin))
    assert before == after
    asked = world.machine.resume(now)
    assert twin.resume(now) == asked
    world.do(asked)
    world.twin = twin
    for _ in range(steps):
        world.step()


@given(pods(), _RNG, st.integers(0, 60))
def test_ephemeral_container_does_not_affect_others(pod: core.Pod, rng: random.Random, steps: int) -> None:
    for container in (*pod.spec.containers, *pod.spec.initContainers):
        # A restart of all containers waits for ephemeral ones too.
        for rule in container.restartPolicyRules:
            rule.action = "Restart"
    alone, beside = World(pod, rng), PodMachine(plan_of(pod, BackoffPlan()))
    beside.begin(Moment(0, 0))
    beside.state.start_time_ns, beside.state.start_monotonic_ns = (
        alone.machine.state.start_time_ns,
        alone.machine.state.start_monotonic_ns,
    )
    pod.spec.ephemeralContainers.append(DEBUGGER)
    beside.step(ContainersAdded((ephemeral_plan(DEBUGGER),)), Moment(0, 0))

    def others(instructions: Sequence[Instruction]) -> list[Instruction]:
        return [i for i in instructions if getattr(i, "container", "") != "debugger" and i != ReportStatus()]

    real_step = alone.machine.step

    def both(event: Event, now: Moment) -> list[Instruction]:
        asked = real_step(event, now)
        if not alone.closed and CloseSandbox() not in asked:
            assert others(beside.step(event, now)) == others(asked)
            assert phase_of(beside.state) == phase_of(alone.machine.state)
            debugger = beside.state.ephemeral_containers[0]
            word = rng.choice(
                [Started("debugger", debugger.run, 1), Exited("debugger", debugger.run, 1, 0, 1)]
            )
            assert not others(beside.step(word, now))
        return asked

    alone.machine.step = both  # type: ignore[method-assign]
    for _ in range(steps):
        alone.step()

"""The pod state machine."""

from collections.abc import Sequence

import pytest

from orchestra.base.units import NS_PER_SECOND as NS
from orchestra.objects.times import format_duration
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle.events import (
    CONFIG_ERROR,
    ContainersAdded,
    ContainersChanged,
    DeadlineChanged,
    Event,
    Exited,
    Moment,
    PodDeleted,
    PodNetworkReady,
    PostStartDone,
    PreStopDone,
    ProbeResult,
    SandboxClosed,
    SandboxDiscarded,
    SandboxOpened,
    Started,
    StartFailed,
    Timer,
    TimerFired,
)
from orchestra_agent.pod_model.lifecycle.instructions import (
    AwaitDrain,
    CloseSandbox,
    Instruction,
    KillContainer,
    RecordEvent,
    RemovePod,
    ReportStatus,
    RunHook,
    SetTimer,
    SignalContainer,
    StartContainer,
    StartProbes,
)
from orchestra_agent.pod_model.lifecycle.machine import PodMachine
from orchestra_agent.pod_model.lifecycle.plans import (
    BackoffPlan,
    ContainerPlan,
    PodPlan,
    ProbePlan,
    ProbeType,
    RestartRule,
    plan_of,
)
from orchestra_agent.pod_model.lifecycle.states import Phase, Stage


class Bench:
    """A machine with a clock. Records its instructions."""

    def __init__(self, plan: PodPlan) -> None:
        self.machine = PodMachine(plan)
        self.now = Moment(1_000 * NS, 0)
        self.asked: list[Instruction] = self.machine.begin(self.now)

    def tick(self, ns: int) -> None:
        self.now = Moment(self.now.wall_ns + ns, self.now.monotonic_ns + ns)

    def tell(self, *events: Event) -> list[Instruction]:
        out: list[Instruction] = []
        for event in events:
            out += self.machine.step(event, self.now)
        self.asked += out
        return out

    def start(self, name: str = "a", run: int = 1) -> list[Instruction]:
        return self.tell(Started(name, run, self.now.wall_ns))

    def exit(self, code: int, name: str = "a", run: int = 1) -> list[Instruction]:
        return self.tell(Exited(name, run, code, 0, self.now.wall_ns))


def plan(*policies: str, **words: object) -> PodPlan:
    names = "abcdefgh"
    mains = tuple(ContainerPlan(names[i], p) for i, p in enumerate(policies or ("Always",)))
    return PodPlan("p_default(u)", mains, **words)  # type: ignore[arg-type]


def kinds(instructions: Sequence[Instruction]) -> list[str]:
    return [type(i).__name__ for i in instructions if not isinstance(i, RecordEvent | ReportStatus)]


def of_type(instructions: Sequence[Instruction], kind: type) -> list[Instruction]:
    return [i for i in instructions if isinstance(i, kind)]


@pytest.mark.parametrize(
    ("policy", "code", "again"),
    [
        ("Always", 0, True), ("Always", 1, True),
        ("OnFailure", 0, False), ("OnFailure", 1, True),
        ("Never", 0, False), ("Never", 1, False),
    ],
)  # fmt: skip
def test_restart_policy_decides_after_an_exit(policy: str, code: int, again: bool) -> None:
    bench = Bench(plan(policy))
    bench.tell(SandboxOpened())
    bench.start()
    out = bench.exit(code)
    assert (StartContainer("a", 2) in out) is again
    if not again:
        assert CloseSandbox() in out
        bench.tell(SandboxClosed())
        assert bench.machine.state.stage is Stage.CLOSED


def test_first_restart_is_immediate_and_waits_double() -> None:
    bench = Bench(plan(backoff_initial_ns=10 * NS, backoff_max_ns=60 * NS))
    bench.tell(SandboxOpened())
    waits = []
    told = set()
    run = 1
    for _ in range(6):
        bench.start(run=run)
        out = bench.exit(1, run=run)
        timers = of_type(out, SetTimer)
        if timers:
            (timer,) = timers
            assert isinstance(timer, SetTimer)
            waits.append(timer.after_ns // NS)
            assert bench.machine.state.app_containers[0].phase is Phase.BACKOFF
            assert (
                "restarting failed container=a pod=p_default(u)"
                in bench.machine.state.app_containers[0].message
            )
            (event,) = [found for found in of_type(out, RecordEvent) if found.reason == "BackOff"]
            told.add(event.message)
            out = bench.tell(TimerFired(Timer.BACKOFF, "a", run))
        run += 1
        assert StartContainer("a", run) in out
    assert waits == [10, 20, 40, 60, 60]
    assert told == {"Back-off restarting failed container a in pod p_default(u)"}
    assert bench.machine.state.app_containers[0].restart_count == 6


def test_back_off_resets_after_a_run_of_ten_minutes() -> None:
    bench = Bench(plan())
    bench.tell(SandboxOpened())
    bench.start()
    bench.exit(1)
    bench.start(run=2)
    bench.exit(1, run=2)
    bench.tell(TimerFired(Timer.BACKOFF, "a", 2))
    bench.start(run=3)
    bench.tick(600 * NS)
    assert StartContainer("a", 4) in bench.exit(1, run=3)


def test_a_changed_container_starts_at_once_and_its_back_off_begins_again() -> None:
    bench = Bench(plan("Always", "Always"))
    bench.tell(SandboxOpened())
    for name in "ab":
        for run in (1, 2, 3):
            bench.tell(TimerFired(Timer.BACKOFF, name, run - 1))
            bench.start(name, run)
            bench.exit(1, name, run)
    assert of_type(bench.tell(ContainersChanged(("a",))), StartContainer) == [StartContainer("a", 4)]
    bench.start(run=4)
    assert SetTimer(Timer.BACKOFF, "a", 4, 10 * NS) in bench.exit(1, run=4)
    bench.tell(TimerFired(Timer.BACKOFF, "b", 3))
    bench.start("b", run=4)
    assert SetTimer(Timer.BACKOFF, "b", 4, 40 * NS) in bench.exit(1, "b", run=4)


def test_failed_start_has_code_128_and_is_retried() -> None:
    bench = Bench(plan())
    bench.tell(SandboxOpened())
    out = bench.tell(StartFailed("a", 1, "StartError", 'exec: "x": not found'))
    assert StartContainer("a", 2) in out
    state = bench.machine.state.app_containers[0]
    assert state.termination is not None
    assert (state.termination.code, state.termination.reason) == (128, "StartError")
    out = bench.tell(StartFailed("a", 2, "StartError", 'exec: "x": not found'))
    assert state.phase is Phase.BACKOFF


@pytest.mark.parametrize("policy", ["Always", "OnFailure", "Never"])
def test_config_error_is_retried_without_counting_a_restart(policy: str) -> None:
    bench = Bench(plan(policy))
    bench.tell(SandboxOpened())
    container = bench.machine.state.app_containers[0]
    for _ in range(3):
        bench.tell(StartFailed("a", 1, CONFIG_ERROR, 'configmap "c" not found'))
        assert (container.phase, container.restart_count) == (Phase.BACKOFF, 0)
        assert (container.start_blocked, container.message) == (True, 'configmap "c" not found')
        assert container.termination is None
        assert StartContainer("a", 1) in bench.tell(TimerFired(Timer.BACKOFF, "a", 0))
        assert container.start_blocked, "until it is known to be repaired"
    bench.start()
    assert (container.phase, container.restart_count, container.start_blocked) == (Phase.RUNNING, 0, False)


def test_a_pod_that_waits_for_its_manifest_can_be_deleted() -> None:
    bench = Bench(plan())
    bench.tell(SandboxOpened(), StartFailed("a", 1, CONFIG_ERROR, "no"))
    assert CloseSandbox() in bench.tell(PodDeleted(0))
    trying = Bench(plan())
    trying.tell(SandboxOpened(), PodDeleted(0))
    assert CloseSandbox() in trying.tell(StartFailed("a", 1, CONFIG_ERROR, "no"))


def with_inits(policy: str = "Always", **words: object) -> PodPlan:
    inits = tuple(ContainerPlan(name, policy, is_init=True) for name in ("i1", "i2"))
    return plan(policy, init_containers=inits, **words)


def test_init_containers_run_one_after_another_before_the_rest() -> None:
    bench = Bench(with_inits())
    assert of_type(bench.tell(SandboxOpened()), StartContainer) == [StartContainer("i1", 1)]
    bench.start("i1")
    assert of_type(bench.exit(0, "i1"), StartContainer) == [StartContainer("i2", 1)]
    bench.start("i2")
    assert not all(c.is_init_complete for c in bench.machine.state.init_containers)
    assert of_type(bench.exit(0, "i2"), StartContainer) == [StartContainer("a", 1)]
    assert all(c.is_init_complete for c in bench.machine.state.init_containers)


def test_failed_init_container_restarts_by_its_policy() -> None:
    bench = Bench(with_inits())
    bench.tell(SandboxOpened())
    bench.start("i1")
    assert of_type(bench.exit(1, "i1"), StartContainer) == [StartContainer("i1", 2)]

    bench = Bench(with_inits("Never"))
    bench.tell(SandboxOpened())
    bench.start("i1")
    assert CloseSandbox() in bench.exit(1, "i1")
    assert bench.machine.state.app_containers[0].run == 0


def test_a_sidecar_starts_first_and_stops_last() -> None:
    sidecar = ContainerPlan("s", "Always", is_init=True, is_sidecar=True)
    bench = Bench(plan("Never", init_containers=(sidecar,)))
    assert of_type(bench.tell(SandboxOpened()), StartContainer) == [StartContainer("s", 1)]
    assert of_type(bench.start("s"), StartContainer) == [StartContainer("a", 1)]
    bench.start("a")
    out = bench.exit(0)
    assert SignalContainer("s", 1, 15) in out
    assert CloseSandbox() not in out
    assert CloseSandbox() in bench.exit(143, "s")


def test_a_pod_that_has_just_restarted_is_drained_while_the_master_lists_it() -> None:
    bench = Bench(plan())
    bench.tell(SandboxOpened())
    bench.start()
    bench.exit(1, "a")
    assert AwaitDrain() in bench.tell(PodDeleted(5 * NS, is_ready_in_api=True))
    assert not of_type(bench.tell(Started("a", 2, 1)), SignalContainer)
    assert SignalContainer("a", 2, 15) in bench.tell(TimerFired(Timer.DRAIN))


def test_a_ready_pod_is_drained_before_it_is_told_to_stop() -> None:
    bench = Bench(plan())
    bench.tell(SandboxOpened())
    bench.start()
    out = bench.tell(PodDeleted(5 * NS))
    assert AwaitDrain() in out
    assert not of_type(out, SignalContainer)
    out = bench.tell(TimerFired(Timer.DRAIN))
    assert out[0] == RecordEvent("Normal", "Killing", "Stopping container a", "a")
    assert SignalContainer("a", 1, 15) in out
    assert SetTimer(Timer.GRACE, "a", 1, 5 * NS) in out
    assert KillContainer("a", 1) in bench.tell(TimerFired(Timer.GRACE, "a", 1))
    assert CloseSandbox() in bench.exit(137)
    assert RemovePod() in bench.tell(SandboxClosed())


@pytest.mark.parametrize("event", [PodDeleted(5 * NS, skip_drain=True), PodDeleted(0)])
@pytest.mark.parametrize("is_draining", [False, True])
def test_undrained_pod_stops_at_once(event: PodDeleted, is_draining: bool) -> None:
    bench = Bench(plan())
    bench.tell(SandboxOpened())
    bench.start()
    if is_draining:
        assert AwaitDrain() in bench.tell(PodDeleted(30 * NS))
    out = bench.tell(event)
    assert (SignalContainer("a", 1, 15) if event.grace_ns else KillContainer("a", 1)) in out


def test_the_pre_stop_hook_comes_before_sigterm_and_counts_towards_the_grace() -> None:
    container = ContainerPlan("a", "Always", pre_stop=True)
    bench = Bench(PodPlan("p", (container,)))
    bench.tell(SandboxOpened())
    bench.start()
    out = bench.tell(PodDeleted(4 * NS, skip_drain=True))
    assert RunHook("a", 1, True, 4 * NS) in out
    assert not of_type(out, SignalContainer)
    assert SignalContainer("a", 1, 15) in bench.tell(PreStopDone("a", 1))
    assert KillContainer("a", 1) in bench.tell(TimerFired(Timer.GRACE, "a", 1))


def test_second_delete_can_shorten_the_grace_period() -> None:
    bench = Bench(plan())
    bench.tell(SandboxOpened())
    bench.start()
    bench.tell(PodDeleted(30 * NS, skip_drain=True))
    bench.tick(NS)
    assert SetTimer(Timer.GRACE, "a", 1, 0) in bench.tell(PodDeleted(0))


def test_a_pod_deleted_while_it_starts_is_stopped_when_it_has() -> None:
    bench = Bench(plan())
    bench.tell(SandboxOpened())
    out = bench.tell(PodDeleted(5 * NS))
    assert kinds(out) == []
    assert SignalContainer("a", 1, 15) in bench.start()


def test_a_pod_deleted_before_its_sandbox_is_there_never_starts() -> None:
    bench = Bench(plan())
    assert kinds(bench.tell(PodDeleted(5 * NS))) == ["CloseSandbox"]
    assert kinds(bench.tell(SandboxOpened())) == []
    assert kinds(bench.tell(SandboxClosed())) == ["RemovePod"]


def test_the_deadline_fails_the_pod() -> None:
    bench = Bench(plan(deadline_ns=5 * NS))
    assert SetTimer(Timer.DEADLINE, "", 0, 5 * NS) in bench.asked
    bench.tell(SandboxOpened())
    bench.start()
    out = bench.tell(TimerFired(Timer.DEADLINE))
    assert SignalContainer("a", 1, 15) in out
    assert bench.machine.state.failure is not None
    assert bench.machine.state.failure[0] == "DeadlineExceeded"
    assert not of_type(bench.exit(143), StartContainer)


@pytest.mark.parametrize(("deadline_s", "left_s"), [(7, 2), (5, 0), (1, 0)])
def test_changed_deadline_counts_from_the_start_of_the_pod(deadline_s: int, left_s: int) -> None:
    bench = Bench(plan())
    bench.tell(SandboxOpened())
    bench.start()
    bench.tick(5 * NS)
    (timer,) = of_type(bench.tell(DeadlineChanged(deadline_s * NS)), SetTimer)
    assert isinstance(timer, SetTimer)
    assert timer.timer is Timer.DEADLINE
    assert timer.after_ns // NS == left_s
    bench.tell(TimerFired(Timer.DEADLINE))
    assert bench.machine.state.failure is not None
    assert bench.machine.state.failure[0] == "DeadlineExceeded"


def probed(*, policy: str = "Always", **probes: ProbePlan) -> PodPlan:
    named = {ProbeType(name): probe for name, probe in probes.items()}
    return PodPlan("p", (ContainerPlan("a", policy, probes=named),))


def test_readiness_follows_its_thresholds() -> None:
    bench = Bench(probed(readiness=ProbePlan(2, 3)))
    bench.tell(SandboxOpened())
    # The initial delay does not include the time that starting takes.
    bench.tick(2 * NS)
    assert StartProbes("a", 1, True) in bench.start()
    state = bench.machine.state.app_containers[0]

    def answer(passed: bool) -> bool:
        bench.tell(ProbeResult("a", 1, ProbeType.READINESS, passed))
        return state.ready

    assert [answer(p) for p in (True, True, False, False, True, False, False, False)] == [
        False, True, True, True, True, True, True, False,
    ]  # fmt: skip


def test_liveness_restarts_after_its_threshold_with_its_own_grace() -> None:
    bench = Bench(probed(liveness=ProbePlan(1, 2, grace_ns=3 * NS)))
    bench.tell(SandboxOpened())
    bench.start()
    failed = ProbeResult("a", 1, ProbeType.LIVENESS, False, "no answer")
    assert not of_type(bench.tell(failed), SignalContainer)
    out = bench.tell(failed)
    assert SignalContainer("a", 1, 15) in out
    assert SetTimer(Timer.GRACE, "a", 1, 3 * NS) in out
    assert StartContainer("a", 2) in bench.exit(143)


def test_liveness_of_a_container_that_never_restarts_ends_the_pod() -> None:
    bench = Bench(probed(policy="Never", liveness=ProbePlan(1, 1)))
    bench.tell(SandboxOpened())
    bench.start()
    bench.tell(ProbeResult("a", 1, ProbeType.LIVENESS, False))
    assert CloseSandbox() in bench.exit(137)


def test_other_probes_wait_for_the_startup_probe() -> None:
    bench = Bench(probed(startup=ProbePlan(1, 30), readiness=ProbePlan(1, 3)))
    bench.tell(SandboxOpened())
    assert StartProbes("a", 1, False) in bench.start()
    assert not bench.machine.state.app_containers[0].startup_passed
    out = bench.tell(ProbeResult("a", 1, ProbeType.STARTUP, True))
    assert StartProbes("a", 1, True) in out
    assert not bench.machine.state.app_containers[0].ready


def test_event_of_an_earlier_run_is_ignored() -> None:
    bench = Bench(plan())
    bench.tell(SandboxOpened())
    bench.start()
    bench.exit(1)
    bench.start(run=2)
    for late in (
        Exited("a", 1, 1, 0, 0),
        StartFailed("a", 1, "r", "m"),
        ProbeResult("a", 1, ProbeType.LIVENESS, False),
    ):
        assert bench.tell(late) == []


@pytest.mark.parametrize(("ns", "said"), [(300_000_000, "300ms"), (10 * NS, "10s"), (80 * NS, "1m20s")])
def test_durations_read_as_go_writes_them(ns: int, said: str) -> None:
    assert format_duration(ns) == said


def test_a_plan_reads_the_manifest() -> None:
    pod = core.Pod()
    pod.metadata.name, pod.metadata.namespace, pod.metadata.uid = "web", "default", "u"
    pod.spec.restartPolicy = "OnFailure"
    pod.spec.activeDeadlineSeconds = 7
    pod.spec.terminationGracePeriodSeconds = 0
    container = pod.spec.containers.add(name="a")
    container.lifecycle.stopSignal = "SIGINT"
    container.lifecycle.preStop.sleep.seconds = 1
    container.readinessProbe.failureThreshold = 5
    pod.spec.initContainers.add(name="s", restartPolicy="Always")
    found = plan_of(pod, BackoffPlan())
    assert found.title == "web_default(u)"
    assert (found.grace_ns, found.deadline_ns) == (0, 7 * NS)
    (main,), (init,) = found.app_containers, found.init_containers
    assert (main.restart_policy, main.stop_signal, main.pre_stop, main.post_start) == (
        "OnFailure",
        2,
        True,
        False,
    )
    assert main.probes[ProbeType.READINESS] == ProbePlan(1, 5)
    assert (init.is_sidecar, init.restart_policy) == (True, "Always")


def test_resumed_machine_finishes_stopping() -> None:
    bench = Bench(plan("Always"))
    bench.tell(SandboxOpened())
    bench.start()
    bench.tell(PodDeleted(30 * NS, skip_drain=True))
    bench.tick(10 * NS)
    (timer,) = of_type(bench.machine.resume(bench.now), SetTimer)
    assert timer == SetTimer(Timer.GRACE, "a", 1, 20 * NS)


def test_two_seconds_of_grace_are_left_after_a_slow_hook() -> None:
    bench = Bench(PodPlan("p", (ContainerPlan("a", "Always", pre_stop=True),)))
    bench.tell(SandboxOpened())
    bench.start()
    bench.tell(PodDeleted(4 * NS, skip_drain=True))
    bench.tick(4 * NS)
    out = bench.tell(TimerFired(Timer.GRACE, "a", 1))
    assert SignalContainer("a", 1, 15) in out
    assert SetTimer(Timer.GRACE, "a", 1, 2 * NS) in out
    assert not bench.tell(PreStopDone("a", 1)), "it came too late"
    assert KillContainer("a", 1) in bench.tell(TimerFired(Timer.GRACE, "a", 1))


def test_sidecar_runs_its_hook_at_once_and_stops_last() -> None:
    sidecars = tuple(
        ContainerPlan(name, "Always", is_init=True, is_sidecar=True, pre_stop=name == "s") for name in "st"
    )
    bench = Bench(plan(init_containers=sidecars))
    bench.tell(SandboxOpened())
    for name in "sta":
        bench.start(name)
    out = bench.tell(PodDeleted(30 * NS, skip_drain=True))
    assert RunHook("s", 1, True, 30 * NS) in out
    assert of_type(out, SignalContainer) == [SignalContainer("a", 1, 15)]
    assert not of_type(bench.tell(PreStopDone("s", 1)), SignalContainer)
    assert of_type(bench.exit(0), SignalContainer) == [SignalContainer("t", 1, 15)]
    assert of_type(bench.exit(0, "t"), SignalContainer) == [SignalContainer("s", 1, 15)]


def test_restarted_sidecar_does_not_block_containers() -> None:
    sidecar = ContainerPlan("s", "Always", is_init=True, is_sidecar=True)
    bench = Bench(plan(init_containers=(sidecar, ContainerPlan("i", "Always", is_init=True))))
    bench.tell(SandboxOpened())
    assert of_type(bench.start("s"), StartContainer) == [StartContainer("i", 1)]
    bench.start("i")
    assert of_type(bench.exit(1, "s"), StartContainer) == [StartContainer("s", 2)]
    assert of_type(bench.exit(0, "i"), StartContainer) == [StartContainer("a", 1)]


def test_container_restarts_after_a_failed_liveness_probe() -> None:
    bench = Bench(probed(policy="OnFailure", liveness=ProbePlan(1, 1)))
    bench.tell(SandboxOpened())
    bench.start()
    out = bench.tell(ProbeResult("a", 1, ProbeType.LIVENESS, False, "no"))
    killing = [e.message for e in of_type(out, RecordEvent) if e.reason == "Killing"]  # type: ignore[attr-defined]
    assert killing == ["Container a failed liveness probe, will be restarted"]
    assert StartContainer("a", 2) in bench.exit(0)


def test_failed_post_start_hook_stops_the_container() -> None:
    bench = Bench(PodPlan("p", (ContainerPlan("a", "Always", post_start=True),)))
    bench.tell(SandboxOpened())
    assert RunHook("a", 1, False, 0) in bench.start()
    assert not bench.machine.state.app_containers[0].startup_passed
    out = bench.tell(PostStartDone("a", 1, "exit code 7"))
    said = [(e.reason, e.message) for e in of_type(out, RecordEvent)]  # type: ignore[attr-defined]
    assert said == [
        ("FailedPostStartHook", "PostStartHook failed: exit code 7"),
        ("Killing", "FailedPostStartHook"),
    ]
    assert SignalContainer("a", 1, 15) in out
    assert StartContainer("a", 2) in bench.exit(143)


def ruled(policy: str, *rules: RestartRule) -> PodPlan:
    inits = (ContainerPlan("i", "Never", is_init=True),)
    return PodPlan("p", (ContainerPlan("a", policy, restart_rules=rules), ContainerPlan("b", "Never")), inits)


@pytest.mark.parametrize(
    ("negated", "code", "again"), [(False, 42, True), (False, 1, False), (True, 1, True)]
)
def test_rules_for_exit_codes_come_before_the_policy(negated: bool, code: int, again: bool) -> None:
    bench = Bench(ruled("Never", RestartRule(frozenset((42,)), negated)))
    bench.tell(SandboxOpened())
    bench.start("i")
    bench.exit(0, "i")
    bench.start()
    assert (StartContainer("a", 2) in bench.exit(code)) is again


def test_restart_rule_restarts_all_containers() -> None:
    bench = Bench(ruled("Never", RestartRule(frozenset((42,)), all_containers=True)))
    bench.tell(SandboxOpened())
    bench.start("i")
    bench.exit(0, "i")
    bench.start()
    bench.start("b")
    out = bench.exit(42)
    assert kinds(out) == ["StopProbes", "KillContainer"]
    assert bench.machine.state.stage is Stage.RESTARTING
    assert of_type(bench.exit(137, "b"), StartContainer) == [StartContainer("i", 2)]
    bench.start("i", run=2)
    assert of_type(bench.exit(0, "i", run=2), StartContainer) == [
        StartContainer("a", 2),
        StartContainer("b", 2),
    ]
    bench.start(run=2)
    bench.start("b", run=2)
    bench.exit(42, run=2)
    assert SetTimer(Timer.POD_BACKOFF, "", 0, 10 * NS) in bench.exit(137, "b", run=2), "it has to wait by now"
    bench.tick(10 * NS)
    assert StartContainer("i", 3) in bench.tell(TimerFired(Timer.POD_BACKOFF))


def test_an_ephemeral_container_starts_in_a_running_pod_and_never_again() -> None:
    bench = Bench(plan())
    bench.tell(SandboxOpened())
    bench.start()
    assert of_type(
        bench.tell(ContainersAdded((ContainerPlan("d", "Never", is_ephemeral=True),))), StartContainer
    ) == [StartContainer("d", 1)]
    bench.start("d")
    assert not of_type(bench.exit(1, "d"), StartContainer)
    assert bench.machine.state.stage is Stage.RUNNING


def test_a_deleted_pod_runs_only_its_readiness_probe_also_after_a_restart_of_the_agent() -> None:
    bench = Bench(probed(readiness=ProbePlan(1, 1), liveness=ProbePlan(1, 1)))
    bench.tell(SandboxOpened())
    bench.start()
    readiness_only = StartProbes("a", 1, True, only_readiness=True)
    out = bench.tell(PodDeleted(30 * NS, skip_drain=True))
    assert kinds(out) == ["SetTimer", "SignalContainer", "StartProbes"]
    assert readiness_only in out
    assert bench.tell(ProbeResult("a", 1, ProbeType.LIVENESS, False)) == []
    assert readiness_only in bench.machine.resume(bench.now)


def test_a_pod_moves_to_the_pod_network_in_a_new_sandbox() -> None:
    bench = Bench(plan())
    bench.tell(SandboxOpened())
    bench.start()
    assert kinds(bench.tell(PodNetworkReady(only_if_failing=False)))[-1] == "SignalContainer"
    assert kinds(bench.exit(0))[-1] == "DiscardSandbox"
    # An agent that restarts at this moment must not reuse the old sandbox.
    assert kinds(bench.machine.resume(bench.now)) == ["DiscardSandbox"]
    assert kinds(bench.tell(SandboxDiscarded())) == ["OpenSandbox"]
    assert StartContainer("a", 2) in bench.tell(SandboxOpened())


@pytest.mark.parametrize(
    ("policies", "only_if_failing", "exits", "moves"),
    [
        (("Always",), True, (), False),
        (("Always",), True, (1, 1), True),
        (("OnFailure",), False, (), False),
        (("OnFailure",), False, (1, 1), True),
        (("OnFailure", "OnFailure"), False, (0,), False),
        (("Always", "Never"), False, (1, 1), False),
    ],
)
def test_a_move_to_the_pod_network_repeats_no_work(policies, only_if_failing, exits, moves) -> None:
    bench = Bench(plan(*policies))
    bench.tell(SandboxOpened())
    for name in "ab":
        bench.start(name)
    for run, code in enumerate(exits, 1):
        bench.start(run=run)
        bench.exit(code, run=run)
    bench.tell(PodNetworkReady(only_if_failing))
    assert bench.machine.state.stage is (Stage.RESTARTING if moves else Stage.RUNNING)


def test_a_pod_that_is_deleted_during_its_move_stays_down() -> None:
    bench = Bench(plan())
    bench.tell(SandboxOpened())
    bench.start()
    bench.tell(PodNetworkReady(only_if_failing=False))
    bench.exit(0)
    assert kinds(bench.tell(PodDeleted(NS), SandboxDiscarded())) == ["CloseSandbox"]

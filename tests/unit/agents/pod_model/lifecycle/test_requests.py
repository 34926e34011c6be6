"""Containers that a user stops and pauses, across exits, restarts of the agent and reboots."""

import pytest

from orchestra.base.units import NS_PER_SECOND as NS
from orchestra.objects.pods.lifecycle import states
from orchestra.objects.pods.phases import NO_RESTART, PAUSE_FAILED_REASON, PAUSED, STATE_PREFIX, STOPPED
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle import checkpoint
from orchestra_agent.pod_model.lifecycle.events import (
    FreezerChanged,
    PodDeleted,
    SandboxOpened,
    StatesRequested,
    Timer,
)
from orchestra_agent.pod_model.lifecycle.instructions import (
    SetFrozen,
    SetTimer,
    StartContainer,
    StartProbes,
)
from orchestra_agent.pod_model.lifecycle.plans import BackoffPlan, plan_of
from tests.unit.agents.pod_model.lifecycle.test_docker_containers import reported, running
from tests.unit.agents.pod_model.lifecycle.test_machine import Bench, kinds, of_type

STOP = StatesRequested({"a": STOPPED})
PAUSE = StatesRequested({"a": PAUSED})
RUN = StatesRequested({})


def with_status(bench, pod):
    return core.Pod(metadata=pod.metadata, spec=pod.spec, status=reported(bench, pod).status)


def state(bench, pod):
    found = with_status(bench, pod)
    last_exit = states.last_exit_of(states.status_of(found, "a"))
    return states.state_of(found, pod.spec.containers[0]), last_exit and last_exit.exitCode


@pytest.mark.parametrize("policy", ["Always", "OnFailure", "Never"])
def test_a_stopped_container_keeps_its_pod_and_is_never_reported_as_terminated(policy):
    bench, pod = running(policy=policy)
    assert "SignalContainer" in kinds(bench.tell(STOP))
    assert kinds(bench.exit(7)) == ["StopProbes"]
    assert state(bench, pod) == ("exited", 7)
    assert states.is_stopped(with_status(bench, pod))
    assert kinds(bench.tell(RUN)) == ["StartContainer"]
    status = with_status(bench, pod).status
    assert (status.phase, status.containerStatuses[0].state.HasField("waiting")) == ("Running", True)
    assert not states.is_stopped(with_status(bench, pod))


def test_a_start_during_the_stop_runs_the_container_again():
    bench, _ = running(policy="Never")
    bench.tell(STOP, RUN)
    assert StartContainer("a", 2) in bench.exit(0)


def test_the_timeout_replaces_the_grace_period_and_a_kill_ends_it():
    bench, _ = running()
    assert SetTimer(Timer.GRACE, "a", 1, 99 * NS) in bench.tell(StatesRequested({"a": STOPPED}, 99 * NS))
    assert kinds(bench.tell(StatesRequested({"a": STOPPED}, 0))) == ["KillContainer"]


def test_a_container_in_its_back_off_is_stopped_and_no_restart_waits_for_the_exit():
    bench, pod = running()
    assert kinds(bench.tell(StatesRequested({"a": NO_RESTART}))) == []
    bench.exit(1)
    assert state(bench, pod) == ("exited", 1)
    bench.tell(RUN)
    for run in (2, 3):
        bench.start(run=run)
        bench.exit(run, run=run)
    assert state(bench, pod) == ("restarting", 3)
    bench.tell(STOP)
    assert state(bench, pod) == ("exited", 3)


def test_a_created_container_runs_no_init_container():
    _, pod = running()
    pod.spec.initContainers.add(name="step")
    bench = Bench(plan_of(pod, BackoffPlan()))
    assert kinds(bench.tell(STOP, SandboxOpened())) == []
    assert state(bench, pod) == ("created", None)
    assert StartContainer("step", 1) in bench.tell(RUN)


@pytest.mark.parametrize("is_still_requested", [True, False])
def test_a_reboot_keeps_a_stopped_container_with_its_exit_code(is_still_requested):
    bench, pod = running(policy="Never")
    bench.tell(STOP)
    bench.exit(7)
    stored = with_status(bench, pod)
    if is_still_requested:
        stored.metadata.annotations[STATE_PREFIX + "a"] = STOPPED
    bench.machine = checkpoint.machine_from_status(stored, BackoffPlan(), 0)
    bench.machine.begin(bench.now)
    asked = bench.tell(STOP if is_still_requested else RUN, SandboxOpened())
    assert of_type(asked, StartContainer) == ([] if is_still_requested else [StartContainer("a", 2)])
    assert state(bench, pod) == ("exited" if is_still_requested else "restarting", 7)


def test_a_paused_container_is_not_probed_even_by_the_next_agent():
    bench, pod = running()
    assert kinds(bench.tell(PAUSE)) == ["StopProbes", "SetFrozen"]
    bench.tell(FreezerChanged("a", 1, is_frozen=True))
    bench.machine, _, _ = checkpoint.load(checkpoint.dump(bench.machine.state, pod, {}), BackoffPlan())
    assert kinds(bench.machine.resume(bench.now)) == []
    assert state(bench, pod) == ("paused", None)
    assert SetFrozen("a", 1, is_frozen=False) in bench.tell(RUN)
    assert of_type(bench.tell(FreezerChanged("a", 1, is_frozen=False)), StartProbes)


@pytest.mark.parametrize("event", [STOP, PodDeleted(NS, skip_drain=True)])
def test_a_paused_container_is_thawed_for_its_stop_signal(event):
    bench, _ = running()
    bench.tell(PAUSE, FreezerChanged("a", 1, is_frozen=True))
    asked = kinds(bench.tell(event))
    assert asked.index("SetFrozen") < asked.index("SignalContainer")


def test_a_failed_pause_is_reported_and_not_repeated():
    bench, pod = running()
    bench.tell(PAUSE)
    assert kinds(bench.tell(FreezerChanged("a", 1, is_frozen=False, error="no freezer"), PAUSE)) == [
        "StartProbes"
    ]
    condition = states.state_condition(with_status(bench, pod), "a")
    assert (condition.reason, condition.message) == (PAUSE_FAILED_REASON, "no freezer")

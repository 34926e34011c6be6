"""Jumps of the wall clock change no decision about a pod."""

import random

from hypothesis import given
from hypothesis import strategies as st

from orchestra.base.units import NS_PER_SECOND as NS
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle import checkpoint
from orchestra_agent.pod_model.lifecycle.events import Event, Moment
from orchestra_agent.pod_model.lifecycle.instructions import Instruction
from orchestra_agent.pod_model.lifecycle.machine import PodMachine
from orchestra_agent.pod_model.lifecycle.plans import BackoffPlan, plan_of
from tests.unit.agents.pod_model.lifecycle.test_machine_properties import World, pods

YEAR = 365 * 24 * 3600 * NS
_RNG = st.randoms(use_true_random=False)


@given(pods(), _RNG, _RNG, st.integers(0, 60))
def test_wall_clock_jumps_change_no_decision(
    pod: core.Pod, rng: random.Random, clock: random.Random, steps: int
) -> None:
    world = World(pod, rng)
    steady, before = world.machine, [PodMachine(plan_of(pod, BackoffPlan()))]

    def jumping(now: Moment) -> Moment:
        return Moment(clock.randrange(60 * YEAR), now.monotonic_ns)

    before[0].begin(jumping(Moment(0, steady.state.start_monotonic_ns)))
    real_step = steady.step

    def both(event: Event, now: Moment) -> list[Instruction]:
        if clock.random() < 0.2:
            # The agent restarts from its checkpoint.
            before[0] = checkpoint.load(checkpoint.dump(before[0].state, pod, {}), BackoffPlan())[0]
        asked = real_step(event, now)
        assert before[0].step(event, jumping(now)) == asked
        return asked

    steady.step = both  # type: ignore[method-assign]
    for _ in range(steps):
        world.step()

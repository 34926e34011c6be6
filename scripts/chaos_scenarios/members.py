"""Masters that leave and join the group while clients work."""

import asyncio
from functools import partial

from orchestra.testing import CommandError
from scripts.chaos_scenarios.trial import Scenario, Trial
from scripts.chaos_scenarios.waiting import READY_SECONDS, retry, retry_command

POLL_SECONDS = 0.05
NOT_A_LEARNER = "can only promote a learner"


async def replace_member(trial: Trial) -> None:
    """A master loses its disk, is removed, and joins again with an empty one."""
    cluster = trial.cluster
    for number in trial.rounds():
        leader = await cluster.leader()
        victim = leader if number % 2 else trial.rng.choice(trial.others(leader))
        await cluster.kill(victim)
        trial.fault(f"{victim} dies, and its disk is lost; {leader} leads")
        await trial.wait_for_write()
        await retry_command(cluster, "member", "remove", victim)
        trial.note(f"{victim} was removed")
        await retry(partial(cluster.add_master, victim))
        await has_vote(trial, victim)
        trial.note(f"{victim} has a vote again")
        await trial.wait_for_write()
        await trial.pause(0.2, 0.6)


async def add_and_promote(trial: Trial) -> None:
    """A fourth master joins as a learner, is promoted and removed. Sometimes the leader is killed meanwhile."""
    cluster = trial.cluster
    for number in trial.rounds():
        await retry(partial(cluster.add_master, "m4", "--learner"))
        if number == 0:
            trial.workload.add_master("m4")
        if number % 2:
            kill = await cluster.kill_leader()
            trial.fault(f"kill -9 of {kill.machine}, which leads")
            await trial.wait_for_write()
            await kill.undo(wait=False)
        await promote(trial, "m4")
        trial.fault("m4 was promoted")
        await has_vote(trial, "m4")
        await trial.wait_for_write()
        await retry_command(cluster, "member", "remove", "m4")
        await cluster.discard_master("m4")
        trial.fault("m4 was removed")
        await trial.wait_for_write()
        await trial.pause(0.1, 0.4)


async def promote(trial: Trial, name: str) -> None:
    """Promotes a learner as soon as it has caught up. Raises: TimeoutError."""
    async with asyncio.timeout(READY_SECONDS):
        while True:
            try:
                await trial.cluster.run(["member", "promote", name])
                return
            except CommandError as refusal:
                # An earlier attempt had succeeded, and its answer was lost.
                if NOT_A_LEARNER in str(refusal):
                    return
                await asyncio.sleep(POLL_SECONDS)


async def has_vote(trial: Trial, name: str) -> None:
    """Waits until a master has started and is a voter. Raises: TimeoutError."""
    async with asyncio.timeout(READY_SECONDS), trial.client() as client:
        while True:
            for member in (await retry(client.members)).members:
                if member.name == name and member.started and not member.learner:
                    return
            await asyncio.sleep(POLL_SECONDS)


SCENARIOS = (
    Scenario(
        "member-replaced", "a master's disk is lost; removed, it joins with an empty one", replace_member
    ),
    Scenario("member-added", "a fourth master joins, is promoted, and leaves; leaders die", add_and_promote),
)

"""The scenario of every seed: users and faults for a while, then time to converge, then idleness."""

import asyncio

from orchestra.control.controllers.framework.settings import ControllerSettings
from tests.simulation.cluster.custom_kinds import KindsWorkload, release_all, unserved
from tests.simulation.cluster.faults import Faults, MasterFaults
from tests.simulation.cluster.workload import Workload
from tests.simulation.cluster.world import World

TURBULENT_SECONDS = 20.0
IDLE_SECONDS = 10.0
# Users work in parallel, so that an unanswered request does not block the others.
ACTS_AT_ONCE = 3


def made(seed: int) -> World:
    """A world whose size depends on the seed. In every third one, all masters hold agents' connections."""
    number = (3, 3, 5, 3, 1)[seed // 10 % 5]
    settings = ControllerSettings(large_nodes=2) if seed // 10 % 3 == 0 else None
    return World(seed, masters=number, skewed=True, settings=settings)


async def turbulence(world: World, seconds: float = TURBULENT_SECONDS, idle: float = IDLE_SECONDS) -> None:
    """Raises: Violation if an invariant fails, or the cluster does not converge."""
    workload, faults = Workload(world), Faults(world)
    rng = world.chance("pace")
    # Some worlds have only users, and some only faults.
    share = rng.choice((0.1, 0.3, 0.5))
    pace = rng.choice((0.15, 0.3, 0.6))
    for _ in range(rng.randint(1, 4)):
        await workload.begin()
    end = world.now() + seconds
    loop = asyncio.get_running_loop()
    of_masters = world.driver.start(MasterFaults(world, end).run(), "master faults")
    of_kinds = world.driver.start(KindsWorkload(world).run(end), "custom kinds")
    acting: set[asyncio.Task[None]] = set()
    while world.now() < end:
        act = loop.create_task(faults.act() if rng.random() < share else workload.act())
        acting.add(act)
        act.add_done_callback(acting.discard)
        await world.sleep(rng.expovariate(1.0) * pace)
        while len(acting) >= ACTS_AT_ONCE:
            await asyncio.wait(tuple(sorted(acting, key=hash)), return_when=asyncio.FIRST_COMPLETED)
    await asyncio.wait((of_masters, of_kinds, *sorted(acting, key=hash)))
    for task in (of_masters, of_kinds, *acting):
        task.result()
    faults.heal()
    world.masters.heal()
    await world.start_master()
    await workload.put_right()
    await release_all(world)
    took = await world.converge()
    await world.until(lambda: unserved(world), 10.0)
    world.trace.say(f"all is as it was asked for, {took:.3f} s after the faults ended")
    await world.stay_quiet(idle)
    world.trace.say(
        f"{world.record.newest_index} entries, {world.record.terms} leaders' terms, {world.record.guarded} "
        f"writes in them, {world.user.acknowledged} acknowledged, {world.invariants.evictions} evictions"
    )

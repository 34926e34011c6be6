"""Network partitions. Clients reach every master all the time, unless it is unplugged."""

from scripts.chaos_scenarios.trial import Scenario, Trial


async def partition_leader(trial: Trial) -> None:
    """Cuts the leading master off from the others."""
    for _ in trial.rounds():
        leader = await trial.cluster.leader()
        others = trial.others(leader)
        await trial.cluster.partition(leader, others)
        trial.fault(f"{leader}, which leads, is cut off from {others}")
        # The majority elects another one.
        await trial.cluster.leader()
        await trial.pause(0.5, 2.0)
        await trial.cluster.heal(wait=False)
        trial.note("the network is healed")
        await trial.wait_for_write()
        await trial.pause(0.3, 0.8)


async def partition_one_way(trial: Trial) -> None:
    """Drops the packets of one direction between a master and some of the others."""
    for number in trial.rounds():
        name = await trial.cluster.leader() if number % 2 == 0 else await trial.follower()
        others = trial.others(name)
        if trial.rng.random() < 0.3:
            others = [trial.rng.choice(others)]
        partition = await trial.cluster.partition(name, others, direction=trial.rng.choice(("in", "out")))
        trial.fault(repr(partition))
        await trial.pause(1.0, 2.5)
        await trial.wait_for_write()
        await trial.cluster.heal(wait=False)
        trial.note("the network is healed")
        await trial.wait_for_write()
        await trial.pause(0.3, 0.8)


async def partition_minority(trial: Trial) -> None:
    """Cuts a follower off. In every other round it then cuts every master off from all others."""
    names = sorted(trial.cluster.masters)
    for number in trial.rounds():
        follower = await trial.follower()
        await trial.cluster.partition(follower, trial.others(follower))
        trial.fault(f"{follower}, which follows, is cut off")
        await trial.pause(0.5, 2.0)
        await trial.wait_for_write()
        if number % 2:
            # Without a majority no write may be acknowledged.
            for name in names:
                await trial.cluster.partition(name, trial.others(name))
            trial.fault("all are cut off from all")
            await trial.pause(0.5, 1.5)
        await trial.cluster.heal(wait=False)
        trial.note("the network is healed")
        await trial.wait_for_write()
        await trial.pause(0.3, 0.8)


async def unplug_leader(trial: Trial) -> None:
    """Cuts the leading master off from masters, agents and clients."""
    for _ in trial.rounds():
        leader = await trial.cluster.leader()
        await trial.cluster.partition(leader)
        trial.fault(f"{leader}, which leads, is unplugged")
        await trial.cluster.leader()
        await trial.pause(0.5, 2.0)
        await trial.cluster.heal(wait=False)
        trial.note("the network is healed")
        await trial.wait_for_write()
        await trial.pause(0.3, 0.8)


SCENARIOS = (
    Scenario("leader-partitioned", "the leading master is cut off from the others", partition_leader),
    Scenario("one-way", "packets between a master and others are lost in one direction", partition_one_way),
    Scenario(
        "minority-partitioned",
        "a follower is cut off, then all masters from each other, but not from clients",
        partition_minority,
    ),
    Scenario("leader-unplugged", "the leading master is cut off from clients and agents too", unplug_leader),
)

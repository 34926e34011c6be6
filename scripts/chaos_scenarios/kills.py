"""Masters that are killed or stopped."""

from scripts.chaos_scenarios.trial import Scenario, Trial


async def kill_leader(trial: Trial) -> None:
    """kill -9 of the leading master, again and again."""
    for _ in trial.rounds():
        kill = await trial.cluster.kill_leader()
        trial.fault(f"kill -9 of {kill.machine}, which leads")
        await trial.pause(0.3, 1.5)
        await kill.undo(wait=False)
        trial.note(f"{kill.machine} starts again")
        await trial.wait_for_write()
        await trial.pause(0.2, 0.8)


async def kill_any(trial: Trial) -> None:
    """kill -9 of any master, whichever others are down."""
    cluster = trial.cluster
    living = cluster.masters
    for _ in trial.rounds():
        victim = trial.rng.choice(living)
        await cluster.kill(victim)
        living.remove(victim)
        trial.fault(f"kill -9 of {victim}")
        await trial.pause(0.1, 0.8)
        if len(living) == 1 or trial.rng.random() < 0.5:
            await cluster.heal(wait=False)
            living = cluster.masters
    await cluster.heal(wait=False)
    await trial.wait_for_write()


async def kill_all(trial: Trial) -> None:
    """kill -9 of all masters at once."""
    for _ in trial.rounds():
        kills = [await trial.cluster.kill(name) for name in trial.cluster.masters]
        trial.fault("kill -9 of all masters")
        await trial.pause(0.1, 0.5)
        trial.rng.shuffle(kills)
        for kill in kills:
            await kill.undo(wait=False)
            await trial.pause(0.0, 0.3)
        await trial.wait_for_write()
        await trial.pause(0.3, 1.0)


async def freeze_leader(trial: Trial) -> None:
    """SIGSTOP of the leading master, for less and for more than an election takes."""
    for number in trial.rounds():
        freeze = await trial.cluster.freeze(await trial.cluster.leader())
        trial.fault(f"SIGSTOP of {freeze.machine}, which leads")
        # An election begins after 0.5 s to 1 s of silence.
        await trial.pause(*((0.1, 0.4) if number % 2 else (1.2, 2.5)))
        await freeze.undo(wait=False)
        trial.note(f"SIGCONT of {freeze.machine}")
        await trial.wait_for_write()
        await trial.pause(0.2, 0.6)


SCENARIOS = (
    Scenario("leader-killed", "kill -9 of the leading master, again and again", kill_leader),
    Scenario("masters-killed", "kill -9 of any master, also of two at a time", kill_any),
    Scenario("all-killed", "kill -9 of all masters at once", kill_all),
    Scenario("leader-frozen", "SIGSTOP of the leading master, short and long", freeze_leader),
)

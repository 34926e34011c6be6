"""A master whose disk is full for a while."""

import asyncio
import itertools
from functools import partial
from pathlib import Path

from orchestra.store.mvcc.model import Put
from orchestra.store.persistence.wal import ALLOCATE_BYTES
from orchestra.testing import AsyncCluster, CommandError
from scripts.chaos_scenarios.calls import Endpoint, NoAnswer
from scripts.chaos_scenarios.dialling import ETCD_PORT, address_of
from scripts.chaos_scenarios.trial import Scenario, Trial
from scripts.chaos_scenarios.waiting import retry_command

DISK_BYTES = 160 * 1024 * 1024
VALUE_BYTES = 512 * 1024
# More values would exceed the history that the store keeps, and the checks read all of it.
ROUNDS_MAX = 3
RETRY_SECONDS = 0.05
# For the leader to report the full disk. It polls the others every 2 seconds.
REPORTED_SECONDS = 20.0


async def fill_disk(trial: Trial) -> None:
    """Fills a master's disk with another file, and deletes that file later."""
    cluster = trial.cluster
    victim = trial.rng.choice(sorted(cluster.masters))
    await move_to_small_disk(trial, victim)
    for number in itertools.islice(trial.rounds(), ROUNDS_MAX):
        if number % 2 == 0:
            await retry_command(cluster, "member", "move-leader", victim)
        ballast = cluster.machine(victim).data_dir / "ballast"
        await fill(cluster, victim, ballast)
        trial.fault(f"the disk of {victim} is full")
        await use_up_log(trial, victim)
        # The other two masters still acknowledge writes.
        await trial.wait_for_write()
        await wait_until_reported(trial, victim)
        await trial.pause(0.5, 1.5)
        if number % 3 == 1:
            await cluster.kill(victim)
            trial.fault(f"kill -9 of {victim}")
        await cluster.run_on(victim, ["rm", ballast])
        trial.note("there is room again")
        await cluster.heal(wait=False)
        await trial.wait_for_write()
        await trial.pause(0.3, 0.8)


async def wait_until_reported(trial: Trial, victim: str) -> None:
    """Waits until `member list` reports the full disk of a master."""
    loop = asyncio.get_running_loop()
    end = loop.time() + REPORTED_SECONDS
    output = ""
    while loop.time() < end:
        output = await retry_command(trial.cluster, "member", "list", "-o", "wide", "--no-headers")
        if any(
            victim in line and "DiskFull" in line and "no space left" in line for line in output.splitlines()
        ):
            return
        await asyncio.sleep(RETRY_SECONDS)
    trial.findings.violations.append(f"`member list` does not report the full disk of {victim}: {output}")


async def use_up_log(trial: Trial, victim: str) -> None:
    """Writes more than the master's log has allocated ahead. The master passes these writes on."""
    address = address_of(trial.cluster, victim, ETCD_PORT)
    at = Endpoint(f"filler {trial.faults}", address, trial.workload.call_log)
    try:
        for number in range(2 * ALLOCATE_BYTES // VALUE_BYTES + 2):
            value = f"filler {trial.faults} {number} ".encode().ljust(VALUE_BYTES, b".")
            try:
                await at.put(Put(b"filler", value))
            except NoAnswer as refusal:
                trial.findings.violations.append(f"{victim} took no write with a full disk: {refusal}")
    finally:
        await at.close()


async def move_to_small_disk(trial: Trial, name: str) -> None:
    """Moves a master's data to a tmpfs of DISK_BYTES, which only its machine sees."""
    run = partial(trial.cluster.run_on, name)
    folder = trial.cluster.machine(name).data_dir
    kill = await trial.cluster.kill(name)
    aside = folder.with_suffix(".aside")
    folder.rename(aside)
    folder.mkdir()
    await run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", folder])
    await run(["cp", "-a", f"{aside}/.", folder])
    trial.evidence_savers.append(partial(run, ["cp", "-a", "--sparse=always", folder, f"{folder}.kept"]))
    await kill.undo(wait=False)
    await trial.wait_for_write()


async def fill(cluster: AsyncCluster, machine: str, path: Path) -> None:
    """Writes a file until the small disk is full."""
    # The count limits the damage if the path is on another disk.
    words = [
        "env",
        "LC_ALL=C",
        "dd",
        "if=/dev/zero",
        f"of={path}",
        "bs=1M",
        f"count={(DISK_BYTES >> 20) + 1}",
    ]
    try:
        await cluster.run_on(machine, words)
    except CommandError as error:
        if "No space left" not in error.stdout:
            raise


SCENARIOS = (Scenario("disk-full", "a master's disk is full, leading or not, then has room", fill_disk),)

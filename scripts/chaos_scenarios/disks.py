"""A master whose disk is full for a while."""

import asyncio
import errno
import itertools
import os
from pathlib import Path

from orchestra.store.mvcc.model import Put
from orchestra.store.persistence.wal import ALLOCATE_BYTES
from scripts.chaos_scenarios.calls import Endpoint, NoAnswer
from scripts.chaos_scenarios.trial import Scenario, Trial

DISK_BYTES = 160 * 1024 * 1024
VALUE_BYTES = 512 * 1024
# More values would exceed the history that the store keeps, and the checks read all of it.
ROUNDS_MAX = 3
RETRY_SECONDS = 0.05
# For the leader to report the full disk. It polls the others every 2 seconds.
REPORTED_SECONDS = 20.0
_PIECE = 1024 * 1024


async def fill_disk(trial: Trial) -> None:
    """Fills a master's disk with another file, and deletes that file later."""
    cluster = trial.cluster
    victim = trial.rng.choice(sorted(cluster.masters))
    await move_to_small_disk(trial, victim)
    for number in itertools.islice(trial.rounds(), ROUNDS_MAX):
        if number % 2 == 0:
            await cluster.retry_orchestra("member", "move-leader", victim)
        ballast = cluster.data_dir(victim) / "ballast"
        await asyncio.to_thread(fill, ballast)
        trial.fault(f"the disk of {victim} is full")
        await use_up_log(trial, victim)
        # The other two masters still acknowledge writes.
        await trial.wait_for_write()
        await wait_until_reported(trial, victim)
        await trial.pause(0.5, 1.5)
        if number % 3 == 1:
            await cluster.masters[victim].kill()
            trial.fault(f"kill -9 of {victim}")
        ballast.unlink()
        trial.note("there is room again")
        await cluster.restart()
        await trial.wait_for_write()
        await trial.pause(0.3, 0.8)


async def wait_until_reported(trial: Trial, victim: str) -> None:
    """Waits until `member list` reports the full disk of a master."""
    loop = asyncio.get_running_loop()
    end = loop.time() + REPORTED_SECONDS
    output = ""
    while loop.time() < end:
        output = await trial.cluster.retry_orchestra("member", "list", "-o", "wide", "--no-headers")
        if any(
            victim in line and "DiskFull" in line and "no space left" in line for line in output.splitlines()
        ):
            return
        await asyncio.sleep(RETRY_SECONDS)
    trial.findings.violations.append(f"`member list` does not report the full disk of {victim}: {output}")


async def use_up_log(trial: Trial, victim: str) -> None:
    """Writes more than the master's log has allocated ahead. The master passes these writes on."""
    at = Endpoint(f"filler {trial.faults}", trial.cluster.etcd(victim), trial.workload.call_log)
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
    """Moves a master's data to a tmpfs of DISK_BYTES, which only this mount namespace sees."""
    master = trial.cluster.masters[name]
    folder = trial.cluster.data_dir(name)
    await master.kill()
    aside = folder.with_suffix(".aside")
    folder.rename(aside)
    folder.mkdir()
    await command("mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", str(folder))
    await command("cp", "-a", f"{aside}/.", str(folder))
    await master.start()
    await trial.wait_for_write()


async def release(folder: Path, *, keep: bool) -> None:
    """Unmounts the small disks of a trial. keep: copies their content to *.kept before."""
    for line in Path("/proc/self/mounts").read_text().splitlines():
        at = Path(line.split()[1])
        if folder in at.parents:
            if keep:
                await command("cp", "-a", "--sparse=always", str(at), f"{at}.kept")
            await command("umount", "--lazy", str(at))


async def command(*words: str) -> None:
    """Runs a command. Raises: OSError when it fails."""
    process = await asyncio.create_subprocess_exec(*words, stderr=asyncio.subprocess.PIPE)
    _, error = await process.communicate()
    if process.returncode:
        raise OSError(f"{' '.join(words)}: {error.decode().strip()}")


def fill(path: Path) -> None:
    """Writes a file until the disk is full."""
    with path.open("wb", buffering=0) as file:
        piece = _PIECE
        while piece:
            try:
                if file.write(bytes(piece)) < piece:
                    piece //= 2
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                piece //= 2
        os.fsync(file.fileno())


SCENARIOS = (Scenario("disk-full", "a master's disk is full, leading or not, then has room", fill_disk),)

"""The child process of job.py: stores a backup, reads it back, tries it, and deletes old ones."""

import asyncio
import contextlib
import os
import pickle
import sys
import threading
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.base.startup.garbage_collection import skip_last_collections
from orchestra.master.backups import plan
from orchestra.master.backups.contents import contents_of
from orchestra.master.backups.destinations import Place, open_place
from orchestra.master.backups.job import Job, Outcome
from orchestra.master.backups.trial_restore import restore_on_trial
from orchestra.store.persistence.errors import AnnexDamaged, Damaged, WrongIdentity
from orchestra.store.replication.backups.backup import check_backup


async def carry_out(job: Job) -> Outcome:
    """Stores a backup, reads it back, restores it on trial, and only then deletes old ones.

    Raises: OrchestraError, in which case no earlier backup has been deleted.
    """
    async with open_place(job.location, create=True) as place:
        stored = plan.backups_among(await place.sizes())
        backup = plan.stored_for(job.due, job.backup, stored)
        if backup is None:
            backup = job.backup
            await place.put(backup.name, job.file)
        await _read_back(place, backup.name, job.file)
    if closed := await restore_on_trial(job.file, job.key_file, job.file.with_name("restored")):
        return Outcome(backup, f"objects do not decrypt ({len(closed)}): {', '.join(closed[:5])}")
    contents = contents_of(job.file)
    if problems := contents.problems:
        # An older backup may be the last one with that volume.
        return Outcome(backup, f"this one lacks {'; '.join(problems[:5])}")
    try:
        async with open_place(job.location) as place:
            for old in plan.expired(backup, stored, job.keep):
                await place.delete(old.name)
    except OrchestraError as error:
        return Outcome(backup, str(error))
    counts = {
        "pushed images (--backup-images)": contents.images,
        "volumes (--backup-volumes)": contents.volumes,
    }
    left_out = (f"{count.known} {what}" for what, count in counts.items() if count.known and not count.held)
    return Outcome(backup, left_out=" and ".join(left_out))


async def _read_back(place: Place, name: str, file: Path) -> None:
    await place.get(name, file)
    try:
        check_backup(file)
    except (AnnexDamaged, Damaged, WrongIdentity) as error:
        # A damaged file would count among the backups that are kept, and a restore would pick it.
        await place.delete(name)
        raise OrchestraError(f"{name} was damaged when it was read back, and is deleted") from error


def _end_with_master() -> None:
    os.read(0, 1)
    os._exit(1)


def main() -> None:
    """Reads a Job, and writes an Outcome or the text of an error."""
    job = pickle.load(sys.stdin.buffer)
    threading.Thread(target=_end_with_master, daemon=True).start()
    # When memory runs out, the kernel takes this process first. Some containers forbid the setting.
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")
    answer: Outcome | str
    try:
        answer = asyncio.run(carry_out(job))
    except OrchestraError as error:
        answer = str(error)
    pickle.dump(answer, sys.stdout.buffer)


if __name__ == "__main__":
    skip_last_collections()
    main()

"""The child process that finishes a scheduled backup of the cluster.

A master (a control plane server) writes the backup to a local file, and starts this process from `job.py`.
With a password, the process first saves the keys and the volumes with restic (`restic/saving.py`). It then
stores the file at its destination, reads it back, restores it as a test, and deletes old backups.
"""

import asyncio
import contextlib
import os
import pickle
import sys
import threading
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.base.errors import OrchestraError
from orchestra.base.startup.garbage_collection import skip_last_collections
from orchestra.master.backups import plan
from orchestra.master.backups.contents import Contents, contents_of
from orchestra.master.backups.destinations import BackupDestination, open_destination
from orchestra.master.backups.job import BackupJob, BackupOutcome, Traffic
from orchestra.master.backups.stored_file import read_back, store_file
from orchestra.master.backups.trial_restore import restore_on_trial

if TYPE_CHECKING:
    from orchestra.master.backups.restic.saving import ResticBackup


async def run_job(job: BackupJob) -> BackupOutcome:
    """Stores a backup, reads it back, restores it as a test, and only then deletes old backups.

    The outcome's `warning` says why old backups were not deleted: the new one has a defect, or the deletion
    failed. Its `left_out` names the data that is not backed up, and the master's flag that would include it,
    as in "2 volumes (--backup-volumes)".

    Raises: OrchestraError, in which case no earlier backup has been deleted.
    """
    async with open_destination(job.location, create=True) as destination:
        restic = None
        if job.restic is not None:
            from orchestra.master.backups.restic.saving import ResticBackup

            restic = ResticBackup(job, job.restic, destination)
        stored = plan.backups_among(await destination.sizes())
        # `job.file` is the new backup, and `job.backup` is its metadata. `job.due` is the Unix time for which
        # it was scheduled. If an interrupted attempt has already stored a backup for that time, upload
        # nothing: `read_back` then overwrites `job.file` with the stored backup, which is tested instead.
        backup = plan.stored_for(due=job.due, new=job.backup, stored=stored)
        if backup is None:
            # The file is stored last, so that a backup is listed only once all its data is in place.
            if restic is not None:
                await restic.save()
            backup = replace(job.backup, size=await store_file(destination, job))
        await read_back(destination, backup.name, job)
        # The test restore returns the objects, such as Secrets, that the master's key file does not decrypt.
        undecryptable = await restore_on_trial(job.file, job.key_file, job.file.with_name("restored"))
        contents = contents_of(job.file)
        if undecryptable:
            warning = f"objects do not decrypt ({len(undecryptable)}): {', '.join(undecryptable[:5])}"
        elif contents.problems:
            # `problems` has a message for each part that belongs in the backup, but could not be saved.
            # Delete nothing: an older backup may be the last that has the missing image or volume.
            warning = f"this one lacks {'; '.join(contents.problems[:5])}"
        else:
            # `job.keep` is the number of backups to keep.
            warning = await _delete(destination, plan.expired(backup, stored, job.keep), restic)
    return BackupOutcome(
        backup,
        warning,
        left_out="" if contents.problems else _left_out(contents),
        volumes=contents.volumes.held,
        missing=len(contents.problems),
        has_keys=contents.has_keys,
        traffic=restic.traffic if restic else Traffic(),
    )


async def _delete(
    destination: BackupDestination, expired: list[plan.Backup], restic: "ResticBackup | None"
) -> str:
    """Deletes backups, and then the volumes' data that only they needed. Returns why that failed, or ""."""
    try:
        for old in expired:
            await destination.delete(old.name)
        if expired and restic is not None:
            await restic.prune(kept=plan.backups_among(await destination.sizes()))
    except (OrchestraError, OSError) as error:
        return str(error)
    return ""


def _left_out(contents: Contents) -> str:
    """Names the data that a backup without problems omits, with the flag that would include it."""
    # "Pushed images" are the container images that users have uploaded to the masters' built-in registry.
    counts = {
        "pushed images (--backup-images)": contents.images,
        "volumes (--backup-volumes)": contents.volumes,
    }
    # `known` counts the images or volumes that the cluster has, and `held` those whose data is in the backup.
    left_out = (f"{count.known} {what}" for what, count in counts.items() if count.known and not count.held)
    return " and ".join(left_out)


def _exit_with_master() -> None:
    """Exits the process when stdin closes, which means that the master has died or cancelled the job."""
    os.read(0, 1)
    os._exit(1)


def main() -> None:
    """Reads a pickled BackupJob from stdin, and writes a BackupOutcome or an error message to stdout."""
    job = pickle.load(sys.stdin.buffer)
    threading.Thread(target=_exit_with_master, daemon=True).start()
    # When memory runs out, the kernel should kill this process first. Some containers forbid the setting.
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")
    answer: BackupOutcome | str
    try:
        answer = asyncio.run(run_job(job))
    except OrchestraError as error:
        answer = str(error)
    pickle.dump(answer, sys.stdout.buffer)


if __name__ == "__main__":
    # Python's garbage collections at exit would only cost time.
    skip_last_collections()
    main()

"""Writes a scheduled backup's file to the destination, and reads it back."""

from orchestra.base.errors import OrchestraError
from orchestra.master.backups.destinations import BackupDestination
from orchestra.master.backups.job import BackupJob
from orchestra.store.persistence.errors import AnnexDamaged, Damaged, WrongIdentity
from orchestra.store.replication.backups.backup import check_backup


async def store_file(destination: BackupDestination, job: BackupJob) -> int:
    """Stores `job.file`, and returns its size in the destination. Raises: OrchestraError."""
    await destination.put(job.backup.name, job.file)
    return job.file.stat().st_size


async def read_back(destination: BackupDestination, name: str, job: BackupJob) -> None:
    """Downloads a stored backup to `job.file`, and verifies its checksums. Raises: OrchestraError."""
    await destination.get(name, job.file)
    try:
        check_backup(job.file)
    # AnnexDamaged is about the archive of images and volumes at the end of the file. WrongIdentity is raised
    # for an unexpected format version, cluster id or Raft member id.
    except (AnnexDamaged, Damaged, WrongIdentity) as error:
        # If the file stayed, it would count among the backups that are kept, and a restore would pick it.
        await destination.delete(name)
        raise OrchestraError(f"{name} was damaged when it was read back, and is deleted") from error

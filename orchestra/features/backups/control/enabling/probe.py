"""Tries out a destination and a password, in the child process."""

import secrets
import tempfile
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.destinations import BackupDestination, open_destination
from orchestra.features.backups.control.enabling.passwords import StoredPasswords
from orchestra.features.backups.control.job import OtherSeries, ProbeJob, Traffic
from orchestra.features.backups.control.restic import layout
from orchestra.features.backups.control.restic.repository import Repository
from orchestra.features.backups.control.s3.line import BRIEF_PATIENCE_SECONDS
from orchestra.features.backups.control.settings import BucketAddress
from orchestra.features.backups.restic.keys import Password

# Each repository may take a second to open, and a backup gives all of them the same password.
_REPOSITORIES_MAX: Final = 4


async def probe(job: ProbeJob) -> list[OtherSeries]:
    """Lists, writes, reads and deletes, and opens the cluster's repositories. Raises: OrchestraError."""
    if isinstance(job.location, BucketAddress):
        job.location.line.patience_seconds = BRIEF_PATIENCE_SECONDS
    async with open_destination(job.location, create=True) as destination:
        await destination.sizes()
        name = f"orchestra-probe-{secrets.token_hex(6)}"
        await destination.write(name, name.encode())
        try:
            content = await destination.read(name)
        finally:
            await destination.delete(name)
        if content != name.encode():
            raise OrchestraError(f"{job.location} does not return what was written to it")
        if job.series:
            await _check_password(job, destination)
        if job.secret_keys is None:
            return []
        with tempfile.TemporaryDirectory() as folder:
            passwords = job.password, *job.old_passwords
            stored = StoredPasswords(destination, passwords, job.secret_keys, Path(folder, "outline"))
            return await stored.other_series(job.series)


async def _check_password(job: ProbeJob, destination: BackupDestination) -> None:
    volumes = layout.volumes_folder(job.series)
    paths = [layout.keys_repository(job.series)]
    for namespace in (await destination.folders(volumes))[:_REPOSITORIES_MAX]:
        folder = f"{volumes}/{namespace}"
        paths += (f"{folder}/{claim}" for claim in await destination.folders(folder))
    passwords = [Password(each) for each in (job.password, *job.old_passwords)]
    for path in paths[:_REPOSITORIES_MAX]:
        repository = Repository(destination, path, passwords[0], Traffic())
        key_files = (await repository.key_files()).values()
        if await repository.exists() and not any(each.open(key_files) for each in passwords):
            raise OrchestraError(
                f"this cluster's backups in {job.location} have another password ({path}). Use that one, and "
                "change it with `orchestra backup password`, or choose another destination"
            )

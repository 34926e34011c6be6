"""Opens the restic repositories of a scheduled backup, for the commands that restore from it.

Masters with --backup-password-file keep the cluster's keys and the data of volumes in restic repositories,
in the same folder or bucket as the backups' files. The commands' flag --password-file has that password.
A `Session` holds the flags (`options`), the API client and the output of one run of a command.
"""

import contextlib
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.restic.locating import require_restic
from orchestra.cli.session import Session
from orchestra.cli.verbs.stored_backups import LocalBackup
from orchestra.master.backups.credentials import load_password
from orchestra.master.backups.destinations import open_destination
from orchestra.master.backups.restic import layout
from orchestra.store.persistence.backup_archive import Annex
from orchestra.store.persistence.disk import SystemDisk

if TYPE_CHECKING:
    from orchestra.master.backups.restic.repository import Repository


def check_restic(session: Session) -> tuple[str, str]:
    """Returns the path of restic and the password. Raises: OrchestraError if either is missing."""
    if not session.options.password_file:
        raise UsageError(
            "this backup's volumes are encrypted: set --password-file to a file with its password"
        )
    return require_restic("this computer"), load_password(session.options.password_file)


@contextlib.asynccontextmanager
async def open_repository(session: Session, backup: LocalBackup, path: str) -> AsyncIterator["Repository"]:
    """Yields the repository that is at `path` in the backup's folder or bucket. Raises: OrchestraError."""
    from orchestra.master.backups.job import Traffic
    from orchestra.master.backups.restic.repository import Repository

    program, password = check_restic(session)
    async with open_destination(backup.location) as destination:
        repository = Repository(destination, path, program, password, Traffic())
        if not await repository.exists():
            raise OrchestraError(f"the restic repository {backup.location}/{path} is missing")
        yield repository


@contextlib.asynccontextmanager
async def key_file_of(session: Session, backup: LocalBackup) -> AsyncIterator[Path | None]:
    """Yields the file with the keys that decrypt a backup's Secrets, or None if the user has named none.

    That is --key-file, or else a temporary file with the keys that --password-file opens. Without these
    flags it is FILE.keys, if the user has named the backup's file, and not a folder or an S3 URL.
    """
    options = session.options
    if options.key_file:
        yield Path(options.key_file)
        return
    with contextlib.closing(Annex(SystemDisk(), backup.file)) as annex:
        path = layout.keys_repository_in(annex)
    beside = Path(f"{backup.file}.keys") if backup.is_named_file else None
    if not path or (beside and beside.exists() and not options.password_file):
        yield beside
        return
    if not options.password_file:
        raise UsageError(
            "the backup's Secrets are encrypted: set --password-file to a file with the password of the "
            "masters' --backup-password-file, or set --key-file"
        )
    async with open_repository(session, backup, path) as repository:
        content = await repository.read(["dump", "latest", layout.KEYS_FILE])
    # Only the user can enter this folder.
    with tempfile.TemporaryDirectory() as folder:
        key_file = Path(folder, layout.KEYS_FILE)
        key_file.write_bytes(content)
        yield key_file

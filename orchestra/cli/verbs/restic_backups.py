"""Opens a backup's file, keys and restic repositories with --password-file or --key-file."""

import contextlib
import shutil
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.restic.locating import require_restic
from orchestra.cli.printing.sizes import size_text
from orchestra.cli.session import Session
from orchestra.cli.verbs.stored_backups import LocalBackup, stored_backup
from orchestra.master.backups import encryption
from orchestra.master.backups.credentials import load_password
from orchestra.master.backups.destinations import open_destination
from orchestra.master.backups.restic import layout
from orchestra.security.access.keyring.key_file import load_keys
from orchestra.store.persistence.backup_archive import DataArchive
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.errors import StorageError

if TYPE_CHECKING:
    from orchestra.master.backups.restic.repository import Repository

_SET_A_FLAG = "set --password-file to a copy of the masters' --backup-password-file, or set --key-file"


@contextlib.asynccontextmanager
async def local_backup(
    session: Session, *, must_be_named: bool = False, text: str = ""
) -> AsyncIterator[LocalBackup]:
    """Yields the backup that `stored_backup` chooses, decrypted."""
    async with (
        stored_backup(session, must_be_named=must_be_named, text=text) as stored,
        decrypted(session, stored) as backup,
    ):
        yield backup


def is_locked(session: Session, backup: LocalBackup) -> bool:
    """Whether a backup is encrypted, and the user has given neither a password nor keys."""
    has_keys_beside = backup.is_named_file and Path(f"{backup.address}.keys").exists()
    options = session.options
    return _is_encrypted(backup) and not (options.password_file or options.key_file or has_keys_beside)


def _is_encrypted(backup: LocalBackup) -> bool:
    try:
        return encryption.is_encrypted(backup.file)
    except OSError as error:
        raise StorageError(f"{backup.file}: cannot be read ({error.strerror or error})") from error


@contextlib.asynccontextmanager
async def decrypted(session: Session, backup: LocalBackup) -> AsyncIterator[LocalBackup]:
    """Yields a plain backup as it is, and an encrypted one as a private temporary file."""
    if not _is_encrypted(backup):
        yield backup
        return
    key = await _file_key(session, backup)
    with tempfile.TemporaryDirectory() as folder:
        is_download = not isinstance(backup.location, Path)
        plain = backup.file if is_download else Path(folder, backup.file.name)
        size = backup.file.stat().st_size
        if not is_download and shutil.disk_usage(folder).free < size:
            raise OrchestraError(
                f"{tempfile.gettempdir()} has no room for the decrypted backup ({size_text(size)}): "
                "set $TMPDIR to another folder"
            )
        try:
            await in_thread(encryption.decrypt, backup.file, key, plain)
        except OSError as error:
            why = error.strerror or error
            raise OrchestraError(f"{backup.address}: cannot be decrypted to {plain} ({why})") from error
        yield backup._replace(file=plain)


async def _file_key(session: Session, backup: LocalBackup) -> bytes:
    options = session.options
    if is_locked(session, backup):
        raise UsageError(f"the backup is encrypted: {_SET_A_FLAG}")
    password = load_password(options.password_file) if options.password_file else ""
    if key := encryption.file_key(backup.file, password):
        return key
    # The password may have changed since the backup. It then opens the repository with the cluster's keys.
    refusal = (
        f"the password does not open {backup.address}: use the one that the masters had at that time, or "
        "set --key-file"
    )
    try:
        async with key_file_of(session, backup) as key_file:
            keys = load_keys(key_file, "name another --key-file") if key_file else None
    except OrchestraError as error:
        if options.key_file or not password:
            raise
        raise OrchestraError(f"{refusal} ({error})") from error
    if key := encryption.file_key(backup.file, secret_keys=keys.keyring.secret_keys if keys else ()):
        return key
    if options.key_file or not password:
        problem = "has older keys, or another cluster's" if keys else "does not exist"
        refusal = f"the backup is encrypted, and {key_file} {problem}: {_SET_A_FLAG} to the newest keys"
    raise OrchestraError(refusal)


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
    with contextlib.closing(DataArchive(SystemDisk(), backup.file)) as archive:
        path = layout.keys_repository_in(archive)
    beside = Path(f"{backup.address}.keys") if backup.is_named_file else None
    if not path or (beside and beside.exists() and not options.password_file):
        yield beside
        return
    if not options.password_file:
        raise UsageError(f"the backup's Secrets are encrypted: {_SET_A_FLAG}")
    async with open_repository(session, backup, path) as repository:
        content = await repository.read(["dump", "latest", layout.KEYS_FILE])
    # Only the user can enter this folder.
    with tempfile.TemporaryDirectory() as folder:
        key_file = Path(folder, layout.KEYS_FILE)
        key_file.write_bytes(content)
        yield key_file

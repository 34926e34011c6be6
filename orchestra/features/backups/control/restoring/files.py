"""Fetches a backup's file, and opens it, its keys and its restic repositories."""

import contextlib
import errno
import functools
import tempfile
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.features.backups.control.backup_file import encryption
from orchestra.features.backups.control.backup_file.outline import StoredContent, fetch_outline, is_bulk
from orchestra.features.backups.control.destinations import open_destination
from orchestra.features.backups.control.parts import store_layout, store_transfer
from orchestra.features.backups.control.restic import layout
from orchestra.features.backups.control.settings import Location
from orchestra.features.backups.restic.keys import Password
from orchestra.objects.volumes.backups import SavedVolume
from orchestra.security.access.keyring.key_file import load_keys
from orchestra.store.persistence.backup_archive import CHUNK_BYTES, DataArchive
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.errors import StorageError

if TYPE_CHECKING:
    from orchestra.features.backups.control.restic.repository import Repository

_SET_A_FLAG = "set --password-file to a copy of the masters' --backup-password-file, or set --key-file"
# All repositories of a command share the derivation of the key.
_shared_password = functools.lru_cache(1)(Password)


@dataclass(frozen=True, slots=True)
class BackupSecrets:
    """What opens a backup. Either may be ""."""

    password: str = field(default="", repr=False)
    # The path of a file with the cluster's keys.
    key_file: str = ""


class LocalBackup(NamedTuple):
    """A backup whose file is on this computer, perhaps only as a temporary outline (see `outline.py`)."""

    file: Path
    # The folder or bucket with the original file. Its restic repositories are there too, if it has any.
    location: Location
    secrets: BackupSecrets
    # Whether the user has given the path of the file, as opposed to a folder or an S3 URL.
    is_named_file: bool
    # Set by `decrypted`, if the file in `location` is encrypted.
    segments: encryption.Segments | None = None
    # Set by `decrypted`, if `file` was put together from a thin file and its parts.
    is_joined: bool = False

    @property
    def content(self) -> StoredContent:
        """What `file` is the outline of."""
        folder = self.file.parent if self.is_joined else None
        return StoredContent(self.file.name, self.file.stat().st_size, self.segments, folder)

    async def item_chunks(self, item: str) -> AsyncGenerator[bytes, None]:
        """Yields any item of a decrypted backup from `location`. Raises: OrchestraError."""
        with contextlib.closing(DataArchive(SystemDisk(), self.file)) as archive:
            place = archive.places()[item]
        async with open_destination(self.location) as destination:
            async for chunk in self.content.item_chunks(destination, place):
                for start in range(0, len(chunk), CHUNK_BYTES):
                    yield chunk[start : start + CHUNK_BYTES]

    async def check_items(self) -> None:
        """Reads all items of a decrypted backup. Raises: OrchestraError."""
        with contextlib.closing(DataArchive(SystemDisk(), self.file)) as archive:
            places = archive.places()
            async with open_destination(self.location) as destination:
                for name, place in places.items():
                    if is_bulk(name):
                        async for _ in self.content.item_chunks(destination, place):
                            pass
                    else:
                        archive.read(name)

    @property
    def address(self) -> str:
        """The path or URL that names exactly this backup."""
        if isinstance(self.location, Path):
            return str(self.location / self.file.name)
        return f"{self.location}/{self.file.name}"


def volumes_of(file: Path) -> dict[SavedVolume, layout.VolumeInBackup]:
    """Returns the volumes that a backup's file lists. Raises: OrchestraError."""
    with contextlib.closing(DataArchive(SystemDisk(), file)) as archive:
        return layout.volumes_in(archive)


@contextlib.asynccontextmanager
async def fetched(location: Location, name: str) -> AsyncIterator[Path]:
    """Yields a backup's file, which for a bucket is a temporary outline without the store."""
    if isinstance(location, Path):
        yield location / name
        return
    with _folder_for_outline(location) as folder:
        file = Path(folder, name)
        async with open_destination(location) as storage:
            size = (await storage.sizes()).get(name)
            if size is None:
                # This tells why it is missing.
                await storage.get(name, file)
            else:
                await fetch_outline(storage, StoredContent(name, size), file, with_store=False)
        yield file


async def download_whole(backup: LocalBackup) -> None:
    """Replaces the outline of `fetched` with the whole file."""
    if not isinstance(backup.location, Path):
        async with open_destination(backup.location) as destination:
            await destination.get(backup.file.name, backup.file)


@contextlib.contextmanager
def _folder_for_outline(location: Location) -> Iterator[str]:
    with tempfile.TemporaryDirectory() as folder:
        try:
            yield folder
        except StorageError as error:
            # The message should name the backup's real location, and not the temporary file.
            raise OrchestraError(str(error).replace(folder, str(location))) from error


class OpenBackups:
    """Fetches and decrypts each backup of a destination once. The files last until `files` is closed."""

    def __init__(self, location: Location, files: contextlib.AsyncExitStack) -> None:
        self._location = location
        self._files = files
        self._opened: dict[str, LocalBackup] = {}

    async def get(self, name: str, secrets: BackupSecrets) -> LocalBackup:
        """Returns the backup whose file has this name. Raises: OrchestraError."""
        if name not in self._opened:
            file = await self._files.enter_async_context(fetched(self._location, name))
            stored = LocalBackup(file, self._location, secrets, is_named_file=False)
            self._opened[name] = await self._files.enter_async_context(decrypted(stored))
        return self._opened[name]._replace(secrets=secrets)


def is_locked(backup: LocalBackup) -> bool:
    """Whether a backup is encrypted, and the user has given neither a password nor keys."""
    has_keys_beside = backup.is_named_file and Path(f"{backup.address}.keys").exists()
    secrets = backup.secrets
    return _is_encrypted(backup) and not (secrets.password or secrets.key_file or has_keys_beside)


def _is_encrypted(backup: LocalBackup) -> bool:
    try:
        return encryption.is_encrypted(backup.file)
    except OSError as error:
        raise StorageError(f"{backup.file}: cannot be read ({error.strerror or error})") from error


@contextlib.asynccontextmanager
async def decrypted(backup: LocalBackup) -> AsyncIterator[LocalBackup]:
    """Yields a backup whose store can be read: a plain local file as it is, or else a private outline."""
    content = await _plain_content(backup) if _is_encrypted(backup) else backup.content
    if isinstance(backup.location, Path) and content.segments is None:
        yield backup
        return
    with _folder_for_outline(backup.location) as folder:
        file = Path(folder, backup.file.name)
        async with open_destination(backup.location) as destination:
            try:
                await fetch_outline(destination, content, file, with_store=True)
                if thin := store_layout.read_thin_file(file):
                    with tempfile.TemporaryDirectory(dir=folder) as spool:
                        await store_transfer.make_whole(destination, thin, Path(spool), file)
            except OSError as error:
                advice = ": set $TMPDIR to another folder" if error.errno == errno.ENOSPC else ""
                why = f"{error.strerror or error}{advice}"
                raise OrchestraError(f"{backup.address}: cannot be copied to {folder} ({why})") from error
        yield backup._replace(file=file, segments=None if thin else content.segments, is_joined=bool(thin))


async def _plain_content(backup: LocalBackup) -> StoredContent:
    segments = encryption.Segments(backup.file, await _file_key(backup))
    return StoredContent(backup.file.name, segments.plain_size, segments)


async def _file_key(backup: LocalBackup) -> bytes:
    secrets = backup.secrets
    if is_locked(backup):
        raise UsageError(f"the backup is encrypted: {_SET_A_FLAG}")
    password = secrets.password
    if key := encryption.file_key(backup.file, password):
        return key
    # The password may have changed since the backup. It then opens the repository with the cluster's keys.
    refusal = (
        f"the password does not open {backup.address}: use the newest one, which also opens the backups "
        "from before a change, or set --key-file"
    )
    try:
        async with key_file_of(backup) as key_file:
            keys = load_keys(key_file, "name another --key-file") if key_file else None
    except OrchestraError as error:
        if secrets.key_file or not password:
            raise
        raise OrchestraError(f"{refusal} ({error})") from error
    if key := encryption.file_key(backup.file, secret_keys=keys.keyring.secret_keys if keys else ()):
        return key
    if secrets.key_file or not password:
        problem = "has older keys, or another cluster's" if keys else "does not exist"
        refusal = f"the backup is encrypted, and {key_file} {problem}: {_SET_A_FLAG} to the newest keys"
    raise OrchestraError(refusal)


def check_restic(backup: LocalBackup) -> Password:
    """Returns the repositories' password. Raises: OrchestraError if it is missing."""
    if not backup.secrets.password:
        raise UsageError(
            "this backup's volumes are encrypted: set --password-file to a file with its password"
        )
    return _shared_password(backup.secrets.password)


@contextlib.asynccontextmanager
async def open_repository(backup: LocalBackup, path: str) -> AsyncIterator["Repository"]:
    """Yields the repository that is at `path` in the backup's folder or bucket. Raises: OrchestraError."""
    from orchestra.features.backups.control.job import Traffic
    from orchestra.features.backups.control.restic.repository import Repository

    password = check_restic(backup)
    async with open_destination(backup.location) as destination:
        repository = Repository(destination, path, password, Traffic())
        if not await repository.exists():
            raise OrchestraError(f"the restic repository {backup.location}/{path} is missing")
        yield repository


@contextlib.asynccontextmanager
async def key_file_of(backup: LocalBackup) -> AsyncIterator[Path | None]:
    """Yields the file with the keys that decrypt a backup's Secrets, or None if the user has named none.

    That is --key-file, or else a temporary file with the keys that --password-file opens. Without these
    flags it is FILE.keys, if the user has named the backup's file, and not a folder or an S3 URL.
    """
    secrets = backup.secrets
    if secrets.key_file:
        yield Path(secrets.key_file)
        return
    with contextlib.closing(DataArchive(SystemDisk(), backup.file)) as archive:
        path = layout.keys_repository_in(archive)
    beside = Path(f"{backup.address}.keys") if backup.is_named_file else None
    if not path or (beside and beside.exists() and not secrets.password):
        yield beside
        return
    if not secrets.password:
        raise UsageError(f"the backup's Secrets are encrypted: {_SET_A_FLAG}")
    from orchestra.features.backups.control.restic.browsing import read_newest_keys

    async with open_repository(backup, path) as repository:
        content = await read_newest_keys(repository)
    # Only the user can enter this folder.
    with tempfile.TemporaryDirectory() as folder:
        key_file = Path(folder, layout.KEYS_FILE)
        key_file.write_bytes(content)
        yield key_file

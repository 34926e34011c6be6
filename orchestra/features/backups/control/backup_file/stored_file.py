"""Writes a scheduled backup's file to the destination, and reads it back.

With a password it is encrypted, except for what listings and retention need: the references to
restic's repositories and to parts, and a `Summary`.
"""

import hmac
import json
import os
import re
import shutil
from collections.abc import Sequence
from contextlib import closing
from dataclasses import asdict, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.backup_file import encryption
from orchestra.features.backups.control.backup_file.contents import Contents, Count, contents_of
from orchestra.features.backups.control.backup_file.outline import is_bulk
from orchestra.features.backups.control.destinations import BackupDestination
from orchestra.features.backups.control.job import BackupJob
from orchestra.features.backups.control.parts import store_layout, store_transfer
from orchestra.features.backups.control.parts.image_layout import IDS_ITEM
from orchestra.security.access.keyring.key_file import load_keys
from orchestra.store.persistence.backup_archive import DataArchive
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.errors import Damaged, DataArchiveDamaged, WrongIdentity
from orchestra.store.persistence.snapshots import disk_failure
from orchestra.store.replication.backups.backup import BackupInfo, check_backup

if TYPE_CHECKING:
    from orchestra.features.backups.control.parts.custody import Custody

# The names of all items of `restic/layout.py` begin with this.
_PUBLIC_PREFIX: Final = "restic"
_SUMMARY_ITEM: Final = "summary"
_END_BYTES: Final = 64 << 10


class Summary(NamedTuple):
    """What `snapshot status` prints without a key. It names no custom kinds."""

    info: BackupInfo
    contents: Contents


async def store_file(destination: BackupDestination, job: BackupJob, custody: "Custody | None") -> bool:
    """Stores `job.file`. Returns whether the destination has confirmed its checksum. Raises: OrchestraError.

    With `custody`, `job.file` is encrypted afterwards, until `read_back` replaces it.
    """
    if custody is None:
        return await destination.put(job.backup.name, job.file)
    password, secret_keys = _password_and_keys(job)
    try:
        public = _public_items(job.file)
        if not _has_bulk(job.file):
            # The ledger is in the store, which `snapshot save` writes in clear.
            key = hmac.digest(custody.ledger.image_key, secret_keys[-1] if secret_keys else b"", "sha256")
            thin = store_layout.split(job.file, job.backup.series, key, _spool(job))
            await store_transfer.upload(custody, thin.parts, _spool(job))
            job.file.write_bytes(thin.encode())
            public.append((store_layout.IDS_ITEM, thin.parts.encode().encode(), ""))
        encryption.encrypt_in_place(job.file, password, secret_keys, public)
    except OSError as error:
        raise disk_failure(Path(error.filename or job.file), error) from error
    await custody.require_ownership()
    is_confirmed = await destination.put(job.backup.name, job.file)
    await custody.confirm()
    return is_confirmed


def _has_bulk(file: Path) -> bool:
    """A retry takes over full copies from the time before the password. A thin file cannot hold those."""
    with closing(DataArchive(SystemDisk(), file)) as archive:
        return any(is_bulk(each.name) and each.size for each in archive.items())


def _spool(job: BackupJob) -> Path:
    folder = job.file.with_name("parts")
    folder.mkdir(exist_ok=True)
    return folder


async def read_back(
    destination: BackupDestination, name: str, job: BackupJob, *, only_end: bool = False
) -> None:
    """Downloads a stored backup to `job.file`, decrypts it, and verifies it. Raises: OrchestraError.

    With `only_end`, `job.file` is what was just stored, and stands in for the download if both end alike.
    The parts that this job has just uploaded or found are not downloaded.
    """
    offset = max(job.file.stat().st_size - _END_BYTES, 0)
    if not only_end or await destination.read(name, offset) != SystemDisk().read(job.file, offset):
        await destination.get(name, job.file)
    try:
        if encryption.is_encrypted(job.file):
            key = encryption.file_key(job.file, *_password_and_keys(job))
            if key is None:
                raise OrchestraError(f"{name} has another password than this master: move that file away")
            encryption.decrypt(job.file, key, job.file)
        if thin := store_layout.read_thin_file(job.file):
            await store_transfer.make_whole(destination, thin, _spool(job), job.file)
            shutil.rmtree(_spool(job))
        check_backup(job.file)
    except (DataArchiveDamaged, Damaged, WrongIdentity, store_transfer.LostPart) as error:
        if isinstance(error, store_transfer.LostPart):
            await destination.delete(error.path)
        # If the file stayed, it would count among the backups that are kept, and a restore would pick it.
        await destination.delete(name)
        raise OrchestraError(f"{name} was damaged when it was read back, and is deleted") from error
    except OSError as error:
        raise disk_failure(job.file, error) from error


def _password_and_keys(job: BackupJob) -> tuple[str, Sequence[bytes]]:
    keys = load_keys(job.key_file)
    secret_keys = list(keys.keyring.secret_keys) if keys else []
    try:
        return job.restic.read_password() if job.restic else "", secret_keys
    except OrchestraError:
        if not secret_keys:
            raise
        # The store is still worth saving. The backup reports this error as the reason why it lacks the keys.
        return "", secret_keys


def _public_items(file: Path) -> list[tuple[str, bytes, str]]:
    contents = contents_of(file)
    contents = contents._replace(problems=[_without_output(each) for each in contents.problems])
    summary = encode_summary(Summary(check_backup(file), contents))
    with closing(DataArchive(SystemDisk(), file)) as archive:
        public = [*archive.items(_PUBLIC_PREFIX), *archive.items(IDS_ITEM)]
        items = [(each.name, archive.read(each.name), _without_output(each.problem)) for each in public]
    return [*items, (_SUMMARY_ITEM, summary, "")]


def _without_output(problem: str) -> str:
    """Removes what a failed dump command has printed, which may quote rows or a password."""
    return re.sub(r"(its command [^:]*): .*", r"\1", problem, flags=re.DOTALL)


async def checked_summary(destination: BackupDestination, file: Path) -> Summary:
    """Verifies an encrypted backup and its store's parts without a key. Raises: OrchestraError, OSError."""
    encryption.check_without_key(file)
    with closing(DataArchive(SystemDisk(), file)) as archive:
        info, contents = decode_summary(archive.read(_SUMMARY_ITEM))
        parts = store_layout.part_list_in(archive)
    if parts:
        await store_transfer.download(destination, parts, spool=None)
    size = await in_thread(os.path.getsize, file)
    return Summary(replace(info, bytes=size), contents)


def encode_summary(summary: Summary) -> bytes:
    info, contents = summary
    counts = {"images": contents.images, "volumes": contents.volumes}
    return json.dumps(
        {"store": asdict(info), **counts, "problems": contents.problems, "flaws": contents.flaws}
    ).encode()


def decode_summary(content: bytes) -> Summary:
    """Parses the summary's item. Raises: OrchestraError."""
    try:
        fields = json.loads(content)
        images, volumes = (Count(*map(int, fields[name])) for name in ("images", "volumes"))
        problems = [str(each) for each in fields["problems"]]
        flaws = [str(each) for each in fields.get("flaws", ())]
        info = BackupInfo(**fields["store"])
    except (ValueError, KeyError, TypeError, OverflowError, RecursionError):
        raise OrchestraError("the backup's summary is damaged: set --password-file or --key-file") from None
    return Summary(info, Contents(images=images, volumes=volumes, problems=problems, custom={}, flaws=flaws))

"""Writes a scheduled backup's file to the destination, and reads it back.

With a password it is encrypted, except for what listings and retention need: the references to
restic's repositories and to images, and a `Summary`.
"""

import json
import re
from collections.abc import Sequence
from contextlib import closing
from dataclasses import asdict, replace
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.master.backups import encryption
from orchestra.master.backups.contents import Contents, Count, contents_of
from orchestra.master.backups.destinations import BackupDestination
from orchestra.master.backups.images.layout import IDS_ITEM
from orchestra.master.backups.job import BackupJob
from orchestra.security.access.keyring.key_file import load_keys
from orchestra.store.persistence.backup_archive import DataArchive
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.errors import Damaged, DataArchiveDamaged, WrongIdentity
from orchestra.store.persistence.snapshots import disk_failure
from orchestra.store.replication.backups.backup import BackupInfo, check_backup

# The names of all items of `restic/layout.py` begin with this.
_PUBLIC_PREFIX: Final = "restic"
_SUMMARY_ITEM: Final = "summary"
_END_BYTES: Final = 64 << 10


class Summary(NamedTuple):
    """What `snapshot status` prints without a key. It names no custom kinds."""

    info: BackupInfo
    contents: Contents


async def store_file(destination: BackupDestination, job: BackupJob) -> bool:
    """Stores `job.file`. Returns whether the destination has confirmed its checksum. Raises: OrchestraError.

    `job.file` may be encrypted afterwards, until `read_back` replaces it.
    """
    if job.restic is not None:
        password, secret_keys = _password_and_keys(job)
        try:
            encryption.encrypt_in_place(job.file, password, secret_keys, _public_items(job.file))
        except OSError as error:
            raise disk_failure(job.file, error) from error
    return await destination.put(job.backup.name, job.file)


async def read_back(
    destination: BackupDestination, name: str, job: BackupJob, *, only_end: bool = False
) -> None:
    """Downloads a stored backup to `job.file`, decrypts it, and verifies it. Raises: OrchestraError.

    With `only_end`, `job.file` is what was just stored, and stands in for the download if both end alike.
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
        check_backup(job.file)
    except (DataArchiveDamaged, Damaged, WrongIdentity) as error:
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


def checked_summary(file: Path) -> Summary:
    """Verifies an encrypted backup without a key. Raises: OrchestraError, OSError."""
    encryption.check_without_key(file)
    with closing(DataArchive(SystemDisk(), file)) as archive:
        info, contents = decode_summary(archive.read(_SUMMARY_ITEM))
    return Summary(replace(info, bytes=file.stat().st_size), contents)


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

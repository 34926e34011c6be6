"""Lists and downloads scheduled backups, for the commands that inspect them or restore from them."""

import contextlib
import os
import re
import time
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.flags import parse_duration
from orchestra.cli.printing.sizes import size_text
from orchestra.cli.session import Session
from orchestra.features.backups.commands.backup_flags import (
    PASSWORD_FLAG,
    S3_FLAGS,
    location_of,
    reject_flags,
)
from orchestra.features.backups.control.credentials import load_password
from orchestra.features.backups.control.destinations import open_destination
from orchestra.features.backups.control.plan import SUFFIX, Backup, backups_among, newest_until
from orchestra.features.backups.control.restoring.files import (
    BackupSecrets,
    LocalBackup,
    decrypted,
    fetched,
    volumes_of,
)
from orchestra.features.backups.control.restoring.request import Restore, RestoreRequest
from orchestra.features.backups.control.s3.line import RECOVERED
from orchestra.features.backups.control.settings import BucketAddress, Location

_REPEATED_FLAGS = ("to-namespace", "to", "storage-class", "key-file")
_VOLUME_COLUMNS = ("SERIES", "TAKEN", "NAMESPACE", "CLAIM", "SIZE")


def access_flags(session: Session) -> list[str]:
    """Returns the command's flags for the bucket and the password, to repeat in another command."""
    given = (flag for flag in (*S3_FLAGS, PASSWORD_FLAG) if flag.name in session.given_flags)
    return [f"--{flag.name}={getattr(session.options, flag.attribute)}" for flag in given]


def restore_of(session: Session) -> Restore:
    """Returns the restore that a command's flags describe. No command has all of these flags."""
    options = vars(session.options)
    given = (flag for flag in _REPEATED_FLAGS if flag in session.given_flags)
    repeated = [f"--{flag}={options[flag.replace('-', '_')]}" for flag in given]
    request = RestoreRequest(
        namespace=session.namespace,
        to_namespace=options.get("to_namespace", ""),
        to_node=options.get("to", ""),
        storage_class=options.get("storage_class", ""),
        overwrite=options.get("overwrite", False),
        allow_empty=options.get("allow_empty", False),
        force=options.get("force", False),
        timeout_seconds=options.get("timeout", 0),
        repeated_flags=(*repeated, *access_flags(session), *session.cluster_flags),
    )
    return Restore(session.client, request, session)


def _location(session: Session, text: str) -> Location:
    location = location_of(text, session.options)
    if isinstance(location, BucketAddress):
        location.line.on_wait = lambda why: session.warn(why or RECOVERED)
    else:
        reject_flags(session.options, S3_FLAGS, "a backup in s3://BUCKET/FOLDER", session.given_flags)
    return location


def _time_text(backup: Backup) -> str:
    return f"{datetime.fromtimestamp(backup.taken, UTC):%Y-%m-%dT%H:%M:%SZ}"


async def print_backups(session: Session, output_format: str) -> None:
    """Prints the backups at the location that the user has named. An empty `output_format` means a table."""
    if len(session.arguments) != 1:
        raise UsageError("exactly one FOLDER or s3://BUCKET/FOLDER is required: the backups' destination")
    location = _location(session, session.arguments[0])
    items: list[dict[str, object]] = []
    rows = []
    async with open_destination(location) as storage:
        found = _of_series(session, backups_among(await storage.sizes()))
    for backup in found:
        taken = _time_text(backup)
        items.append({"name": backup.name, "series": backup.series, "taken": taken, "totalSize": backup.size})
        if not session.options.volumes:
            rows.append([backup.name, taken, size_text(backup.size)])
            continue
        async with fetched(location, backup.name) as file:
            saved_volumes = sorted(volumes_of(file).items())
        items[-1]["volumes"] = [
            {
                **saved._asdict(),
                "size": data.size,
                "problem": data.problem,
                "type": saved.type,
                "flaws": data.flaws,
            }
            for saved, data in saved_volumes
        ]
        for saved, data in saved_volumes:
            state = f"missing: {data.problem}" if data.problem else size_text(data.size)
            rows.append(
                [
                    backup.series,
                    taken,
                    saved.namespace,
                    data.folder.title if data.folder else saved.claim,
                    ", ".join([state, *data.flaws]),
                ]
            )
    if output_format:
        from orchestra.cli.printing.structured import FORMATTERS

        session.write(FORMATTERS[output_format]({"items": items}))
    elif rows:
        from orchestra.cli.printing.tables import plain_table

        columns = _VOLUME_COLUMNS if session.options.volumes else ("NAME", "TAKEN", "SIZE")
        session.write(plain_table(columns, rows, headers=not session.options.no_headers))
    else:
        session.warn(f"No scheduled backups {'with volumes ' if found else ''}found in {location}.")


@contextlib.asynccontextmanager
async def stored_backup(
    session: Session, *, must_be_named: bool = False, text: str = ""
) -> AsyncIterator[LocalBackup]:
    """Yields the backup that the user has specified, which may be encrypted.

    `text` is a path or an s3:// URL, by default the command's argument. A backup in S3 is downloaded, and
    deleted again after the block. A folder stands for its newest backup, or for the one that --at and
    --series choose. With `must_be_named`, the newest is an error. That option is for restoring several
    masters, each of which might otherwise pick a different backup.
    """
    if not text and len(session.arguments) != 1:
        raise UsageError("exactly one FILE is required, or a folder of scheduled backups")
    text = text or session.arguments[0]
    options = session.options
    secrets = BackupSecrets(
        load_password(options.password_file) if options.password_file else "", options.key_file
    )
    is_file = text.endswith(SUFFIX) if "://" in text else not os.path.isdir(text)
    if is_file and (session.options.at or session.options.series):
        raise UsageError(f"--at and --series choose among the backups in a folder, and {text} is no folder")
    if is_file and "://" not in text:
        folder = _location(session, str(Path(text).parent))
        yield LocalBackup(Path(text), folder, secrets, is_named_file=True)
        return
    name = ""
    if is_file:
        text, _, name = text.rpartition("/")
    location = _location(session, text)
    if must_be_named and not name:
        raise UsageError(f"all masters need the same backup: name one of `orchestra snapshot list {text}`")
    name = name or await _choose_backup(session, location, text)
    async with fetched(location, name) as file:
        yield LocalBackup(file, location, secrets, is_named_file=False)


@contextlib.asynccontextmanager
async def local_backup(
    session: Session, *, must_be_named: bool = False, text: str = ""
) -> AsyncIterator[LocalBackup]:
    """Yields the backup that `stored_backup` chooses, decrypted."""
    async with (
        stored_backup(session, must_be_named=must_be_named, text=text) as stored,
        decrypted(stored) as backup,
    ):
        yield backup


def _of_series(session: Session, backups: list[Backup]) -> list[Backup]:
    return [each for each in backups if session.options.series in ("", each.series)]


async def _choose_backup(session: Session, location: Location, location_text: str) -> str:
    """Returns the name of the newest backup that --series and --at allow."""
    moment = parse_moment(session.options.at, time.time()) if session.options.at else None
    async with open_destination(location) as storage:
        stored = backups_among(await storage.sizes())
    if not stored:
        raise OrchestraError(
            f"{location_text}: is a directory without scheduled backups: name a backup's file"
        )
    found = _of_series(session, stored)
    if len({each.series for each in found}) != 1:
        newest = {each.series: each for each in stored}.values()
        choices = " or ".join(f"{each.series} (last backup {_time_text(each)})" for each in newest)
        problem = "has backups of several clusters" if found else "has no backups of this series"
        raise OrchestraError(f"{location_text}: {problem}: set --series to {choices}")
    if moment is None:
        session.warn(f"The newest backup is {found[-1].name}")
        return found[-1].name
    chosen = newest_until(found, moment)
    if chosen is None:
        raise OrchestraError(f"{location_text}: its oldest backup is of {_time_text(found[0])}, after --at")
    session.warn(f"The last backup before that time is {chosen.name}")
    return chosen.name


def parse_moment(text: str, now: float) -> int:
    """Parses the value of --at into a Unix time. A time without a zone is local. Raises: UsageError."""
    try:
        if days := re.fullmatch(r"(\d+(?:\.\d+)?)([dw])((?:\d.*[smh])?)", text):
            rest = parse_duration(days[3] or "0")
            return int(now - float(days[1]) * (7 if days[2] == "w" else 1) * 86400 - rest)
        if text.endswith(("s", "m", "h")):
            return int(now - abs(parse_duration(text)))
        # A date stands for the end of that day.
        is_date = re.fullmatch(r"\d{4}-\d\d-\d\d", text)
        return int(datetime.fromisoformat(f"{text}T23:59:59" if is_date else text).timestamp())
    except (ValueError, OverflowError, OSError):
        examples = '2026-03-01T02:30:00Z, "2026-03-01 14:00", 2026-03-01, or an age such as 36h or 7d'
        raise UsageError(f"--at takes a time: {examples}") from None


def refuse_keys_among_backups(key_file: Path) -> None:
    """Raises OrchestraError if the folder of `key_file` contains backups.

    `key_file` is where the user wants to export the keys that decrypt the cluster's backups.
    """
    # Only the files' names matter here, so their sizes are given as 0.
    if backups_among({path.name: 0 for path in key_file.parent.glob(f"*{SUFFIX}")}):
        raise OrchestraError(f"{key_file.parent}: holds backups, which the keys open: name another folder")

"""Lists and downloads scheduled backups, for the commands that inspect them or restore a cluster from them.

With --backup-to, the masters (control plane servers) regularly write backups to a "location": a folder, or a
folder in an S3-compatible bucket. A `BackupDestination` is an opened location. A backup's file is named
orchestra-SERIES-TIME.snapshot, where SERIES identifies the cluster and ".snapshot" is the constant SUFFIX.
`backups_among` takes a map from file names to sizes, and returns the backups among those files, oldest first.
A backup's `taken` is its TIME, in Unix seconds.

A `Session` has one command's arguments, its parsed flags (`options`) and its output. `location_of` parses the
text of a location, and takes the settings for S3 from those flags.
"""

import contextlib
import os
import tempfile
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.daemons.backup_flags import location_of
from orchestra.cli.printing.sizes import size_text
from orchestra.cli.session import Session
from orchestra.master.backups.destinations import BackupDestination, open_destination
from orchestra.master.backups.plan import SUFFIX, backups_among
from orchestra.store.persistence.errors import StorageError


async def print_backups(session: Session, output_format: str) -> None:
    """Prints the backups at the location that the user has named. An empty `output_format` means a table."""
    if len(session.arguments) != 1:
        raise UsageError("exactly one FOLDER or s3://BUCKET/FOLDER is required: the masters' --backup-to")
    location = location_of(session.arguments[0], session.options)
    async with open_destination(location) as storage:
        found = backups_among(await storage.sizes())
    rows = [
        (each.name, each.series, f"{datetime.fromtimestamp(each.taken, UTC):%Y-%m-%dT%H:%M:%SZ}", each.size)
        for each in found
    ]
    if output_format:
        from orchestra.cli.printing.structured import FORMATTERS

        items = [dict(zip(("name", "series", "taken", "totalSize"), row, strict=True)) for row in rows]
        session.write(FORMATTERS[output_format]({"items": items}))
    elif rows:
        from orchestra.cli.printing.tables import plain_table

        cells = [[name, taken, size_text(size)] for name, _, taken, size in rows]
        session.write(plain_table(("NAME", "TAKEN", "SIZE"), cells, headers=not session.options.no_headers))
    else:
        session.warn(f"No scheduled backups found in {location}.")


@contextlib.asynccontextmanager
async def local_backup(
    session: Session, *, must_be_named: bool = False, text: str = ""
) -> AsyncIterator[Path]:
    """Yields the path of a local file with the backup that the user has specified.

    `text` is a path or an s3:// URL, by default the command's argument. A backup in S3 is downloaded, and
    deleted again after the block. A folder stands for its newest backup, or with `must_be_named` is an error.
    That option is for restoring several masters, each of which might otherwise pick a different backup.
    """
    if not text and len(session.arguments) != 1:
        raise UsageError("exactly one FILE is required, or a folder of scheduled backups")
    text = text or session.arguments[0]
    name = ""
    if "://" not in text and not os.path.isdir(text):
        yield Path(text)
        return
    if "://" in text and text.endswith(SUFFIX):
        text, _, name = text.rpartition("/")
    location = location_of(text, session.options)
    if must_be_named and not name:
        raise UsageError(f"all masters need the same backup: name one of `orchestra snapshot list {text}`")
    with tempfile.TemporaryDirectory() as download_dir:
        async with open_destination(location) as storage:
            if not name:
                name = await _newest_backup_name(storage, text)
                session.warn(f"The newest backup is {name}")
            if isinstance(location, Path):
                file = location / name
            else:
                file = Path(download_dir, name)
                await storage.get(name, file)
        try:
            yield file
        except StorageError as error:
            # The message should name the backup's real location, and not the temporary copy.
            raise OrchestraError(str(error).replace(download_dir, str(location))) from error


async def _newest_backup_name(storage: BackupDestination, location_text: str) -> str:
    found = backups_among(await storage.sizes())
    if not found:
        raise OrchestraError(
            f"{location_text}: is a directory without scheduled backups: name a backup's file"
        )
    if len({each.series for each in found}) > 1:
        raise OrchestraError(
            f"{location_text}: has backups of several clusters: name one of "
            f"`orchestra snapshot list {location_text}`"
        )
    return found[-1].name


def refuse_keys_among_backups(key_file: Path) -> None:
    """Raises OrchestraError if the folder of `key_file` contains backups.

    `key_file` is where the user wants to export the keys that decrypt the cluster's backups.
    """
    # Only the files' names matter here, so their sizes are given as 0.
    if backups_among({path.name: 0 for path in key_file.parent.glob(f"*{SUFFIX}")}):
        raise OrchestraError(f"{key_file.parent}: holds backups, which the keys open: name another folder")

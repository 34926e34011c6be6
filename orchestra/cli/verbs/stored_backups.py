"""Lists and fetches the backups in a folder or an S3-like store, for `orchestra snapshot`."""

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
from orchestra.master.backups.destinations import Place, open_place
from orchestra.master.backups.plan import SUFFIX, backups_among
from orchestra.store.persistence.errors import StorageError


async def print_backups(session: Session, form: str) -> None:
    """Prints the backups in the place that the line names. `form` is json, yaml, or "" for a table."""
    if len(session.words) != 1:
        raise UsageError("exactly one FOLDER or s3://BUCKET/FOLDER is required: the masters' --backup-to")
    location = location_of(session.words[0], session.options)
    async with open_place(location) as place:
        found = backups_among(await place.sizes())
    rows = [
        (each.name, each.series, f"{datetime.fromtimestamp(each.taken, UTC):%Y-%m-%dT%H:%M:%SZ}", each.size)
        for each in found
    ]
    if form:
        from orchestra.cli.printing.structured import STRUCTURED

        items = [dict(zip(("name", "series", "taken", "totalSize"), row, strict=True)) for row in rows]
        session.write(STRUCTURED[form]({"items": items}))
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
    """Yields the backup that `text` or the line's one word names, as a file. A folder means its newest."""
    if not text and len(session.words) != 1:
        raise UsageError("exactly one FILE is required, or a folder of scheduled backups")
    text = text or session.words[0]
    name = ""
    if "://" not in text and not os.path.isdir(text):
        yield Path(text)
        return
    if "://" in text and text.endswith(SUFFIX):
        text, _, name = text.rpartition("/")
    location = location_of(text, session.options)
    if must_be_named and not name:
        raise UsageError(f"all masters need the same backup: name one of `orchestra snapshot list {text}`")
    with tempfile.TemporaryDirectory() as scratch:
        async with open_place(location) as place:
            if not name:
                name = await _newest(place, text)
                session.warn(f"The newest backup is {name}")
            if isinstance(location, Path):
                file = location / name
            else:
                await place.get(name, file := Path(scratch, name))
        try:
            yield file
        except StorageError as error:
            raise OrchestraError(str(error).replace(scratch, str(location))) from error


async def _newest(place: Place, shown: str) -> str:
    found = backups_among(await place.sizes())
    if not found:
        raise OrchestraError(f"{shown}: is a directory without scheduled backups: name a backup's file")
    if len({each.series for each in found}) > 1:
        raise OrchestraError(
            f"{shown}: has backups of several clusters: name one of `orchestra snapshot list {shown}`"
        )
    return found[-1].name


def refuse_keys_among_backups(key_file: Path) -> None:
    """Raises OrchestraError if the key file would lie beside the scheduled backups that it opens."""
    if backups_among({path.name: 0 for path in key_file.parent.glob(f"*{SUFFIX}")}):
        raise OrchestraError(f"{key_file.parent}: holds backups, which the keys open: name another folder")

"""Reads a share of a repository's old files again, to find damage before a restore does.

restic names each file by its SHA-256. Comparing the two, unlike `restic check --read-data-subset`, has an
exact budget, names the damaged file, and covers the indexes and snapshots that restic would take from its
cache. The files are read in the order of their names, and each backup continues where the last has stopped.
"""

import hashlib
import re
import time
from collections.abc import Mapping
from typing import Final

from orchestra.features.backups.control.destinations import LocalFolder
from orchestra.features.backups.control.restic.repository import Repository
from orchestra.features.backups.restic import FILE_BYTES_MAX
from orchestra.objects.problems.problem import abbreviate_names
from orchestra.pb.ledger_v1_pb2 import Source

# All files are read once in this time, as far as the limits for one repository and backup allow.
CYCLE_SECONDS: Final = 30 * 86400
# A small repository is read more often, as far as that costs next to nothing.
_FOLDER_BYTES_MIN: Final = 16 << 20
_BUCKET_BYTES_MIN: Final = 16 << 10
SHARE_BYTES_MAX: Final = 8 << 30
_SECONDS_MAX: Final = 15 * 60
_DAMAGED_FILES_MAX: Final = 100
_FILE: Final = re.compile(r"(data/[0-9a-f]{2}|index|snapshots)/[0-9a-f]{64}")


def next_share(sizes: Mapping[str, int], after: str, elapsed_seconds: int, bytes_min: int = 0) -> list[str]:
    """Returns the files to read, when the last share ended `elapsed_seconds` ago with the file `after`."""
    budget = min(max(sum(sizes.values()) * elapsed_seconds // CYCLE_SECONDS, bytes_min), SHARE_BYTES_MAX)
    share = []
    for name in sorted(sizes, key=lambda name: (name <= after, name)):
        budget -= sizes[name]
        if budget < 0:
            break
        share.append(name)
    return share


async def scrub(repository: Repository, source: Source, now: int) -> None:
    """Reads the next share, and the files that were damaged before. Records the result in `source`."""
    listed = await repository.destination.sizes_below(repository.path)
    # A user's own restic may have written files that are too large to read here.
    sizes = {name: size for name, size in listed.items() if _FILE.fullmatch(name) and size <= FILE_BYTES_MAX}
    suspects = set(source.damage.files)
    deadline = time.monotonic() + _SECONDS_MAX
    since = max(source.scrubbed or now, now - CYCLE_SECONDS)
    bytes_min = _FOLDER_BYTES_MIN if isinstance(repository.destination, LocalFolder) else _BUCKET_BYTES_MIN
    read_bytes = 0
    for name in next_share(sizes, source.scrubbed_file, now - since, bytes_min):
        if time.monotonic() > deadline or len(suspects) >= _DAMAGED_FILES_MAX:
            break
        # A suspect is read a second time below, in case the fault was in the transfer.
        if await _is_damaged(repository, name):
            suspects.add(name)
        source.scrubbed_file = name
        read_bytes += sizes[name]
    # What is left of the budget adds up, until it suffices for the next file.
    source.scrubbed = min(now, since + CYCLE_SECONDS * read_bytes // max(sum(sizes.values()), 1))
    if source.error:
        # One damaged index makes every command fail.
        suspects.update(name for name in sizes if not name.startswith("data/"))
    damaged = [name for name in sorted(suspects) if await _is_damaged(repository, name)]
    if damaged:
        names = abbreviate_names([name[:-56] for name in damaged])
        note_damage(source, f"{repository.path} has wrong content in {names}")
    if source.HasField("damage"):
        source.damage.files[:] = damaged[:_DAMAGED_FILES_MAX]


def note_damage(source: Source, text: str) -> None:
    """Records that any of a source's present copies may not restore."""
    source.damage.text = text
    source.damage.until = source.copies[-1].taken if source.copies else 0


async def _is_damaged(repository: Repository, name: str) -> bool:
    content = await repository.destination.read(f"{repository.path}/{name}")
    if content is None:
        # `restic check` decides whether the file was needed.
        return False
    repository.traffic.scrubbed += len(content)
    return not name.endswith(hashlib.sha256(content).hexdigest())


async def set_damaged_files_aside(repository: Repository, source: Source) -> None:
    """Moves the damaged files to the folder `damaged`, because most of their content can be salvaged."""
    destination = repository.destination
    for name in source.damage.files:
        path = f"{repository.path}/{name}"
        if (content := await destination.read(path)) is not None:
            await destination.write(f"{repository.path}/damaged/{name}", content)
            await destination.delete(path)
    del source.damage.files[:]

"""Finds a file or a folder in the backups of some sources, and reads it. Only what that needs is fetched."""

import itertools
import os
import posixpath
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import NamedTuple, TypeVar

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.recovery.catalog import Catalog
from orchestra.features.backups.control.recovery.names import VOLUME, Mount, Subject, merged
from orchestra.features.backups.control.recovery.recreated import require_choice
from orchestra.features.backups.control.recovery.selection import Found
from orchestra.features.backups.control.restic.browsing import browse
from orchestra.features.backups.control.restoring.history import SourceName, Version, name_of
from orchestra.features.backups.restic.nodes import Node
from orchestra.features.backups.restic.snapshot_files import LATEST, SnapshotFiles
from orchestra.objects.volumes.host_paths import is_within
from orchestra.pb.recovery_v1_pb2 import Selection

_Result = TypeVar("_Result")


class Hit(NamedTuple):
    """A path in one version of a source."""

    version: Version
    # The full ID of the restic snapshot.
    snapshot: str
    # Relative to the source, and empty for all of it.
    path: bytes
    # The nodes of the source's top, of each folder on the way, and of the path itself.
    nodes: Sequence[Node]
    # The source is a single file or a dump, and `path` is its name.
    is_whole_file: bool


def relative_paths(text: str, mounts: Iterable[Mount]) -> list[bytes]:
    """Returns the paths in a source that a user's path can mean, the most literal first."""
    path = posixpath.normpath(text)
    found = [] if path.startswith(("/", "../")) or path == ".." else [path]
    for mount in sorted(mounts):
        seen_as = posixpath.normpath(mount.seen_as)
        if is_within(path, seen_as):
            found.append(posixpath.normpath(f"./{mount.folder}/{path.removeprefix(seen_as)}"))
    return [b"" if each == "." else os.fsencode(each) for each in dict.fromkeys(found)]


def _hit_in(files: SnapshotFiles, version: Version, snapshot: str, path: bytes) -> Hit | None:
    entries = files.entries(files.root)
    if len(entries) != 1:
        raise OrchestraError("the restic snapshot does not consist of one folder or file")
    ((name, top),) = entries.items()
    if top["type"] != "dir":
        return Hit(version, snapshot, name, [top], is_whole_file=True) if path in (b"", name) else None
    nodes = [top]
    for each in filter(None, path.split(b"/")):
        node = files.entries(nodes[-1]).get(each)
        if node is None:
            return None
        nodes.append(node)
    return Hit(version, snapshot, path, nodes, is_whole_file=False)


def _hits_in(files: SnapshotFiles, versions: Sequence[Version], paths: Sequence[bytes]) -> Iterator[Hit]:
    snapshots = files.packs.names_in("snapshots")
    for version in versions:
        for snapshot in (each for each in snapshots if each.startswith(version.snapshot)):
            of_version = SnapshotFiles(files.packs, snapshot)
            hits = (_hit_in(of_version, version, snapshot, path) for path in paths)
            yield from itertools.islice(filter(None, hits), 1)


async def _search(
    catalog: Catalog, versions: Sequence[Version], paths: Sequence[bytes], *, wants_all: bool
) -> list[Hit]:
    """Returns the first version that has a path. With `wants_all`, it returns all that have a file there."""
    hits: list[Hit] = []

    def is_done() -> bool:
        return bool(hits) and (not wants_all or hits[0].nodes[-1]["type"] == "dir")

    def search(files: SnapshotFiles, of_series: Sequence[Version]) -> None:
        for hit in _hits_in(files, of_series, paths):
            hits.append(hit)
            if is_done():
                return

    for _, group in itertools.groupby(versions, key=lambda each: each.backup.series):
        of_series = list(group)
        if not is_done():
            repository = catalog.repository_of(of_series[0])
            await browse(repository, LATEST, partial(search, of_series=of_series))
    return hits


async def find(
    catalog: Catalog, selection: Selection, found: Found, *, wants_all: bool = False
) -> dict[SourceName, list[Hit]]:
    """Returns the sources that have the path. Raises: OrchestraError if none has.

    Without a time, a path that the last good backup lacks comes from the newest that has it.
    """
    text = os.fsdecode(selection.path) or "."
    everything = Subject("", "", "")
    sources = merged({everything: each} for each in found.matches.values())[everything].sources
    hits = {}
    for name, mounts in sorted(sources.items()):
        history = catalog.histories[name]
        chosen = history.choose(selection.at)
        paths = relative_paths(text, mounts)
        if chosen is None or not paths:
            continue
        if not chosen.snapshot:
            raise OrchestraError(
                f"the backup of {history.description} is a full copy without a password, whose single files "
                "cannot be read: restore all of it beside the original, with --to-namespace"
            )
        others = (
            [] if selection.at else [each for each in history.versions if each.snapshot and each != chosen]
        )
        if found_here := await _search(catalog, [chosen, *reversed(others)], paths, wants_all=wants_all):
            hits[name] = found_here
    if not hits:
        when = "the backup of that time has no" if selection.at else "no backup has"
        raise OrchestraError(
            f'{when} "{text}" in {selection.name}: `orchestra backup list {selection.name} .` lists its files'
        )
    return hits


async def find_one(catalog: Catalog, selection: Selection, found: Found, *flags: str) -> Hit:
    """Like `find`, and says which backup that is. Raises: OrchestraError unless one source has the path.

    `flags` are as for `require_choice`.
    """
    hits = [each[0] for each in (await find(catalog, selection, found)).values()]
    titles = {hit.version: found.titles[name_of(hit.version.saved)] for hit in hits}
    if len(hits) > 1:
        subjects = (Subject(VOLUME, *name_of(version.saved)) for version in titles)
        choices = "".join(
            f"\n  {each}    ({title})" for each, title in zip(subjects, titles.values(), strict=True)
        )
        raise OrchestraError(f"several volumes have that path. Name one of these:{choices}")
    await require_choice(catalog, selection, found, [hits[0].version], *flags)
    catalog.announce(titles[hits[0].version], hits[0].version)
    return hits[0]


async def read(catalog: Catalog, hit: Hit, use: Callable[[SnapshotFiles], _Result]) -> _Result:
    """Calls `use` with the snapshot of a hit, in another thread."""
    return await browse(catalog.repository_of(hit.version), hit.snapshot, use)

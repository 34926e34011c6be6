"""Answers `orchestra backup list`."""

import posixpath
from functools import partial
from itertools import islice
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.features.backups.control.recovery import paths
from orchestra.features.backups.control.recovery.catalog import Catalog
from orchestra.features.backups.control.recovery.selection import Found, live_subjects, look_up, with_volumes
from orchestra.features.backups.control.restoring.history import Version
from orchestra.features.backups.restic.nodes import Node, mode_of, mtime_of
from orchestra.features.backups.restic.snapshot_files import SnapshotFiles
from orchestra.pb import recovery_v1_pb2 as pb

# A listing is one message.
_FILES_MAX: Final = 20_000


async def list_sources(catalog: Catalog, selection: pb.Selection) -> list[pb.Source]:
    """Lists the data of everything that a name can mean. Raises: OrchestraError."""
    live = await live_subjects(catalog)
    if not selection.name:
        titles = with_volumes(catalog, live)[1]
        listed = {name for name in titles if selection.namespace in ("", name.namespace)}
        if note := catalog.other_series():
            catalog.restore.reporter.hint(note)
    else:
        found = await look_up(catalog, selection, live)
        titles = dict(found.titles)
        listed = {name for contents in found.matches.values() for name in contents.sources}
    files = await _files(catalog, selection, found) if selection.path else None
    sources = []
    for name in sorted(listed):
        history = catalog.histories[name]
        source = pb.Source(
            namespace=name.namespace, name=name.claim, type=history.versions[0].saved.type, title=titles[name]
        )
        chosen = history.choose(selection.at)
        for version in history.versions:
            is_in_time = not selection.at or version.backup.taken <= selection.at
            if is_in_time and (files is None or version in files):
                source.versions.add(
                    taken=version.backup.taken,
                    series=version.backup.series,
                    size=version.size,
                    state=_state(version),
                    is_chosen=version == chosen,
                    files=files[version] if files else (),
                )
        if source.versions:
            sources.append(source)
    return sources


async def _files(catalog: Catalog, selection: pb.Selection, found: Found) -> dict[Version, list[pb.File]]:
    """Returns the content of a folder in one backup, or the different versions of a file."""
    listed = {}
    for hits in (await paths.find(catalog, selection, found, wants_all=True)).values():
        first = hits[0]
        if first.nodes[-1]["type"] == "dir":
            entries = await paths.read(catalog, first, partial(SnapshotFiles.entries, folder=first.nodes[-1]))
            if len(entries) > _FILES_MAX:
                catalog.restore.reporter.warn(
                    f"Warning: only {_FILES_MAX} of {len(entries)} files are listed"
                )
            listed[first.version] = [
                _file(posixpath.join(first.path, name), node)
                for name, node in islice(entries.items(), _FILES_MAX)
            ]
            continue
        oldest_first = sorted(hits, key=lambda each: each.version.backup)
        for hit in {
            (each.nodes[-1].get("mtime"), *(each.nodes[-1].get("content") or ())): each
            for each in oldest_first
        }.values():
            listed[hit.version] = [_file(hit.path, hit.nodes[-1])]
    return listed


def _file(path: bytes, node: Node) -> pb.File:
    return pb.File(
        path=path, mode=mode_of(node), size=node.get("size", 0), modified=mtime_of(node) // NS_PER_SECOND
    )


def _state(version: Version) -> str:
    if version.is_damaged:
        return "Damaged"
    if version.is_emptied:
        return "Emptied"
    return "Flawed" if version.flaw else "Good"

"""The child process of a listing or a restore. It sends Lines, Steps and then its result."""

import asyncio
import os
import posixpath
from contextlib import AsyncExitStack
from functools import partial
from itertools import islice
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra.base.errors import OrchestraError
from orchestra.base.units import NS_PER_SECOND
from orchestra.client import Client
from orchestra.features.backups.control.destinations import open_destination
from orchestra.features.backups.control.job import send, serve
from orchestra.features.backups.control.recovery import paths, restores, single_files
from orchestra.features.backups.control.recovery.catalog import Catalog
from orchestra.features.backups.control.recovery.job import RecoveryJob
from orchestra.features.backups.control.recovery.selection import Found, live_subjects, look_up, with_volumes
from orchestra.features.backups.control.restoring.history import Version
from orchestra.features.backups.control.restoring.request import Progress, Restore, RestoreRequest
from orchestra.features.backups.control.s3.line import BRIEF_PATIENCE_SECONDS, RECOVERED
from orchestra.features.backups.control.settings import BucketAddress
from orchestra.features.backups.restic.nodes import Node, mode_of, mtime_of
from orchestra.features.backups.restic.snapshot_files import SnapshotFiles
from orchestra.objects.own_names import RESTORER
from orchestra.pb import recovery_v1_pb2 as pb

# A listing is one message.
_FILES_MAX: Final = 20_000


def _as_utf8(text: str) -> str:
    """Escapes the other bytes of a file's name, which no protobuf string can have."""
    return text.encode(errors="surrogateescape").decode(errors="backslashreplace")


class _Lines:
    def print_line(self, text: str) -> None:
        send(pb.Line(text=_as_utf8(text)))

    def warn(self, text: str) -> None:
        send(pb.Line(text=_as_utf8(text), is_remark=True))

    hint = warn


async def _publish(progress: Progress) -> None:
    published = None
    while True:
        text = _as_utf8(progress.step)
        step = pb.Step(text=text, done_bytes=progress.done_bytes, total_bytes=progress.total_bytes)
        if step != published:
            published = step
            send(step)
        await asyncio.sleep(0.5)


async def _run(job: RecoveryJob, restore: Restore) -> None:
    selection = job.request.selection
    if isinstance(job.location, BucketAddress):
        line = job.location.line
        line.is_proven = True
        line.on_wait = lambda why: restore.reporter.warn(why or RECOVERED)
        if job.verb == "list":
            line.patience_seconds = BRIEF_PATIENCE_SECONDS
    async with open_destination(job.location) as destination, AsyncExitStack() as files:
        restore.progress.begin("reading the list of backups")
        catalog = Catalog(job, restore, destination, files)
        await catalog.load()
        catalog.require_backups()
        if job.verb == "list":
            for source in await _list_sources(catalog, selection):
                send(source)
        elif job.verb == "read":
            await single_files.read_as_tar(catalog, selection, send)
        elif selection.path:
            await single_files.restore_in_place(catalog, selection)
        else:
            send(await restores.restore_selection(catalog, selection))


async def run_job(job: RecoveryJob) -> None:
    os.environ["TMPDIR"] = str(job.scratch)
    asked = job.request
    flags = {
        "series": asked.selection.series,
        "to-namespace": asked.to_namespace,
        "to": asked.to_node,
        "storage-class": asked.storage_class,
    }
    request = RestoreRequest(
        namespace=asked.selection.namespace,
        to_namespace=asked.to_namespace,
        to_node=asked.to_node,
        storage_class=asked.storage_class,
        allow_empty=asked.allow_empty,
        force=asked.force,
        repeated_flags=tuple(f"--{name}={value}" for name, value in flags.items() if value),
        uses_setting=True,
    )
    async with Client(
        job.master.server, credentials=job.master.credentials, field_manager=RESTORER
    ) as client:
        restore = Restore(client, request, _Lines())
        try:
            await first_of(_run(job, restore), _publish(restore.progress))
        except OrchestraError as error:
            raise OrchestraError(_as_utf8(str(error))) from error


async def _list_sources(catalog: Catalog, selection: pb.Selection) -> list[pb.Source]:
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


if __name__ == "__main__":
    serve(run_job, is_graceful=True)

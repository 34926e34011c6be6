"""The child process of a listing or a restore. It sends Lines, Steps and then its result."""

import asyncio
import os
from contextlib import AsyncExitStack

from orchestra.aio.waiting import first_of
from orchestra.base.errors import OrchestraError
from orchestra.client import Client
from orchestra.features.backups.control.destinations import open_destination
from orchestra.features.backups.control.job import send, serve
from orchestra.features.backups.control.recovery import listing, restores, single_files
from orchestra.features.backups.control.recovery.catalog import Catalog
from orchestra.features.backups.control.recovery.job import RecoveryJob
from orchestra.features.backups.control.restoring.request import Progress, Restore, RestoreRequest
from orchestra.features.backups.control.s3.line import BRIEF_PATIENCE_SECONDS, RECOVERED
from orchestra.features.backups.control.settings import BucketAddress
from orchestra.objects.own_names import RESTORER
from orchestra.pb import recovery_v1_pb2 as pb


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
            for source in await listing.list_sources(catalog, selection):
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


if __name__ == "__main__":
    serve(run_job, is_graceful=True)

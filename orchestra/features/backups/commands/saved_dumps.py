"""Implements `orchestra snapshot dump`, which prints the saved output of a dump command."""

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.session import Session
from orchestra.cli.standard_output import ByteWriter
from orchestra.features.backups.commands.stored_backups import local_backup, restore_of
from orchestra.features.backups.control.restic.browsing import read_file
from orchestra.features.backups.control.restic.layout import DUMP_FILE
from orchestra.features.backups.control.restoring.files import open_repository
from orchestra.features.backups.control.restoring.sources import SavedSources, full_copy
from orchestra.objects.volumes.backups import describe


async def print_dump(session: Session) -> int:
    if len(session.arguments) != 2:
        raise UsageError(
            "exactly two arguments are required: the backup or its folder, and a workload's NAME"
        )
    async with local_backup(session, text=session.arguments[0]) as backup:
        sources = SavedSources(restore_of(session), backup)
        (saved,) = await sources.named(session.arguments[1], is_dump=True)
        data = sources.all[saved]
        if data.problem:
            raise OrchestraError(
                f"the backup lacks {describe(saved)}: {data.problem}. {await sources.advice(saved)}"
            )
        out = ByteWriter(session.out)
        if data.reference:
            async with open_repository(backup, data.reference.repository) as repository:
                await read_file(repository, data.reference.snapshot, DUMP_FILE, out.write)
            return 0
        # The checksum is compared only at the end, and a database must not get a damaged dump.
        async for _ in full_copy(backup, saved):
            pass
        async for chunk in full_copy(backup, saved):
            out.write(chunk)
    return 0

"""The flags of `orchestra fleet up --restore`, and the preparation of its backup."""

import io
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import OrchestraError
from orchestra.cli.command import find_subcommand
from orchestra.cli.flags import Flag
from orchestra.cli.invocation import parse_invocation, report_error
from orchestra.cli.session import Session
from orchestra.features.backups.commands.backup_flags import (
    CHOICE_FLAGS,
    MISSING_IMAGES_FLAG,
    PASSWORD_FLAG,
    S3_FLAGS,
)
from orchestra.features.backups.hosts.restoring import FleetRestore, Upload
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.saved import SavedFleet

RESTORE_FLAGS = (
    Flag("restore", "Restore this backup, with its images and volumes: FILE, FOLDER or s3://."),
    Flag("key-file", "The keys that decrypt the backup's Secrets (default: the backup's path + .keys)."),
    PASSWORD_FLAG,
    *CHOICE_FLAGS,
    MISSING_IMAGES_FLAG,
    *S3_FLAGS,
)


@asynccontextmanager
async def backup_to_restore(session: Session, saved: SavedFleet) -> AsyncIterator[FleetRestore | None]:
    """Fetches and verifies the backup of --restore and its key file, before any host is changed.

    It yields the object that restores the backup onto the hosts, or None without --restore. The key file has
    the cluster's secret keys, and is either kept apart from the backup, or opened by --password-file.
    """
    options = session.options
    if not (location := options.restore):
        yield None
        return
    from orchestra.features.backups.commands.contents import (
        accept_lost_images,
        print_contents,
        warn_about_sites,
    )
    from orchestra.features.backups.commands.stored_backups import local_backup
    from orchestra.features.backups.control.backup_file.contents import contents_of
    from orchestra.features.backups.control.backup_file.outline import StoredContent
    from orchestra.features.backups.control.backup_keys import restored_keys
    from orchestra.features.backups.control.destinations import open_destination
    from orchestra.features.backups.control.restoring.files import check_restic, key_file_of
    from orchestra.features.backups.control.restoring.images import BackupImages
    from orchestra.store.replication.backups.backup import check_store, store_in_backup

    async with (
        local_backup(session, text=location) as backup,
        open_destination(backup.location) as destination,
    ):
        file = backup.file
        info = await in_daemon_thread(partial(check_store, file))
        images = BackupImages(backup)
        image_files, lost = await images.survey()
        accept_lost_images(session, images, lost)
        content = backup.content
        name = f"backup-{info.hash}-{info.index}-{info.bytes}"
        sources = {name: content} | {path: StoredContent(path, size) for path, size in image_files.items()}
        files = {
            path: Upload(source.size, partial(source.chunks, destination, stop=source.size))
            for path, source in sources.items()
        }
        async with key_file_of(backup) as key_file:
            # None means an open cluster: one without TLS, authentication and keys.
            if restored_keys(store_in_backup(file), key_file) is None:
                raise OrchestraError(
                    f"{location}: is of an open cluster, and a fleet is secure: restore it by hand"
                )
            assert key_file is not None
            contents = print_contents(session, contents_of(file))
            warn_about_sites(session, contents)
            restore_from_here = None
            if contents.has_restic_volumes:
                check_restic(backup)
                restore_from_here = partial(_restore_volumes_from_here, session, saved, backup.address)
            yield FleetRestore(
                name,
                files,
                key_file,
                contents.volumes.held > 0,
                restore_from_here,
                contents.has_mirrored_volumes,
                options.allow_missing_images,
            )


async def _restore_volumes_from_here(
    session: Session, saved: SavedFleet, backup_address: str, fleet: FleetOperation
) -> tuple[int, str]:
    """Runs `snapshot restore-volumes` on this computer, and returns its exit code and its output."""
    from orchestra.features.backups.commands.snapshot import COMMANDS
    from orchestra.features.backups.commands.stored_backups import access_flags

    await saved.write_context(fleet, use=True)
    words = ["restore-volumes", f"--context={saved.name}", "--force", *access_flags(session)]
    output = io.StringIO()
    (snapshot,) = COMMANDS
    command, arguments = find_subcommand(snapshot, [*words, "--", backup_address])
    try:
        invocation = parse_invocation(command, arguments, out=output, err=output)
    except OrchestraError as error:
        return report_error(error, command.name, output, verbose=False), output.getvalue()
    code = invocation if isinstance(invocation, int) else await invocation.run()
    return code, output.getvalue()

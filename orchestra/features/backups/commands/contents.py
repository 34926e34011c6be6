"""Saves, restores and describes the images and volumes in a cluster's backup file."""

from contextlib import aclosing
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import OrchestraError
from orchestra.cli.local.progress import pluralize
from orchestra.cli.printing.sizes import size_text
from orchestra.cli.printing.tabs import printable
from orchestra.cli.session import Session
from orchestra.features.backups.control.backup_file.contents import Contents
from orchestra.store.persistence.backup_archive import DataArchiveWriter
from orchestra.store.persistence.disk import SystemDisk

if TYPE_CHECKING:
    from orchestra.features.backups.control.restoring.files import LocalBackup
    from orchestra.features.backups.control.restoring.images import BackupImages

_LEFT_OUT_LINES_MAX = 10


async def save_images_and_volumes(session: Session, archive: DataArchiveWriter) -> None:
    """Downloads images and volumes from the running cluster into the archive, as the flags request."""
    images = not session.options.no_images
    volumes = session.options.volumes
    if not (images or volumes):
        return
    async with aclosing(session.client.backup_items(images=images, volumes=volumes)) as parts:
        async for part in parts:
            await in_thread(archive.write, part.item, part.data, part.problem)


async def restore_images(session: Session, backup: "LocalBackup", data_dir: Path) -> None:
    """Begins a master's data directory with a backup's images, or continues an interrupted attempt."""
    from orchestra.features.backups.control.restoring.images import BackupImages
    from orchestra.features.registry.api.disk import FOLDER
    from orchestra.store.replication.backups.backup import begin_restore

    begin_restore(SystemDisk(), data_dir, [FOLDER])
    images = BackupImages(backup)
    accept_lost_images(session, images, await images.restore(data_dir))


def accept_lost_images(session: Session, images: "BackupImages", lost: set[str]) -> None:
    """Raises OrchestraError if pieces are lost, unless the user allows that."""
    if not lost:
        return
    if not session.options.allow_missing_images:
        raise OrchestraError(
            f"{images.describe_loss(lost)}: use another backup, or add --allow-missing-images and "
            "push them again"
        )
    session.warn(f"Warning: {images.describe_loss(lost)}: push them again")


def print_contents(session: Session, contents: Contents) -> Contents:
    """Prints how many custom resources, images and volumes a backup holds, and returns these numbers.

    It warns of each item that could not be saved. With -o or --no-headers it prints only those warnings.
    """
    for problem in contents.problems:
        session.warn(printable(f"Warning: the backup lacks {problem}"))
    for flaw in contents.flaws:
        session.warn(printable(f"Warning: the backup of {flaw}"))
    # Not every command that calls this function has these two flags.
    if getattr(session.options, "output", "") or getattr(session.options, "no_headers", False):
        return contents
    if object_counts := contents.custom:
        kinds = pluralize(len(object_counts), "custom kind")
        objects = pluralize(sum(object_counts.values()), "object")
        session.print_line(f"It holds {kinds} with {objects}")
    # `count.known` is how many items the cluster had, and `count.held` how many of them are in the backup.
    for noun, count, advice in (
        ("pushed images", contents.images, "`snapshot save` and `backup enable` take them"),
        ("volumes", contents.volumes, "`snapshot save --volumes` and `backup enable` take them"),
    ):
        if count.held:
            session.print_line(f"It holds {count.held} of {count.known} {noun} ({size_text(count.bytes)})")
        elif count.known and not contents.problems:
            session.hint(f"It holds no {noun}: {advice}")
    if contents.volumes.held or getattr(session.options, "volumes", False):
        for text in contents.absent:
            session.hint(printable(f"It lacks {text}, which had no data or was not covered then"))
        for text in contents.left_out[:_LEFT_OUT_LINES_MAX]:
            session.hint(printable(f"It leaves out {text}"))
        if len(contents.left_out) > _LEFT_OUT_LINES_MAX:
            session.hint(f"It leaves out {len(contents.left_out) - _LEFT_OUT_LINES_MAX} more")
    return contents


def warn_about_sites(session: Session, contents: Contents) -> None:
    """Warns before a restore that the backup may not know the leases that cut-off nodes hold."""
    if contents.has_several_sites:
        session.warn(
            "Warning: the cluster has several sites. Nodes that reach no master keep their at-most-one pods, "
            "such as those of StatefulSets, until --site-cut-timeout has passed (15 minutes by default). If "
            "a site will not reach the restored masters, switch its machines off, or start the masters only "
            "a minute after that timeout. Otherwise such a pod may run twice."
        )

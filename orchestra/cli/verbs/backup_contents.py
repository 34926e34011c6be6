"""Saves, restores and describes the images and volumes of a backup, for `orchestra snapshot`."""

from contextlib import aclosing, closing
from pathlib import Path

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import NotSupported, OrchestraError
from orchestra.cli.printing.sizes import size_text
from orchestra.cli.session import Session
from orchestra.images.registry.backups import restore_pieces
from orchestra.master.backups.contents import Contents, contents_of
from orchestra.store.persistence.backup_archive import Annex, AnnexWriter
from orchestra.store.persistence.disk import SystemDisk


async def save_items(session: Session, annex: AnnexWriter) -> None:
    """Appends what the flags ask for from the running cluster: images, and volumes."""
    images = not session.options.no_images
    volumes = session.options.volumes
    if not (images or volumes):
        return
    try:
        async with aclosing(session.client.backup_items(images=images, volumes=volumes)) as parts:
            async for part in parts:
                await in_thread(annex.write, part.item, part.data, part.problem)
    except NotSupported:
        # Missing images are reported with the backup's contents.
        if volumes:
            raise OrchestraError("these masters are too old to save volumes: upgrade them") from None


def restore_images(file: Path, data_dir: Path) -> None:
    """Puts a backup's images into the data directory that was restored from it."""
    try:
        with closing(Annex(SystemDisk(), file)) as annex:
            restore_pieces(annex, data_dir)
    except OSError as error:
        raise OrchestraError(
            f"{data_dir}: the store is restored, but not all images ({error.strerror}): empty the folder and "
            "restore again, or push them again"
        ) from error


def _some(count: int, noun: str) -> str:
    return f"{count} {noun}{'s' * (count != 1)}"


def tell_contents(session: Session, file: Path) -> Contents:
    """Says which custom kinds, images and volumes a backup holds, and warns of what could not be read."""
    contents = contents_of(file)
    for problem in contents.problems:
        session.warn(f"Warning: the backup lacks {problem}")
    if getattr(session.options, "output", "") or getattr(session.options, "no_headers", False):
        return contents
    if custom := contents.custom:
        session.say(
            f"It holds {_some(len(custom), 'custom kind')} with {_some(sum(custom.values()), 'object')}"
        )
    for noun, count, how in (
        ("pushed images", contents.images, "`snapshot save` and --backup-images take them"),
        ("volumes", contents.volumes, "--volumes and --backup-volumes take them from a running cluster"),
    ):
        if count.held:
            session.say(f"It holds {count.held} of {count.known} {noun} ({size_text(count.bytes)})")
        elif count.known and not contents.problems:
            session.hint(f"It holds no {noun}: {how}")
    return contents

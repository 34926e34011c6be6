"""The folders below DATA_DIR/images, which the agent and its puller share.

A folder is built in staging/ and published by a rename, with the id of this boot in it. It is marked as
synced later, so that no pod waits for the disk. After a reboot only the folders with that mark count.
"""

import contextlib
import ctypes
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from orchestra_agent.node.tree_removal import remove_tree

# A published folder holds a tree of files, and a file with what the puller knows about that tree.
FILES: Final = "fs"
FACTS: Final = "facts.json"
_BOOT: Final = "boot"
_SYNCED: Final = "synced"
_ID_MAPS: Final = "id-maps"


class Layout:
    """The paths of the image store, and the steps by which a folder enters and leaves it safely."""

    def __init__(self, root: Path) -> None:
        self.root = root
        # `layers` has a folder for each diff id. `records` and `flat` have one for each image.
        self.layers = root / "layers"
        self.records = root / "records"
        self.flat = root / "flat"
        # `blobs` has the compressed layers that are served to other nodes. `partial` has unfinished
        # downloads.
        self.blobs = root / "blobs/sha256"
        self.partial = root / "partial"
        self.staging = root / "staging"
        self.trash = root / "trash"
        self._boot = Path("/proc/sys/kernel/random/boot_id").read_bytes()

    def create(self) -> None:
        """Creates the store's folders, which only the agent's user may enter. Raises: OSError."""
        self.root.mkdir(mode=0o700, parents=True, exist_ok=True)
        # Other users must stay out, because layers contain setuid programs.
        self.root.chmod(0o700)
        for each in (
            self.trash,
            self.staging,
            self.layers,
            self.records,
            self.flat,
            self.blobs,
            self.partial,
        ):
            each.mkdir(parents=True, exist_ok=True)

    @property
    def has_unmarked_images(self) -> bool:
        """Whether it has images that 0.4.0 has unpacked, which knew no maps of ids."""
        return not (self.root / _ID_MAPS).exists() and any(self.records.glob("*"))

    def use_ids(self, maps: str) -> bool:
        """Discards what was unpacked under other maps of ids, and returns whether there was any.

        `maps` is "" for an agent that has no user namespace. Raises: OSError.
        """
        file = self.root / _ID_MAPS
        if self.has_unmarked_images or (file.is_file() and file.read_text(errors="replace") == maps):
            return False
        self.create()
        self.discard(stale := entries(self.records, self.flat, self.layers))
        if file.is_dir():
            self.discard([file])
        file.write_text(maps)
        return bool(stale)

    def stage(self) -> Path:
        """Creates and returns a new folder in staging/, in which something can be built."""
        folder = self.staging / os.urandom(8).hex()
        folder.mkdir()
        return folder

    def publish(self, staged: Path, target: Path) -> None:
        """Marks a staged folder with this boot's id, and renames it into place. Raises: OSError."""
        (staged / _BOOT).write_bytes(self._boot)
        staged.rename(target)

    def unsynced(self) -> list[Path]:
        """Returns the published folders that are not synced yet, and that a power cut may so damage."""
        return [
            each for each in entries(self.layers, self.records, self.flat) if not (each / _SYNCED).exists()
        ]

    def recover(self) -> None:
        """Discards what the previous agent has left unfinished, and what a power cut may have damaged."""
        self.discard(entries(self.staging))
        for folder in self.unsynced():
            if not (folder / _BOOT).exists() or (folder / _BOOT).read_bytes() != self._boot:
                self.discard([folder])

    def sync(self) -> None:
        """Writes the published folders to the disk. None may be discarded meanwhile. Raises: OSError."""
        if not (folders := self.unsynced()):
            return
        fd = os.open(self.root, os.O_DIRECTORY)
        try:
            if ctypes.CDLL(None, use_errno=True).syncfs(fd):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        finally:
            os.close(fd)
        for folder in folders:
            (folder / _SYNCED).touch()

    def discard(self, paths: Iterable[Path]) -> None:
        """Takes files and folders out of use at once. A folder's space is freed later, by `empty_trash`."""
        for path in paths:
            with contextlib.suppress(FileNotFoundError):
                if not path.is_dir():
                    path.unlink()
                    continue
                # Deleting this file first frees a block, which the rename may need on a full disk.
                (path / _BOOT).unlink(missing_ok=True)
                self.trash.mkdir(exist_ok=True)
                path.rename(self.trash / os.urandom(8).hex())

    def empty_trash(self) -> None:
        """Deletes the discarded folders for good. Raises: OSError."""
        if not (folders := entries(self.trash)):
            return
        # The renames are synced first: a power cut must not bring back a folder that has lost some of its
        # files.
        for parent in (self.layers, self.records, self.flat):
            fd = os.open(parent, os.O_DIRECTORY)
            try:
                os.fsync(fd)
            finally:
                os.close(fd)
        for folder in folders:
            remove_tree(folder)


def entries(*folders: Path) -> list[Path]:
    """Lists the entries of these folders, and skips the folders that do not exist."""
    return [each for folder in folders if folder.is_dir() for each in folder.iterdir()]

"""The directory layout of the node's image store, DATA_DIR/images, and its crash safety.

A folder, such as an unpacked layer, is built in staging/ and then *published*: it gets a file with the
kernel's boot id, and is renamed into place. The data is synced to disk only later, so that no pod waits for
the disk, and the folder then gets the marker file `synced`. A folder that has no marker and is from an
earlier boot may have been damaged by a power cut, and is discarded.
"""

import contextlib
import ctypes
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from orchestra_agent.node.tree_removal import remove_tree

# In each published folder: the subfolder with the unpacked files, and a JSON file with metadata about them.
FILES_FOLDER: Final = "fs"
METADATA_FILE: Final = "facts.json"
_BOOT_ID_FILE: Final = "boot"
_SYNCED_MARKER: Final = "synced"
# In DATA_DIR/images: the uid and gid maps of the user namespace in which a rootless agent unpacked images.
_ID_MAPS_FILE: Final = "id-maps"


class ImageStoreLayout:
    """The paths of the image store, and the steps by which a folder enters and leaves it safely."""

    def __init__(self, root: Path) -> None:
        self.root = root
        # A folder for each unpacked layer, named by its diff id (the digest of the uncompressed archive).
        self.layers = root / "layers"
        # A folder for each image, with its config, its list of layers and its names.
        self.records = root / "records"
        # A folder for each image whose layers were merged into one tree of hard links. Such a tree serves as
        # an image volume, or as a container's files if overlayfs is unavailable.
        self.flat = root / "flat"
        # Compressed layers, which other nodes can download from this node instead of from a registry.
        self.blobs = root / "blobs/sha256"
        # Unfinished downloads.
        self.partial = root / "partial"
        # Folders that are being built.
        self.staging = root / "staging"
        # Discarded folders that are not deleted yet.
        self.trash = root / "trash"
        self._boot_id = Path("/proc/sys/kernel/random/boot_id").read_bytes()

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
    def has_images_without_id_maps(self) -> bool:
        """Whether the store has images, but no record of their uid and gid maps."""
        return not (self.root / _ID_MAPS_FILE).exists() and any(self.records.glob("*"))

    def adopt_id_maps(self, maps: str) -> bool:
        """Records the agent's uid and gid maps, and discards all images that were unpacked with other maps.

        The files of such images would have the wrong owners. `maps` is "" for an agent without a user
        namespace. Returns whether anything was discarded. Raises: OSError.

        Images without recorded maps are left as they are. All their files belong to the agent's own user. An
        agent that finds such images does not use its subordinate ids, so the images remain usable.
        """
        file = self.root / _ID_MAPS_FILE
        if self.has_images_without_id_maps or (file.is_file() and file.read_text(errors="replace") == maps):
            return False
        self.create()
        stale = list_entries(self.records, self.flat, self.layers)
        self.discard(stale)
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
        (staged / _BOOT_ID_FILE).write_bytes(self._boot_id)
        staged.rename(target)

    def unsynced(self) -> list[Path]:
        """Returns the published folders that are not synced yet, and which a power cut could damage."""
        return [
            each
            for each in list_entries(self.layers, self.records, self.flat)
            if not (each / _SYNCED_MARKER).exists()
        ]

    def recover(self) -> None:
        """Discards what the agent's last run has left unfinished, and what a power cut may have damaged."""
        self.discard(list_entries(self.staging))
        for folder in self.unsynced():
            if (
                not (folder / _BOOT_ID_FILE).exists()
                or (folder / _BOOT_ID_FILE).read_bytes() != self._boot_id
            ):
                self.discard([folder])

    def sync(self) -> None:
        """Syncs the published folders to disk, and marks them as synced.

        The caller must ensure that no folder is discarded meanwhile. Raises: OSError.
        """
        if not (folders := self.unsynced()):
            return
        fd = os.open(self.root, os.O_DIRECTORY)
        try:
            if ctypes.CDLL(None, use_errno=True).syncfs(fd):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        finally:
            os.close(fd)
        for folder in folders:
            (folder / _SYNCED_MARKER).touch()

    def discard(self, paths: Iterable[Path]) -> None:
        """Deletes files, and moves folders to the trash. `empty_trash` frees the folders' space later."""
        for path in paths:
            with contextlib.suppress(FileNotFoundError):
                if not path.is_dir():
                    path.unlink()
                    continue
                # On a full disk, deleting this file frees space for the rename's new directory entry.
                (path / _BOOT_ID_FILE).unlink(missing_ok=True)
                self.trash.mkdir(exist_ok=True)
                path.rename(self.trash / os.urandom(8).hex())

    def empty_trash(self) -> None:
        """Deletes the discarded folders permanently. Raises: OSError."""
        if not (folders := list_entries(self.trash)):
            return
        # Sync the renames first, so that a power cut cannot bring back a partly deleted folder.
        for parent in (self.layers, self.records, self.flat):
            fd = os.open(parent, os.O_DIRECTORY)
            try:
                os.fsync(fd)
            finally:
                os.close(fd)
        for folder in folders:
            remove_tree(folder)


def list_entries(*folders: Path) -> list[Path]:
    """Lists the entries of these folders, and skips the folders that do not exist."""
    return [each for folder in folders if folder.is_dir() for each in folder.iterdir()]

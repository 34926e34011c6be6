"""Keeps the peer's version of the data that differed in a comparison, since the primary's may be the bad one.

In the volume's home folder, `overwritten/LINK` has either a file for each block, named by the block's number,
or the whole copy. It is complete and durable once it has that name. The functions block, and raise OSError.
"""

import errno
import os
import shutil
import struct
from pathlib import Path
from typing import Final

from orchestra.base.log import get_logger
from orchestra.store.persistence.disk import SystemDisk, replace_file
from orchestra_agent.features.drbd.copy_files import CopyFiles

log = get_logger("agent.mirrors")

# The unit of DRBD's bitmap, and of the volume's file system.
BLOCK_BYTES: Final = 4096
BLOCKS_MAX: Final = 4096
# How many comparisons' results are kept. At most one of them is a whole copy.
KEPT_MAX: Final = 4
# The field bm_offset of meta_data_on_disk, in sectors. Source: drivers/block/drbd/drbd_main.c in Linux.
_BITMAP_OFFSET: Final = struct.Struct(">76xI")
_CHUNK_BYTES: Final = 4096


def kept_folders(files: CopyFiles) -> list[Path]:
    """Returns the folders with kept data, oldest first."""
    folders = (each for each in files.overwritten.glob("*") if each.name.isdecimal())
    return sorted(folders, key=lambda each: int(each.name))


def _marked_blocks(files: CopyFiles) -> list[int]:
    """Returns the blocks in the bitmap, which DRBD saves when it disconnects. It stops beyond BLOCKS_MAX."""
    count = files.image.stat().st_size // BLOCK_BYTES
    blocks: list[int] = []
    with files.metadata.open("rb") as metadata:
        (sectors,) = _BITMAP_OFFSET.unpack(metadata.read(_BITMAP_OFFSET.size))
        metadata.seek(sectors * 512)
        for first in range(0, count, 8 * _CHUNK_BYTES):
            bits = int.from_bytes(metadata.read(_CHUNK_BYTES), "little")
            while bits and len(blocks) <= BLOCKS_MAX:
                highest = bits.bit_length() - 1
                bits ^= 1 << highest
                if first + highest < count:
                    blocks.append(first + highest)
    return blocks


def keep_blocks(files: CopyFiles, link: int, differing_bytes: int) -> bool:
    """Saves a disconnected copy's differing blocks. Returns False if they are too many, or not all known."""
    target = files.overwritten / str(link)
    if target.exists():
        # The agent may have ended right after the rename.
        _sync_folders(files)
        return True
    blocks = _marked_blocks(files)
    if not differing_bytes // BLOCK_BYTES <= len(blocks) <= BLOCKS_MAX:
        return False
    unfinished = files.overwritten / "unfinished"
    if unfinished.exists():
        shutil.rmtree(unfinished)
    files.overwritten.mkdir(0o700, exist_ok=True)
    unfinished.mkdir()
    with files.image.open("rb", buffering=0) as image:
        for block in blocks:
            try:
                data = os.pread(image.fileno(), BLOCK_BYTES, block * BLOCK_BYTES)
            except OSError as error:
                if error.errno != errno.EIO:
                    raise
                log.warning("an unreadable block is not kept", image=files.image, block=block)
            else:
                replace_file(SystemDisk(), unfinished / str(block), data, sync_directory=False)
    SystemDisk().sync_directory(unfinished)
    _publish(files, unfinished, target)
    return True


def keep_copy(files: CopyFiles, link: int) -> None:
    """Moves the whole copy away, which DRBD must not be using. The node then has no copy."""
    for folder in kept_folders(files):
        if (folder / files.image.name).exists():
            shutil.rmtree(folder)
    files.overwritten.mkdir(0o700, exist_ok=True)
    _publish(files, files.image.parent, files.overwritten / str(link))


def _publish(files: CopyFiles, source: Path, target: Path) -> None:
    for folder in kept_folders(files)[: -(KEPT_MAX - 1)]:
        shutil.rmtree(folder)
    source.rename(target)
    _sync_folders(files)


def _sync_folders(files: CopyFiles) -> None:
    SystemDisk().sync_directory(files.overwritten)
    SystemDisk().sync_directory(files.home)

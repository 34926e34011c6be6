"""What the peer keeps after a comparison. `./scripts/vm mirror-recovery` uses DRBD's real bitmap."""

import os
from collections.abc import Iterable
from pathlib import Path

import pytest

from orchestra_agent.features.drbd.copy_files import CopyFiles
from orchestra_agent.features.drbd.differences import (
    BLOCK_BYTES,
    BLOCKS_MAX,
    keep_blocks,
    keep_copy,
    kept_folders,
)

BLOCKS = 40_000


def copy_with_marks(home: Path, blocks: Iterable[int]) -> CopyFiles:
    files = CopyFiles(home, {})
    files.image.parent.mkdir(exist_ok=True)
    files.image.touch()
    os.truncate(files.image, BLOCKS * BLOCK_BYTES)
    header = (bytes(76) + (72).to_bytes(4, "big")).ljust(72 * 512, b"\0")
    files.metadata.write_bytes(header + sum(1 << each for each in blocks).to_bytes(8192, "little"))
    return files


def test_the_marked_blocks_are_kept_once(tmp_path: Path) -> None:
    files = copy_with_marks(tmp_path, [0, BLOCKS - 1, BLOCKS])
    (files.overwritten / "unfinished/5").mkdir(parents=True)
    for content in (b"a", b"b"):
        with files.image.open("r+b") as image:
            os.pwrite(image.fileno(), content * BLOCK_BYTES, (BLOCKS - 1) * BLOCK_BYTES)
        assert keep_blocks(files, 3, 2 * BLOCK_BYTES)
    kept = {int(each.name): each.read_bytes() for each in (files.overwritten / "3").iterdir()}
    assert kept == {0: bytes(BLOCK_BYTES), BLOCKS - 1: b"a" * BLOCK_BYTES}


@pytest.mark.parametrize(("marked", "differing"), [(1, 2), (BLOCKS_MAX + 1, BLOCKS_MAX + 1)])
def test_a_part_of_the_blocks_is_not_enough(tmp_path: Path, marked: int, differing: int) -> None:
    files = copy_with_marks(tmp_path, range(marked))
    assert not keep_blocks(files, 3, differing * BLOCK_BYTES)
    assert kept_folders(files) == []


def test_four_results_are_kept_and_at_most_one_whole_copy(tmp_path: Path) -> None:
    files = copy_with_marks(tmp_path, [1])
    for link in range(7, 11):
        keep_blocks(files, link, BLOCK_BYTES)
    for link in (11, 12):
        keep_copy(copy_with_marks(tmp_path, []), link)
    assert [each.name for each in kept_folders(files)] == ["8", "9", "10", "12"]
    assert list(tmp_path.rglob("image")) == [files.overwritten / "12/image"]

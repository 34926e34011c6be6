"""Atomic updates of a volume's files."""

import os
from pathlib import Path

import pytest

from orchestra_agent.volumes.sources.atomic_writer import remove_replaced, write_files
from orchestra_agent.volumes.sources.contents import VolumeFile


def both(text: str) -> dict[str, VolumeFile]:
    return {"a": VolumeFile(text.encode(), 0o644), "in/b": VolumeFile(text.encode(), 0o600)}


def names(root: Path) -> set[str]:
    return {name for name in os.listdir(root) if not name.startswith("..2")}


def test_the_layout_is_the_kubelets(tmp_path: Path) -> None:
    assert write_files(tmp_path, both("1"))
    assert names(tmp_path) == {"..data", "a", "in"}
    assert os.readlink(tmp_path / "a") == "..data/a"
    assert (tmp_path / "in" / "b").read_text() == "1"
    assert (tmp_path / "in" / "b").stat().st_mode & 0o777 == 0o600


def test_only_changes_are_written_and_old_files_removed(tmp_path: Path) -> None:
    write_files(tmp_path, both("1"))
    before = os.readlink(tmp_path / "..data")
    assert not write_files(tmp_path, both("1"))
    assert os.readlink(tmp_path / "..data") == before
    assert write_files(tmp_path, {"a": VolumeFile(b"1", 0o600)})
    assert names(tmp_path) == {"..data", "a"}
    # A program may just be opening a file in it.
    assert (tmp_path / before / "a").exists()
    remove_replaced(tmp_path)
    assert not (tmp_path / before).exists()
    assert write_files(tmp_path, {})
    assert names(tmp_path) == {"..data"}
    assert not write_files(tmp_path, {})


def test_leftovers_of_an_interrupted_update_are_removed(tmp_path: Path) -> None:
    write_files(tmp_path, both("1"))
    (tmp_path / "..2020_01_01_00_00_00.000000001").mkdir()
    (tmp_path / "..data_next").symlink_to("nowhere")
    (tmp_path / os.readlink(tmp_path / "..data") / "a").write_text("")
    assert write_files(tmp_path, both("1"))
    assert (tmp_path / "a").read_text() == "1"
    remove_replaced(tmp_path)
    assert len(os.listdir(tmp_path)) == 4


def test_a_failed_update_leaves_the_old_files(tmp_path: Path) -> None:
    write_files(tmp_path, both("1"))
    before = sorted(os.listdir(tmp_path))
    # `a` cannot be a file and a directory.
    with pytest.raises(OSError, match="Not a directory"):
        write_files(tmp_path, {"a": VolumeFile(b"2", 0o644), "a/b": VolumeFile(b"2", 0o644)})
    assert sorted(os.listdir(tmp_path)) == before
    assert (tmp_path / "a").read_text() == "1"


def test_an_update_follows_no_symlink_of_a_container(tmp_path: Path) -> None:
    outside, root = tmp_path / "outside", tmp_path / "volume"
    outside.mkdir()
    root.mkdir()
    (outside / "a").write_text("kept")
    (root / "..data").symlink_to(outside)
    assert write_files(root, both("1"))
    assert (root / "a").read_text() == "1"
    assert (outside / "a").read_text() == "kept"

"""hostPath's types."""

import os
import stat
from pathlib import Path

import pytest

from orchestra.pb import core
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.sources.host_path import provide_host_path


def provide(path: Path, kind: str) -> Path:
    return provide_host_path(core.HostPathVolumeSource(path=str(path), type=kind))


def test_types_with_create_make_the_path(tmp_path: Path) -> None:
    assert provide(tmp_path / "a" / "b", "DirectoryOrCreate").is_dir()
    assert provide(tmp_path / "c" / "d", "").is_dir()
    assert provide(tmp_path / "file", "FileOrCreate").is_file()


@pytest.mark.parametrize(
    ("name", "kind", "why"),
    [
        ("none", "Directory", "No such file"),
        ("none", "File", "No such file"),
        ("none/file", "FileOrCreate", "No such file"),
        ("file", "Directory", "is not a directory"),
        ("file", "DirectoryOrCreate", "is not a directory"),
        (".", "File", "is not a file"),
        ("file", "Socket", "is not a socket file"),
        ("file", "CharDevice", "is not a character device"),
        ("file", "BlockDevice", "is not a block device"),
    ],
)
def test_a_path_of_another_type_is_refused(tmp_path: Path, name: str, kind: str, why: str) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(VolumeFailure, match=why):
        provide(tmp_path / name, kind)


def test_an_existing_path_is_used(tmp_path: Path) -> None:
    os.mknod(tmp_path / "s", stat.S_IFSOCK)
    assert provide(tmp_path / "s", "Socket") == tmp_path / "s"
    assert provide(Path("/dev/null"), "CharDevice") == Path("/dev/null")

"""What a backup reports as saved comes back as it was, also where restic alone fails."""

import asyncio
import contextlib
import hashlib
import os
import resource
import stat
import subprocess

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.restic.browsing import read_file
from orchestra_agent.features.volume_copies.copier import tree
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.volumes.persistent_volumes.folder_names import work_folder_of
from tests.integration.features.backups.agent.repositories import Repository
from tests.needs import needs, needs_root

pytestmark = [needs("restic"), needs_root]
MIB = 1 << 20


@pytest.fixture
def data(tmp_path):
    (tmp_path / "home/data").mkdir(parents=True)
    (tmp_path / "home/data/precious").write_text("precious")
    yield tmp_path / "home/data"
    # pytest cannot remove deep paths.
    remove_tree(tmp_path / "home")


def facts(root):
    """Like `trees.facts`, at any depth."""
    found, first = {}, {}
    for at, folders, files, fd in os.fwalk(bytes(root)):
        for name in sorted([*folders, *files]):
            short = b"/proc/self/fd/%d/%s" % (fd, name)
            s = os.lstat(short)
            content = stat.S_ISLNK(s.st_mode) and os.readlink(short)
            if stat.S_ISREG(s.st_mode):
                with open(short, "rb") as file:
                    content = hashlib.file_digest(file, "sha256").digest(), s.st_blocks * 512 < s.st_size / 2
            keys = os.listxattr(short, follow_symlinks=False)
            attributes = {key: os.getxattr(short, key, follow_symlinks=False) for key in keys}
            path = os.path.join(at, name).removeprefix(bytes(root))
            found[path] = s.st_mode, s.st_uid, s.st_gid, s.st_mtime_ns, s.st_rdev, content, attributes
            first.setdefault(s.st_ino, set()).add(path)
        folders.sort()
    return found, sorted(map(sorted, first.values()))


def fill_with_odd_files():
    """Fills the working directory."""
    for name in (b"\xff\xfe", b"n" * 255, b'"\\x41\n*?[', "\ufffd\u2028".encode(), b"-", b" "):
        with open(name, "wb") as file:
            file.write(name)
    with open("sparse", "wb") as file:
        file.write(os.urandom(MIB))
        file.seek(40 * MIB)
        file.write(b"end")
        file.truncate(50 * MIB)
    os.symlink(b"/no\xffwhere" + b"x" * 4000, "soft")
    os.link("soft", "linked-soft", follow_symlinks=False)
    os.link("-", "hard")
    os.mkfifo("pipe")
    os.mknod("null", stat.S_IFCHR | 0o666, os.makedev(1, 3))
    os.mkdir("closed")
    os.mknod("closed/inside", 0)
    os.chmod("closed", 0)
    os.chown("-", 1234, 4321)
    os.chmod("-", 0o6751)
    os.setxattr("-", b"user.\xff", b"\0\xff")
    os.setxattr("closed", "user.empty", b"")
    os.utime(" ", ns=(0, -1_234_567_891))
    os.utime("sparse", ns=(0, 11_000_000_000 * 10**9 + 7))


def descend(name, levels):
    for _ in range(levels):
        os.mkdir(name)
        os.chdir(name)


# restic can save a path of 4,020 bytes but not restore it, and can do neither with one of 5,025 bytes.
@pytest.mark.parametrize("levels", [0, 20, 25])
def test_odd_files_come_back_at_any_depth(levels, data, tmp_path, monkeypatch):
    # Otherwise all files count as being written, and are saved a second time without restic.
    monkeypatch.setattr("orchestra_agent.features.volume_copies.copier.live.changes.SETTLED_NS", 0)
    with contextlib.chdir(data):
        descend("d" * 200, levels)
        fill_with_odd_files()
        os.link(data / "precious", "linked-to-the-top")
    repository = Repository(tmp_path / "repository")
    result = repository.back_up(data.parent)
    assert (result.unreadable, result.inconsistency) == ("", "")
    repository.restic("check", "--read-data")
    assert facts(repository.recover(data.parent)) == facts(data)
    assert repository.inexact == ""


def test_a_tree_beyond_the_limit_of_depth_is_named_and_the_rest_is_saved(data, tmp_path, monkeypatch):
    monkeypatch.setattr(tree, "DEPTH_MAX", 30)
    with contextlib.chdir(data):
        descend("d" * 200, 32)
    repository = Repository(tmp_path / "repository")
    assert repository.back_up(data.parent).unreadable.endswith("ddd could not be read")
    assert (repository.recover(data.parent) / "precious").read_text() == "precious"


def test_what_the_new_disk_refuses_is_named_and_the_rest_is_restored(data, tmp_path):
    old = tmp_path / "old"
    old.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "none", old], check=True)
    try:
        (old / "data").mkdir()
        (old / "data/file").write_text("text")
        os.setxattr(old / "data/file", "trusted.large", bytes(60_000))
        with contextlib.suppress(OSError):
            os.setxattr(data, "trusted.large", bytes(60_000))
        repository = Repository(tmp_path / "repository")
        repository.back_up(old)
    finally:
        subprocess.run(["umount", "--lazy", old], check=True)
    assert (repository.recover(data.parent) / "file").read_text() == "text"
    # ext4 has one block for a file's attributes.
    is_refused = "trusted.large" not in os.listxattr(data)
    assert repository.inexact.startswith("./file (") == is_refused


def test_a_restore_fails_if_the_node_cannot_hold_a_file(data, tmp_path):
    with (data / "large").open("wb") as file:
        file.seek(100 * MIB)
        file.write(b"end")
    repository = Repository(tmp_path / "repository")
    repository.back_up(data.parent)
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (90 * MIB, limits[1]))
    try:
        with pytest.raises(OrchestraError, match="large: File too large"):
            repository.recover(data.parent)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert not (data.parent / "restored").exists()


def test_a_restore_with_damaged_content_fails(data, tmp_path):
    (data / "large").write_bytes(os.urandom(MIB))
    repository = Repository(tmp_path / "repository")
    repository.back_up(data.parent)
    with max(repository.path.glob("data/*/*"), key=os.path.getsize).open("r+b") as pack:
        pack.seek(MIB // 2)
        pack.write(bytes(100))
    with pytest.raises(OrchestraError, match="damaged"):
        repository.recover(data.parent)
    assert not (data.parent / "restored").exists()


async def test_a_snapshot_whose_file_is_swapped_for_another_is_not_read(data, tmp_path):
    repository = Repository(tmp_path / "repository")
    snapshots = []
    for _ in range(2):
        await asyncio.to_thread(repository.back_up, data.parent)
        snapshots.append(repository.path / "snapshots" / repository.snapshot)
    snapshots[1].write_bytes(snapshots[0].read_bytes())
    chunks = []
    await read_file(repository.opened(), snapshots[0].name, "data/precious", chunks.append)
    with pytest.raises(OrchestraError, match="damaged"):
        await read_file(repository.opened(), snapshots[1].name, "data/precious", chunks.append)
    assert chunks == [b"precious"]


def test_a_host_folder_with_the_longest_name_has_room_for_its_work_folder(tmp_path):
    for last in "ab":
        work_folder_of(tmp_path / ("é" * 127 + last)).mkdir()

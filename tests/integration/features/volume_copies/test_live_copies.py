"""Backups and copies of files that keep changing. Plain restic judges what the copier has written."""

import contextlib
import mmap
import os
import random
import shutil
import stat
import subprocess
from pathlib import Path

import pytest

from orchestra.base.errors import OrchestraError
from orchestra_agent.features.volume_copies.copier.live import changes, fanotify, inotify
from orchestra_agent.features.volume_copies.copier.live.changes import is_settled, tracking
from orchestra_agent.features.volume_copies.copier.live.policy import CopyPolicy
from orchestra_agent.features.volume_copies.copier.pause import paused
from tests.integration.features.backups.agent.repositories import Repository
from tests.integration.features.volume_copies.test_copier import copy
from tests.integration.features.volume_copies.trees import change, facts
from tests.needs import needs, needs_root
from tests.waiting import until

pytestmark = needs("restic")
MIB = 1 << 20


@pytest.fixture
def home(tmp_path, monkeypatch):
    # Files count as being written, however slow the machine is.
    monkeypatch.setattr(changes, "SETTLED_NS", 3600 * 10**9)
    (tmp_path / "h[o]me*/data").mkdir(parents=True)
    return tmp_path / "h[o]me*"


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path / "repository")


@pytest.fixture
def home_on(tmp_path):
    """Makes a volume on a file system of its own."""
    point = tmp_path / "disk"

    def mount(file_system, mebibytes):
        point.mkdir()
        with (tmp_path / "image").open("wb") as image:
            image.truncate(mebibytes * MIB)
        subprocess.run([f"mkfs.{file_system}", "-q", image.name], check=True)
        subprocess.run(["mount", "-o", "loop", image.name, point], check=True)
        (point / "home/data").mkdir(parents=True)
        return point / "home"

    yield mount
    subprocess.run(["umount", point], check=True)
    (tmp_path / "image").unlink()


class Writer:
    """Writes at each of restic's requests, and right before and after the pause."""

    def __init__(self, data, write):
        self._data = data
        self._write = write
        self._is_paused = False
        self.at_pause = None

    def on_request(self, _request):
        if not self._is_paused:
            self._write()
            self._data.touch()

    @contextlib.contextmanager
    def pause(self, _seconds):
        self._write()
        self._is_paused = True
        self.at_pause = facts(self._data)
        yield
        self._is_paused = False
        self._write()


def as_restic_keeps(found):
    """restic restores hard links only between regular files."""
    return {name: each if stat.S_ISREG(each[0]) else each[:-1] for name, each in found.items()}


def back_up_and_compare(repository, home, write):
    writer = Writer(home / "data", write)
    result = repository.back_up(home, writer.pause, writer.on_request)
    assert (result.inconsistency, result.unreadable) == ("", "")
    assert as_restic_keeps(facts(repository.restored())) == as_restic_keeps(writer.at_pause)


def database(home, mebibytes):
    """Creates a large file, and returns a function that changes one of its pages."""
    rng = random.Random(1)
    (home / "data/db").write_bytes(rng.randbytes(mebibytes * MIB))

    def write(offset=None):
        with (home / "data/db").open("r+b") as file:
            file.seek(rng.randrange(mebibytes * MIB) if offset is None else offset)
            file.write(rng.randbytes(100))

    return write


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.exhaustive) for n in range(1, 20))])
def test_a_backup_shows_the_pause_whatever_happens_before_and_after(repository, home, seed):
    rng = random.Random(seed)
    for _ in range(4):
        back_up_and_compare(repository, home, lambda: change(home / "data", rng, MIB // 2))
    assert len(os.listdir(repository.path / "snapshots")) == 4
    assert os.listdir(repository.path / "locks") == []


@pytest.mark.parametrize("seed", range(4))
def test_events_alone_report_each_change(home, monkeypatch, seed):
    monkeypatch.setattr(changes, "SETTLED_NS", -1)
    rng = random.Random(seed)
    with tracking(home / "data", CopyPolicy()) as tracker:
        for _ in range(30):
            before = facts(home / "data")
            change(home / "data", rng, 100)
            reported = {Path(os.fsdecode(path)) for path in tracker.take_changes()}
            after = facts(home / "data")
            assert {name for name in after if before.get(name) != after[name]} <= reported
            assert not any(tracker.has(bytes(name)) for name in before.keys() - after.keys())


@pytest.mark.parametrize("has_fanotify", [True, False])
@pytest.mark.parametrize("link", ["data/link", "data/new/link", "data/cache/link"])
async def test_a_write_through_a_short_lived_hard_link_is_reported(home, monkeypatch, link, has_fanotify):
    if not has_fanotify:
        # The kernel refuses these flags.
        monkeypatch.setattr(fanotify, "_INIT_FLAGS", -1)
    monkeypatch.setattr(changes, "SETTLED_NS", 5 * 10**7)
    file = home / "data/folder/file"
    file.parent.mkdir()
    (home / "data/cache").mkdir()
    file.write_text("old")
    await until(lambda: is_settled(file.stat()))
    with tracking(home / "data", CopyPolicy(excludes=["cache"] if "cache" in link else [])) as tracker:
        assert tracker.take_changes() == []
        (home / link).parent.mkdir(exist_ok=True)
        os.link(file, home / link)
        (home / link).write_text("new")
        (home / link).unlink()
        assert b"folder/file" in tracker.take_changes()


@needs_root
@needs("mke2fs")
def test_temporary_files_do_not_make_the_pause_compare_all_files(home_on, monkeypatch):
    monkeypatch.setattr(changes, "SETTLED_NS", -1)
    data = home_on("ext4", 16) / "data"
    (data / "untouched").touch()
    looked_at = []
    lstat = os.lstat
    with tracking(data, CopyPolicy()) as tracker:
        tracker.take_changes()
        (data / "journal").touch()
        (data / "journal").unlink()
        monkeypatch.setattr(os, "lstat", lambda path, **how: looked_at.append(path) or lstat(path, **how))
        assert tracker.take_changes() == [b""]
    assert (b"journal" in looked_at, b"untouched" in looked_at) == (True, False)


@pytest.mark.parametrize("version", [1, 2])
def test_amended_files_keep_their_names_and_metadata(home, tmp_path, version):
    data = home / "data"
    for name in (b'"\\x41\n\a\xff', "é\u200b\U000e0001".encode()):
        (data / os.fsdecode(name)).mkdir()
        (data / os.fsdecode(name) / os.fsdecode(name)).write_bytes(name)
    (data / "file").write_text("text")
    os.link(data / "file", data / "hard")
    (data / "soft").symlink_to(os.fsdecode(b"/no\xffwhere"))
    os.mkfifo(data / "pipe")
    os.setxattr(data / "file", "user.colour", b"\0red")

    def write():
        for path in data.iterdir():
            os.lchown(path, os.geteuid() or 70, os.getegid() or 71)
            os.utime(path, ns=(5, -1_234_567_891), follow_symlinks=False)
        (data / "file").chmod(0o7750)

    back_up_and_compare(Repository(tmp_path / "repository", version), home, write)


def test_only_the_changed_chunks_of_a_live_file_are_uploaded(repository, home):
    write = database(home, 24)
    back_up_and_compare(repository, home, lambda: write(0))
    back_up_and_compare(repository, home, lambda: write(0))
    assert repository.traffic.to_destination < 8 * MIB


@needs_root
@needs("mke2fs", "mkfs.xfs", "mkfs.btrfs")
@pytest.mark.parametrize(("file_system", "size"), [("ext4", 40), ("xfs", 300), ("btrfs", 200)])
def test_a_live_file_is_consistent_with_reflinks_or_without_room(home_on, tmp_path, file_system, size):
    home = home_on(file_system, size)
    write = database(home, 24)
    back_up_and_compare(Repository(tmp_path / "repository"), home, lambda: [write() for _ in range(20)])
    assert os.listdir(home / "backup") in ([], ["cache"])


@needs_root
@needs("mkfs.xfs", "mkfs.btrfs")
@pytest.mark.parametrize("file_system", ["xfs", "btrfs"])
def test_with_reflinks_a_large_file_is_not_read_in_the_pause(home_on, file_system):
    home = home_on(file_system, 400)
    if file_system == "btrfs":
        (home / "data/db").touch()
        subprocess.run(["chattr", "+C", home / "data/db"], check=True)
    write = database(home, 48)
    writer = Writer(home / "data", write)

    def bytes_read():
        return int(Path("/proc/thread-self/io").read_text().split()[1])

    @contextlib.contextmanager
    def pause(seconds):
        with writer.pause(seconds):
            before = bytes_read()
            yield
            assert bytes_read() - before < 48 * MIB

    copy(home, "copy", pause=pause)
    assert facts(home / "copy") == writer.at_pause


def test_writes_through_mmap_are_seen_although_they_leave_the_times_alone(repository, home):
    database(home, 2)
    rng = random.Random(2)
    with (home / "data/db").open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        back_up_and_compare(repository, home, lambda: memory.write(rng.randbytes(8)))
    repository.back_up(home)
    assert facts(repository.restored()) == facts(home / "data")


async def test_only_changed_paths_are_reported_also_when_events_are_lost(home, monkeypatch):
    data = home / "data"
    for name in ("a", "b", "c"):
        (data / name).mkdir()
        (data / name / "file").write_text("old")
    monkeypatch.setattr(changes, "SETTLED_NS", 10**8)
    await until(lambda: is_settled((data / "c/file").stat()))
    with tracking(data, CopyPolicy(excludes=["noise*"])) as tracker:
        assert tracker.take_changes() == []
        with (data / "c/file").open("r+b") as file, mmap.mmap(file.fileno(), 0):
            assert [item.entry.path for item in tracker.items(tracker.take_changes())] == [b"c/file"]
            assert tracker.take_changes() == []
        # The reader waits for its lock, so the kernel's queue overflows.
        with tracker._watches._lock:
            for number in range(int(Path("/proc/sys/fs/inotify/max_queued_events").read_text())):
                (data / f"noise{number % 2}").touch()
            (data / "a/file").write_text("new")
        assert tracker.take_changes() == [b"", b"a/file", b"c", b"c/file"]


def test_without_a_pause_a_backup_is_marked_and_a_replica_is_refused(repository, home):
    write = database(home, 1)

    def pause(seconds):
        return paused([os.getpid()], home / "lock", seconds)

    result = repository.back_up(home, pause, lambda _: write(), max_pause_seconds=0)
    assert "orchestra.dev/max-pause" in result.inconsistency
    assert (repository.restored() / "db").stat().st_size == MIB
    write()
    with pytest.raises(OrchestraError, match="max-pause"):
        copy(home, "copy", pause=pause, max_pause_seconds=0)
    assert not (home / "copy").exists()


def test_exclusions_mean_the_same_to_restic_and_to_the_copier(repository, home):
    kept = ["a/cache/x", "tmp.txt", "b/1", "logs/old.txt", "a/thumbs.db"]
    excluded = ["cache/x", "x.tmp", "a/b/y.tmp", "b/[1]", "logs/1/2/z.log", "logs/z.log", "a/thumbs/t"]
    for name in kept + excluded:
        (home / "data" / name).parent.mkdir(parents=True, exist_ok=True)
        (home / "data" / name).write_bytes(random.Random(name).randbytes(MIB if name in excluded else 1))
    excludes = ["/cache", "*.tm?", "[1]", "logs/**/*.log", "thumbs/"]
    assert repository.back_up(home, excludes=excludes).size == len(kept)
    assert repository.traffic.to_destination < MIB
    copy(home, "copy", excludes=excludes)
    for root in (repository.restored(), home / "copy"):
        assert {str(path.relative_to(root)) for path in root.rglob("*") if path.is_file()} == set(kept)


def test_a_volume_that_is_replaced_meanwhile_gets_no_snapshot(repository, home):
    def replace(request):
        if request.path.startswith("/data/") and not (home / "old").exists():
            (home / "data").rename(home / "old")
            (home / "data").mkdir()

    with pytest.raises(OrchestraError, match="replaced"):
        repository.back_up(home, on_request=replace)
    assert not repository.snapshot


async def test_a_directory_that_was_away_while_restic_ran_is_saved_without_events(
    repository, home, monkeypatch
):
    monkeypatch.setattr(inotify, "_PATHS_MAX", 0)
    data = home / "data"
    for folder in (data / "d", home / "other"):
        folder.mkdir()
        (folder / "file").write_text(folder.name[0])
    (data / "d/second").touch()
    monkeypatch.setattr(changes, "SETTLED_NS", 10**8)
    await until(lambda: is_settled((data / "d/second").stat()))

    def swap(request):
        if request.method == "POST" and request.path.startswith("/locks/"):
            (data / "d").rename(home / "d")
            (home / "other").rename(data / "d")
        elif request.method == "POST" and request.path.startswith("/index/") and (home / "d").exists():
            (data / "d").rename(home / "other")
            (home / "d").rename(data / "d")

    repository.back_up(home, on_request=swap)
    assert facts(repository.restored()) == facts(data)


@needs_root
def test_a_file_that_cannot_be_read_is_named_and_the_others_are_saved(repository, home):
    for name in ("good", "bad"):
        (home / "data" / name).write_text(name)
    # Not even root can read this file, which has a size.
    subprocess.run(["mount", "--bind", "/sys/bus/cpu/uevent", home / "data/bad"], check=True)
    try:
        assert repository.back_up(home).unreadable == "./bad could not be read"
    finally:
        subprocess.run(["umount", home / "data/bad"], check=True)
    assert os.listdir(repository.restored()) == ["good"]


def test_the_staging_copy_of_an_older_agent_is_removed(tmp_path, home):
    shutil.copytree(home / "data", home / "backup/data")
    Repository(tmp_path / "repository").back_up(home)
    assert os.listdir(home / "backup") == ["cache"]


@needs_root
@needs("mke2fs")
def test_a_restore_is_refused_only_if_it_does_not_fit(home, home_on, tmp_path):
    repository = Repository(tmp_path / "repository")
    small = home_on("ext4", 32)
    (home / "data/rows").write_bytes(b"x" * 15 * MIB)
    os.link(home / "data/rows", home / "data/link")
    with (home / "data/sparse").open("wb") as file:
        file.truncate(40 * MIB)
    repository.back_up(home)
    assert facts(repository.recover(small)) == facts(home / "data")
    with pytest.raises(OrchestraError, match=r"does not fit.*it needs 15 MiB"):
        repository.recover(small)
    assert not (small / "recovery").exists()

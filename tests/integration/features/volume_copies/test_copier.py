"""The copier on real directories."""

import contextlib
import io
import mmap
import os
import random
import signal
import stat
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.pb.copies_v1_pb2 import CopyCommand
from orchestra.pb.trees_v1_pb2 import Block, Entry
from orchestra_agent.features.volume_copies.copier import tree
from orchestra_agent.features.volume_copies.copier.frames import FrameStream
from orchestra_agent.features.volume_copies.copier.live.changes import SETTLED_NS
from orchestra_agent.features.volume_copies.copier.pause import paused
from orchestra_agent.features.volume_copies.copier.tree import BLOCK_BYTES
from orchestra_agent.features.volume_copies.copier.verbs import run_command
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.runtime.spawner.control_groups import cgroupfs
from orchestra_agent.runtime.spawner.control_groups.cgroups import Cgroups, node_group
from orchestra_agent.runtime.spawner.linux import process_tags, syscalls
from orchestra_agent.volumes import freezer
from tests.integration.features.volume_copies.trees import change, facts
from tests.needs import needs_root

FILE, LINK = stat.S_IFREG | 0o644, stat.S_IFLNK | 0o777


@pytest.fixture
def home(tmp_path):
    (tmp_path / "home/data").mkdir(parents=True)
    return tmp_path / "home"


def run(home, verb, *frames, pause=contextlib.nullcontext, thresholds=(), **fields):
    received = io.BytesIO()
    for frame in frames:
        FrameStream(received, received).send(**frame)
    received.seek(0)
    return run_command(
        CopyCommand(verb=verb, **fields), home, FrameStream(received, io.BytesIO()), pause, thresholds
    )


def copy(home, target="", **more):
    return run(home, "COPY", source="data", target=target, **more)


def test_a_copy_keeps_owners_modes_times_links_and_attributes(home):
    data = home / "data"
    (data / "locked").mkdir()
    (file := data / "locked" / os.fsdecode(b"odd \xff\n")).write_text("text")
    os.link(file, data / "hard")
    (data / "soft").symlink_to("/nowhere")
    os.mkfifo(data / "pipe")
    os.setxattr(file, "user.colour", b"\0red")
    for path in (file, data / "soft", data):
        if os.geteuid() == 0:
            os.lchown(path, 70, 71)
        os.utime(path, ns=(5, 1_234_567_891), follow_symlinks=False)
    file.chmod(0o4550)
    file.parent.chmod(0o555)
    copy(home, "copy")
    assert (home / "copy/hard").stat().st_atime_ns == 5
    assert facts(home / "copy") == facts(data)


@pytest.mark.parametrize("year", [-5000, 1700, 1950, 2300, 9999])
def test_any_date_is_copied_also_to_a_file_system_that_cuts_it_off(home, year):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as wide:
        (home / "data").rmdir()
        (home / "data").symlink_to(wide)
        time_ns = (year - 1970) * 31_556_952 * 10**9 + 7
        for path in (home / "data/file", home / "direct"):
            path.touch()
            os.utime(path, ns=(time_ns, time_ns))
        made = copy(home, "copy")
    ours, direct = (home / "copy/file").stat(), (home / "direct").stat()
    assert (ours.st_mtime_ns, ours.st_atime_ns) == (direct.st_mtime_ns, direct.st_atime_ns)
    assert run(home, "COPY", source="copy", target="restored").checksum == made.checksum


def test_sockets_and_paths_beyond_path_max_are_copied(home, monkeypatch):
    names = ["n" * 255] * 20 + ["d"] * 400
    monkeypatch.chdir(home / "data")
    for name in names:
        os.mkdir(name)
        os.chdir(name)
    os.mknod("socket", stat.S_IFSOCK | 0o640)
    copy(home, "copy")
    os.chdir(home / "copy")
    for name in names:
        os.chdir(name)
    assert stat.S_ISSOCK(os.stat("socket").st_mode)
    remove_tree(home)


def test_a_walk_passes_over_what_vanishes_under_it(home):
    for name in ("a/inner", "b", "c"):
        (home / "data" / name).mkdir(parents=True)
    seen = []
    for found in tree.walk(home / "data"):
        seen.append(found.entry.path)
        if found.entry.path == b"a":
            remove_tree(home / "data/a")
            remove_tree(home / "data/b")
    assert seen == [b"", b"a", b"c"]


def test_only_changed_blocks_travel_and_holes_stay(home):
    with (home / "data/disk").open("wb") as file:
        file.truncate(1 << 40)
        os.pwrite(file.fileno(), b"x" * 20 * BLOCK_BYTES, 1 << 30)
        assert copy(home).sent == 20 * BLOCK_BYTES
        assert copy(home).sent == 0
        os.pwrite(file.fileno(), bytes(18 * BLOCK_BYTES) + b"y", 1 << 30)
    assert copy(home).sent == BLOCK_BYTES
    status = (home / "draft/disk").stat()
    assert status.st_size == 1 << 40
    assert status.st_blocks * 512 < 4 * BLOCK_BYTES


@pytest.mark.parametrize("seed", range(6))
def test_any_tree_becomes_any_other_and_the_copy_is_that_of_the_pause(home, seed):
    rng = random.Random(seed)

    def pause(_seconds):
        change(home / "data", rng)
        return contextlib.nullcontext()

    for _ in range(15):
        change(home / "data", rng)
        copy(home, "copy", pause=pause)
        assert facts(home / "copy") == facts(home / "data")


def test_a_write_through_mmap_to_a_file_with_known_hashes_is_seen(home):
    (path := home / "data/db").write_bytes(b"." * 4096)
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        memory[:1] = b"a"
        time.sleep(SETTLED_NS / 1e9 + 0.1)
        copy(home)
        memory[:1] = b"b"
        copy(home, "copy")
    assert (home / "copy/db").read_bytes()[:1] == b"b"


def create(path, mode=FILE, **more):
    return {"create": Entry(path=path, mode=mode, uid=os.getuid(), gid=os.getgid(), **more)}


OUT = create(b"out", LINK, target=b"../data")
TO_FILE = create(b"out", LINK, target=b"../data/mine")


@pytest.mark.parametrize(
    ("frames", "error"),
    [
        ([create(b"../data/new")], "no path in a volume"),
        ([create(b"a//b")], "no path in a volume"),
        ([{"remove": b"../data"}], "no path in a volume"),
        ([{"remove": b""}], "own directory"),
        ([create(b"hard", same_as=b"../data/mine")], "no path in a volume"),
        ([OUT, create(b"out/new")], "Not a directory"),
        ([OUT, {"remove": b"out/mine"}], "Not a directory"),
        ([OUT, create(b"hard", same_as=b"out/mine")], "Not a directory"),
        ([TO_FILE, {"entry": Entry(path=b"out", mode=FILE)}], "another type"),
        (
            [TO_FILE, create(b"hard", same_as=b"out"), {"entry": Entry(path=b"hard", mode=FILE)}],
            "another type",
        ),
        ([TO_FILE, {"block": Block(data=b"x")}], "belongs to no file"),
        ([TO_FILE, {"end": "0" * 64}], "another checksum"),
        ([create(b"half", size=9)], "interrupted"),
    ],
)
def test_a_bad_stream_changes_only_the_draft_and_the_next_copy_repairs_that(home, frames, error):
    (home / "data/mine").write_text("mine")
    copy(home, "copy")
    before = facts(home / "data")
    with pytest.raises(OrchestraError, match=error):
        run(home, "RECEIVE", *frames, target="copy")
    assert facts(home / "data") == facts(home / "copy") == before
    copy(home, "copy")
    assert facts(home / "copy") == before


@pytest.mark.parametrize("dies_at", range(6))
def test_an_install_after_a_death_at_any_rename_has_a_whole_copy_and_keeps_the_data(
    home, monkeypatch, dies_at
):
    (home / "data/file").write_text("first")
    copy(home, "copy")
    (home / "data/file").write_text("second")
    rename, count = os.rename, iter(range(99))

    def dying(old, new):
        if next(count) == dies_at:
            raise InterruptedError
        rename(old, new)

    monkeypatch.setattr(os, "rename", dying)
    with contextlib.suppress(InterruptedError):
        copy(home, "copy")
    (home / "data/file").write_text("third")
    install = {"source": "copy", "target": "snapshots/old"}
    with contextlib.suppress(InterruptedError):
        run(home, "INSTALL", task="1", **install)
    assert run(home, "INSTALL", task="1", **install).kept
    assert (home / "data/file").read_text() == ("second" if dies_at else "first")
    assert (home / "snapshots/old/file").read_text() == "third"
    with pytest.raises(OrchestraError, match="copy is missing"):
        run(home, "INSTALL", task="2", **install)


@pytest.fixture
def small(tmp_path):
    """A volume on a disk of 10 MiB and 200 inodes."""
    syscalls.mount("small", str(tmp_path), "tmpfs", 0, "size=10m,nr_inodes=200")
    (tmp_path / "home/data").mkdir(parents=True)
    yield tmp_path / "home"
    syscalls.unmount(str(tmp_path))


def fill(folder, size, files):
    (folder / "table").write_bytes(b"x" * size)
    for number in range(files):
        (folder / str(number)).touch()


@needs_root
@pytest.mark.parametrize(
    ("size", "files", "thresholds", "why"),
    [
        (9 << 19, 0, (), r"needs 4.5 MiB, .* spare 4.2 MiB"),
        (1 << 20, 0, (8 << 20, 0), "needs 1 MiB"),
        (0, 92, (), "needs 93 inodes"),
    ],
)
def test_a_copy_that_would_come_near_a_threshold_is_refused(small, size, files, thresholds, why):
    fill(small / "data", size, files)
    with pytest.raises(OrchestraError, match=why):
        copy(small, "copy", thresholds=thresholds)
    assert not list(small.glob("draft/*"))


@needs_root
@pytest.mark.parametrize(("size", "files", "kept"), [(9 << 19, 0, "1.3 MiB"), (0, 92, "16 inodes")])
def test_a_copy_that_runs_out_of_room_on_the_way_is_removed(small, size, files, kept):
    def pause(_seconds):
        fill(small / "data", size, files)
        return contextlib.nullcontext()

    with pytest.raises(OrchestraError, match=f"does not fit.*the last {kept} of the disk stay free"):
        copy(small, "copy", pause=pause)
    assert not (small / "draft").exists()


@needs_root
def test_data_from_a_backup_needs_no_room_for_a_second_copy(small):
    source = "snapshots/_from-backup"
    (small / source).mkdir(parents=True)
    fill(small / source, 7 << 20, 1)
    before = facts(small / source)
    for _ in range(2):
        run(small, "COPY", source=source, target="restored")
        assert facts(small / "restored") == before


@needs_root
def test_zeros_need_no_room(small):
    (small / "data/log").write_bytes(bytes(7 << 20))
    assert copy(small, "copy").size == 7 << 20


@pytest.fixture
def container():
    """A tagged process with a child in another session, which echoes."""
    tag = process_tags.new_node_tag() << process_tags.COUNTER_BITS | 1
    code = (
        f"import resource, subprocess; resource.setrlimit(10, {process_tags.limits_of(tag)}); "
        "subprocess.run('cat', start_new_session=True)"
    )
    pipe = subprocess.PIPE
    with subprocess.Popen([sys.executable, "-c", code], stdin=pipe, stdout=pipe, bufsize=0) as process:
        echo(process)
        yield process, tag


def echo(process):
    process.stdin.write(b"x")
    assert process.stdout.read(1) == b"x"


def test_a_pause_stops_every_process_of_a_container(container, tmp_path):
    process, tag = container
    with paused([process.pid], tmp_path / "lock", 600):
        states = [Path(f"/proc/{pid}/stat").read_text().split()[2] for pid in process_tags.members(tag)]
    assert states == ["T", "T"]
    echo(process)


def test_a_pause_that_takes_too_long_ends_and_spoils_the_copy(container, tmp_path):
    process, _ = container
    with pytest.raises(OrchestraError, match="takes longer"), paused([process.pid], tmp_path / "lock", 0.05):
        echo(process)


@pytest.fixture(params=sorted({"", "freezer"} & set(cgroupfs.own_groups("/proc/self"))))
def switch(request, container):
    """Puts the container into a group, in each version that has a freezer here."""
    _, tag = container
    top, node = cgroupfs.own_groups("/proc/self")[request.param][1], node_group(tag)
    cgroupfs.make(group := f"{top}/{node}/pod/main.1")
    for pid in (pids := process_tags.members(tag)):
        cgroupfs.write(f"{group}/cgroup.procs", str(pid))
    yield (found := freezer.freezer_file_of(pids[0]))
    freezer.thaw([found])
    for pid in process_tags.members(tag):
        cgroupfs.write(f"{top}/cgroup.procs", str(pid))
    cgroupfs.remove(f"{top}/{node}", 5)


@needs_root
def test_a_container_with_a_group_is_frozen_and_not_stopped(container, switch, tmp_path):
    process, _ = container
    with paused([process.pid], tmp_path / "lock", 600):
        freezer.thaw_abandoned(tmp_path / "lock")
        assert freezer.is_frozen(switch)
        assert os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WNOHANG) is None
    echo(process)


@needs_root
def test_a_container_goes_on_when_the_process_that_froze_it_is_killed(container, switch, tmp_path):
    process, _ = container

    def kill_the_pause():
        children = Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()
        (pausing,) = (pid for pid in children if "copier.pause" in Path(f"/proc/{pid}/cmdline").read_text())
        os.kill(int(pausing), signal.SIGKILL)

    with pytest.raises(OrchestraError), paused([process.pid], tmp_path / "lock", 600):
        kill_the_pause()
    assert not freezer.is_frozen(switch)
    echo(process)


@needs_root
def test_the_spawner_can_kill_a_frozen_container(container, tmp_path):
    process, tag = container
    groups = Cgroups.create(tag)

    def kill():
        process.kill()
        groups.thaw("pod/main.1")
        assert process.wait(60) == -signal.SIGKILL

    try:
        groups.make("pod", {})
        groups.make("pod/main.1", {})
        for file in groups.join_files("pod/main.1"):
            cgroupfs.write(file, str(process.pid))
        with pytest.raises(OrchestraError, match="resumed"), paused([process.pid], tmp_path / "lock", 600):
            kill()
    finally:
        groups.remove("", wait=True)

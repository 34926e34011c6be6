"""The restore of a folder that is a mount point, or has one inside."""

import contextlib
import itertools
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from orchestra_agent.features.backups.copier.in_place import replace_entries
from orchestra_agent.volumes.persistent_volumes.folder_names import HALF_RESTORED
from orchestra_agent.volumes.persistent_volumes.folder_places import half_restored_folder
from tests.integration.features.backups.agent.repositories import Repository
from tests.needs import needs, needs_root

OLD = {"a": "old", "only-old": "old", "b.tmp": "excluded", "x/c": "old", "x/ext/d": "old"}
NEW = {"a": "new", "only-new/e": "new", "x/c": "new", "x/ext/d": "new"}
RESTORED = NEW | {"b.tmp": "excluded"}


def write(top, files):
    for name, text in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(text)
    return top


def files_in(top, *, is_aside=False):
    found = {str(each.relative_to(top)): each.read_text() for each in top.rglob("*") if each.is_file()}
    return {name: text for name, text in found.items() if (".before-restore-" in name) == is_aside}


def replace(live, new):
    shutil.rmtree(new, ignore_errors=True)
    write(new, NEW)
    restored = {Path(each): new / each for each in (".", "x", "x/ext")}
    return lambda: replace_entries(live, restored, [Path("x/ext")], ["*.tmp"])


def is_killed(action, at_change):
    """Runs `action` in a process that dies before its so-manyth change of a directory."""
    pid = os.fork()
    if not pid:
        changes = itertools.count()

        def audit(event, _):
            if event in ("os.rename", "os.mkdir", "os.rmdir") and next(changes) == at_change:
                os._exit(9)

        try:
            sys.addaudithook(audit)
            action()
            os._exit(0)
        finally:
            os._exit(1)
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    assert code in (0, 9)
    return bool(code)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_after_a_kill_at_any_step_the_mix_is_marked_and_the_next_restore_loses_nothing(tmp_path):
    for step in itertools.count():
        live = write(tmp_path / str(step), OLD)
        if not is_killed(replace(live, tmp_path / "new"), step):
            break
        for used in (live, live / "x/ext"):
            assert half_restored_folder(str(used)) or files_in(live) in (OLD, RESTORED)
        # As the agent does for a nested hostPath.
        (live / "only-new").mkdir(exist_ok=True)
        replace(live, tmp_path / "new")()
        assert (files_in(live), list(live.rglob(HALF_RESTORED))) == (RESTORED, [])
        previous = [name for name, text in files_in(live, is_aside=True).items() if text == "old"]
        assert len(previous) == 4
        assert len({Path(each).parent for each in previous}) == 3
    assert step > 20


def test_a_failed_rename_is_undone(tmp_path):
    live = write(tmp_path / "live", OLD)
    action = replace(live, tmp_path / "new")
    shutil.rmtree(tmp_path / "new/x/ext")
    with pytest.raises(FileNotFoundError):
        action()
    assert (files_in(live), list(live.rglob(".*"))) == (OLD, [])


@contextlib.contextmanager
def disk_at(point, size):
    point.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", f"-osize={size}", "disk", point], check=True)
    try:
        yield point
    finally:
        subprocess.run(["umount", point], check=True)


@needs("restic")
@needs_root
def test_each_disk_gets_its_own_files(tmp_path):
    home = tmp_path / "home"
    home.mkdir()
    repository = Repository(tmp_path / "repository")
    large = "x" * (6 << 20)
    with contextlib.ExitStack() as disks:
        live = disks.enter_context(disk_at(tmp_path / "files", "4m"))
        for name in ("x/[e]xt", "x/[e]xt/inner", "cache"):
            disks.enter_context(disk_at(live / name, "32m"))
        saved = {"a": "1", "x/b": "2", "x/ext": "3", "x/[e]xt/large": large, "x/[e]xt/inner/c": "4"}
        write(live, saved)
        (live / "x/[e]xt").chmod(0o750)
        folder = {"source": str(live), "host_folder": {"path": str(live)}, "excludes": ["/cache"]}
        repository.back_up(home, **folder)
        (live / "x/[e]xt").chmod(0o700)
        disks.enter_context(disk_at(live / "later", "1m"))
        kept = {"cache/d": "excluded", "later/e": "no backup has it"}
        write(live, dict.fromkeys([*saved, "x/[e]xt/new"], "newer") | kept)

        repository.recover(home, **folder)
        assert files_in(live) == saved | kept
        assert list(files_in(live, is_aside=True).values()) == ["newer"] * 6
        assert (live / "x/[e]xt").stat().st_mode & 0o777 == 0o750
        assert (
            repository.inexact == "the mount at ./later stays as it is, because the backup has no files of it"
        )
        assert not list(live.rglob(".orchestra-*"))

        (live / HALF_RESTORED).mkdir()
        assert half_restored_folder(str(tmp_path)) == str(live)


@needs("restic")
def test_a_backup_lacks_the_work_folder_of_a_single_paths_restore(tmp_path):
    write(tmp_path / "home/data", {"a": "1", ".orchestra-restoring/a": "part"})
    repository = Repository(tmp_path / "repository")
    repository.back_up(tmp_path / "home")
    assert os.listdir(repository.restored()) == ["a"]

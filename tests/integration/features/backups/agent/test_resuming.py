"""An interrupted restore continues with what it has fetched, and an abandoned one is removed."""

import os
import time

import pytest

from orchestra.base.errors import OrchestraError
from orchestra_agent.features.backups.unfinished_restores import (
    KEEP_SECONDS,
    recorded,
    remove_abandoned,
)
from orchestra_agent.features.volume_copies.copier.frames import Interrupted
from tests.integration.features.backups.agent.repositories import Repository
from tests.integration.features.volume_copies.test_odd_files import facts
from tests.needs import needs, needs_root

MIB = 1 << 20


def interrupted_restore(repository, home, after_bytes, **fields):
    def on_request(_):
        if repository.traffic.from_destination > after_bytes:
            raise Interrupted

    with pytest.raises((OrchestraError, ConnectionError)):
        repository.recover(home, on_request, **fields)
    assert not (home / "restored").exists()
    return repository.traffic.from_destination


@needs("restic")
@needs_root
def test_a_restore_continues_and_is_exact(tmp_path):
    home = tmp_path / "home"
    data = home / "data"
    data.mkdir(parents=True)
    with (data / "sparse").open("wb") as file:
        for hole in range(4):
            file.seek(hole * 64 * MIB)
            file.write(os.urandom(6 * MIB))
    (data / "dense").write_bytes(os.urandom(24 * MIB))
    (data / "linked").hardlink_to(data / "dense")
    (data / "empty").touch()
    repository = Repository(tmp_path / "repository")
    repository.back_up(home)

    fetched = interrupted_restore(repository, home, 30 * MIB)
    (home / "recovery/restored/data/foreign").write_text("not in the snapshot")
    assert facts(repository.recover(home)) == facts(data)
    assert repository.traffic.from_destination < 48 * MIB - fetched + 16 * MIB
    assert sorted(os.listdir(home)) == ["backup", "data", "restored"]

    # A command that was interrupted at a later volume is repeated, and pods have written meanwhile.
    saved = facts(data)
    with (data / "dense").open("r+b") as file:
        file.write(b"changed")
    (data / "empty").write_text("filled")
    (data / "new").mkdir()
    (data / "new/file").write_text("new")
    os.setxattr(data / "sparse", "user.new", b"new")
    assert facts(repository.recover(home)) == saved
    assert repository.traffic.from_destination < 9 * MIB


@needs("restic")
@needs_root
def test_a_host_folder_changes_only_when_its_restore_has_ended(tmp_path):
    home = tmp_path / "home"
    (home / "data").mkdir(parents=True)
    (home / "data/rows").write_bytes(os.urandom(32 * MIB))
    repository = Repository(tmp_path / "repository")
    repository.back_up(home)
    folder = tmp_path / "project/photos"
    folder.mkdir(parents=True)
    (folder / "rows").write_text("damaged")
    target = {"source": str(folder), "host_folder": {"path": str(folder)}}

    interrupted_restore(repository, home, 24 * MIB, **target)
    assert (folder / "rows").read_text() == "damaged"
    repository.recover(home, **target)
    assert facts(folder) == facts(home / "data")
    assert repository.traffic.from_destination < 24 * MIB
    assert not list(folder.parent.glob("*restoring"))


async def test_an_abandoned_restore_is_removed_after_a_day(tmp_path):
    volume = tmp_path / "volumes/pv/recovery"
    redirected = tmp_path / "project/data.orchestra-restoring"
    for work in (volume, redirected):
        (work / "restored").mkdir(parents=True)
        async with recorded(tmp_path, work):
            pass
    (tmp_path / "project").rename(tmp_path / "other")
    (tmp_path / "project").symlink_to("other")
    remove_abandoned(tmp_path, time.time() + KEEP_SECONDS - 60)
    assert volume.exists()
    remove_abandoned(tmp_path, time.time() + KEEP_SECONDS + 60)
    assert (os.listdir(tmp_path / "volumes"), os.listdir(tmp_path / "restores")) == ([], [])
    assert redirected.exists()

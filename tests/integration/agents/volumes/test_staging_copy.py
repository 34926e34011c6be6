"""A node's part of backups with restic, on a node that lacks restic or has lost a mirrored volume."""

import asyncio
import fcntl
import io
import os

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.restic import locating
from orchestra.objects.volumes.drbd import MIRRORED_DATA_FOLDER, MOUNT_FOLDER
from orchestra.pb.copies_v1_pb2 import CopyCommand
from orchestra.pb.restic_v1_pb2 import ResticTask
from orchestra_agent.features.drbd.copy_files import CopyFiles
from orchestra_agent.features.drbd.mounter import Mounter
from orchestra_agent.features.drbd.resource import Resource
from orchestra_agent.features.volume_copies.copier.__main__ import run_command
from orchestra_agent.features.volume_copies.copier.frames import FrameStream
from orchestra_agent.features.volume_copies.copier.tree import opened
from tests.integration.features.backups.agent.repositories import Repository
from tests.integration.features.backups.restic_clusters import remove_restic
from tests.needs import needs
from tests.waiting import until


@pytest.mark.parametrize(("verb", "target"), [("BACK_UP", "copy"), ("RECOVER", "snapshots/restored")])
def test_a_node_without_restic_says_what_to_install_and_changes_nothing(verb, target, tmp_path, monkeypatch):
    remove_restic(monkeypatch, tmp_path)
    (tmp_path / "data").mkdir()
    received = io.BytesIO()
    FrameStream(received, received).send_bytes(ResticTask(password="secret").SerializeToString())
    received.seek(0)
    sent = io.BytesIO()
    command = CopyCommand(verb=verb, source="data", target=target)
    with pytest.raises(
        OrchestraError, match=r"has no restic 0.18, and cannot download it \(.*no-cache.*copy restic"
    ):
        run_command(command, tmp_path, FrameStream(received, sent), lambda: pytest.fail("pods were paused"))
    assert (sorted(os.listdir(tmp_path)), sent.getvalue()) == (["data", "no-cache"], b"")


def test_other_versions_are_ignored_and_the_tested_one_is_fetched_on_first_need(tmp_path, monkeypatch):
    remove_restic(monkeypatch, tmp_path)
    versions = "0.14.0", "0.19.0", "0.18.0"
    for version in versions:
        (tmp_path / version).mkdir()
        (tmp_path / version / "restic").write_text(f"#!/bin/sh\necho restic {version} compiled with go1.18\n")
        (tmp_path / version / "restic").chmod(0o755)
    monkeypatch.setenv("PATH", ":".join(f"{tmp_path}/{version}" for version in versions))
    assert locating.require_restic("it") == f"{tmp_path}/0.18.0/restic"
    (tmp_path / "0.18.0/restic").unlink()
    # The checkout has the locked package.
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    assert locating.require_restic("it") == f"{tmp_path}/cache/orchestra/restic/bin/restic"


@needs("restic")
def test_a_backup_discards_the_full_copy_that_an_older_release_has_kept(tmp_path):
    home = tmp_path / "home"
    for name in ("data/rows", "backup/data/rows", "backup/hashes"):
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text(name)
    Repository(tmp_path / "repository").back_up(home)
    assert [path for path in home.rglob("*") if path.name in ("rows", "hashes")] == [home / "data/rows"]


@pytest.fixture
def old_primary(tmp_path):
    """The files of a node on which a mirrored volume was backed up, and is not mounted."""
    home = tmp_path / "home"
    for folder in (MOUNT_FOLDER, "backup/data", "hashes"):
        (home / folder).mkdir(parents=True)
    (home / "data").symlink_to(MIRRORED_DATA_FOLDER)
    (home / "backup/data/rows").write_text("old")
    (home / "hashes/mounted-12").touch()
    return CopyFiles(home, {})


async def test_the_old_primary_removes_its_staging_copy(old_primary):
    Mounter(old_primary, Resource(old_primary), asyncio.Event().set).start_staging_removal()
    await until(lambda: not (old_primary.home / "backup").exists())
    assert old_primary.mount_point.is_dir()


def test_a_staging_copy_stays_while_restic_uses_it(old_primary):
    with opened(old_primary.home / "backup", os.O_RDONLY) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        old_primary.drop_staging_copy()
    assert (old_primary.home / "backup/data/rows").exists()


def test_a_node_that_leaves_a_backed_up_volume_removes_its_home(old_primary):
    old_primary.remove_empty_folders()
    assert not old_primary.home.exists()

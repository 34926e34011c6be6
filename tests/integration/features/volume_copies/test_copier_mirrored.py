"""The copier in the home folder of a mirrored volume. A plain folder or a tmpfs stands in for DRBD's mount."""

import itertools
import os
import subprocess

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.objects.volumes.copies import NO_ROOM
from orchestra.objects.volumes.drbd import MIRRORED_DATA_FOLDER, MOUNT_FOLDER
from tests.integration.features.volume_copies.test_copier import facts, run
from tests.needs import needs_root

KIB = 1 << 10


def make_home(path):
    (path / MOUNT_FOLDER).mkdir(parents=True)
    (path / "data").symlink_to(MIRRORED_DATA_FOLDER)
    return path


def fill(folder, **sizes):
    folder.mkdir(exist_ok=True)
    for name, size in sizes.items():
        (folder / name).write_bytes(os.urandom(size))
    return facts(folder)


def install(home):
    return run(home, "INSTALL_MIRRORED", task="t1", source="restored", target="snapshots/before")


@pytest.fixture
def home(tmp_path):
    return make_home(tmp_path / "home")


@pytest.fixture
def small_home(home):
    """A home whose volume has room for 1 MiB."""
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "volume", home / MOUNT_FOLDER], check=True)
    yield home
    subprocess.run(["umount", home / MOUNT_FOLDER], check=True)


def test_a_new_volume_has_no_data_until_it_is_filled(home):
    new = fill(home / "restored", file=10)
    assert not run(home, "LOOK").kept
    assert not install(home).kept
    assert run(home, "LOOK").kept
    assert facts(home / MIRRORED_DATA_FOLDER) == new
    assert not (home / "restored").exists()


class Crash(BaseException):
    pass


def test_an_install_that_is_interrupted_at_any_sync_shows_no_partial_data_and_can_be_repeated(
    tmp_path, monkeypatch
):
    states = set()
    for crash_at in itertools.count():
        home = make_home(tmp_path / str(crash_at))
        data = home / MIRRORED_DATA_FOLDER
        old = fill(data, both=10, old=10)
        new = fill(home / "restored", both=20, new=10)
        calls = itertools.count()

        def fsync(fd, calls=calls, crash_at=crash_at):
            if next(calls) == crash_at:
                raise Crash

        monkeypatch.setattr(os, "fsync", fsync)
        try:
            install(home)
        except Crash:
            states.add([None, old, new].index(facts(data) if data.exists() else None))
        else:
            break
        for _ in range(2):
            assert install(home).kept
            assert (facts(data), facts(home / "snapshots/before")) == (new, old)
        assert os.listdir(home / MOUNT_FOLDER) == ["data"]
    assert states == {0, 1, 2}


@needs_root
def test_a_restore_needs_no_room_for_the_old_and_the_new_data_together(small_home):
    fill(small_home / MIRRORED_DATA_FOLDER, old=900 * KIB)
    new = fill(small_home / "restored", new=1000 * KIB)
    install(small_home)
    assert facts(small_home / MIRRORED_DATA_FOLDER) == new


@needs_root
def test_data_that_does_not_fit_leaves_the_volume_as_it_was(small_home):
    old = fill(small_home / MIRRORED_DATA_FOLDER, old=900 * KIB)
    fill(small_home / "restored", new=2048 * KIB)
    with pytest.raises(OrchestraError, match=f"{NO_ROOM}: the volume is too small for about 2 MiB"):
        install(small_home)
    assert facts(small_home / MIRRORED_DATA_FOLDER) == old


def test_clean_ups_leave_the_mirror_and_its_symlink_alone(home):
    data = fill(home / MIRRORED_DATA_FOLDER, file=10)
    assert not run(home, "RETIRE", target="snapshots/old").kept
    assert not run(home, "REMOVE", folders=["data", "copy"]).removed
    assert facts((home / "data").resolve()) == data


def test_a_conversion_copies_into_the_mirror_and_can_be_undone(home):
    (home / "data").unlink()
    fill(home / "data", file=5000, gone=10)
    (home / "data/sparse").touch()
    os.truncate(home / "data/sparse", 1 << 30)
    assert 12 * KIB <= run(home, "MEASURE").size <= 16 * KIB
    (home / "data/sparse").unlink()
    run(home, "COPY", source="data", target=MIRRORED_DATA_FOLDER)
    (home / "data/gone").unlink()
    data = fill(home / "data", later=10)
    assert run(home, "COPY", source="data", target=MIRRORED_DATA_FOLDER).sent == 10
    assert facts(home / MIRRORED_DATA_FOLDER) == data
    run(home, "REMOVE", folders=["mirror"])
    assert not (home / "mirror").exists()
    assert facts(home / "data") == data

"""Termination messages, from regular files only."""

import os
from pathlib import Path

import pytest

from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pods.containers.termination_message import (
    make_message_file,
    message_file,
    with_termination_message,
)
from orchestra_agent.volumes.directory import PodDirectory

CONTAINER = core.Container(name="c", terminationMessagePath="/run/message")


@pytest.fixture
def place(tmp_path: Path) -> PodDirectory:
    return PodDirectory(tmp_path / "pod")


def message(place: PodDirectory, container: core.Container = CONTAINER, said: str = "") -> str:
    return with_termination_message(events.Exited("c", 1, 1, 0, 0, said), container, place).message


def test_any_user_may_write_the_message(place: PodDirectory) -> None:
    path, mounts = make_message_file(CONTAINER, place, 1, can_mount=True)
    assert (path, [mount.target for mount in mounts]) == ("/run/message", ["/run/message"])
    file = message_file(place, "c", 1)
    assert file.stat().st_mode & 0o777 == 0o666
    file.write_text("all is lost")
    assert message(place) == "all is lost"
    assert message(place, said="killed") == "killed: all is lost"
    assert make_message_file(CONTAINER, place, 2, can_mount=False) == (str(message_file(place, "c", 2)), ())
    assert not file.exists(), "one run's file is kept"


def test_only_the_end_of_the_file_is_read(place: PodDirectory) -> None:
    make_message_file(CONTAINER, place, 1, can_mount=True)
    message_file(place, "c", 1).write_text("x" * 9_000 + "é")
    assert message(place) == "x" * 4094 + "é"


def test_links_and_pipes_are_not_read(place: PodDirectory, tmp_path: Path) -> None:
    make_message_file(CONTAINER, place, 1, can_mount=False)
    file, secret = message_file(place, "c", 1), tmp_path / "secret"
    secret.write_text("root's own")
    file.unlink()
    file.symlink_to(secret)
    assert message(place) == ""
    file.unlink()
    os.mkfifo(file)
    assert message(place) == ""

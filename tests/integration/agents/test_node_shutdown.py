"""Detecting a shutdown with each init system."""

from pathlib import Path

import pytest

from orchestra_agent.pods.managers.node_shutdown import is_shutting_down, is_switching_off


@pytest.fixture
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The only folder in PATH."""
    made = tmp_path / "bin"
    made.mkdir()
    monkeypatch.setenv("PATH", str(made))
    return made


def _program(folder: Path, name: str, says: str, code: int = 0) -> None:
    (folder / name).write_text(f"#!/bin/sh\necho '{says}'\nexit {code}\n")
    (folder / name).chmod(0o755)


@pytest.mark.parametrize(
    ("says", "code", "expected"),
    [
        ("stopping", 1, True),
        ("running", 0, False),
        ("degraded", 1, False),
        ("offline", 1, False),
        ("", 1, False),
    ],
)
async def test_systemd(programs: Path, tmp_path: Path, says: str, code: int, expected: bool) -> None:
    _program(programs, "systemctl", says, code)
    # Ignored where systemd runs.
    _program(programs, "runlevel", "N 6")
    assert await is_shutting_down(systemd=tmp_path, openrc=()) is expected


@pytest.mark.parametrize(("level", "expected"), [("shutdown\n", True), ("default", False), ("single", False)])
async def test_openrc(programs: Path, tmp_path: Path, level: str, expected: bool) -> None:
    softlevel = tmp_path / "softlevel"
    softlevel.write_text(level)
    assert await is_shutting_down(tmp_path / "none", (tmp_path / "older", softlevel)) is expected


@pytest.mark.parametrize(
    ("says", "expected"), [("2 6", True), ("N 0", True), ("N 2", False), ("unknown", False), ("", False)]
)
async def test_runlevel(programs: Path, tmp_path: Path, says: str, expected: bool) -> None:
    assert not await is_shutting_down(tmp_path / "none", ())
    _program(programs, "runlevel", says)
    assert await is_shutting_down(tmp_path / "none", ()) is expected


@pytest.mark.parametrize(("target", "level"), [("poweroff", "0"), ("halt", "0"), ("reboot", "6"), ("", "")])
async def test_switching_off(programs: Path, tmp_path: Path, target: str, level: str) -> None:
    _program(programs, "systemctl", f"71 {target}.target start waiting")
    _program(programs, "runlevel", f"2 {level}")
    assert await is_switching_off(tmp_path) == await is_switching_off(tmp_path / "none") == (level == "0")

"""The search for a program in $PATH."""

import errno
import os
from pathlib import Path

import pytest

from orchestra_agent.runtime.spawner.containers.child import exec_program, find_program


def program(folder: Path, mode: int = 0o755) -> Path:
    folder.mkdir(exist_ok=True)
    made = folder / "tool"
    made.write_text("#!/bin/sh\n")
    made.chmod(mode)
    return made


def test_the_first_executable_in_path_is_found(tmp_path: Path) -> None:
    (tmp_path / "a" / "tool").mkdir(parents=True)
    program(tmp_path / "b", 0o644)
    wanted = program(tmp_path / "c")
    program(tmp_path / "d")
    path = ":".join(str(tmp_path / name) for name in ("missing", "a", "b", "c", "d"))
    assert find_program("tool", {"PATH": path}) == str(wanted)


def test_a_name_with_a_slash_is_not_searched() -> None:
    assert find_program("./tool", {"PATH": "/bin"}) == "./tool"


@pytest.mark.parametrize("environment", [{"PATH": ""}, {"PATH": "/nonexistent"}, {"PATH": os.devnull}])
def test_a_program_missing_in_path_is_not_found(environment: dict[str, str]) -> None:
    with pytest.raises(FileNotFoundError):
        find_program("no-such-program", environment)


def test_a_missing_interpreter_is_no_missing_program(tmp_path: Path) -> None:
    script = program(tmp_path)
    script.write_bytes(b"#!/bin/sh\r\necho hi\r\n")
    with pytest.raises(OSError, match="shared library") as failure:
        exec_program([str(script)], {})
    assert failure.value.errno == errno.ELIBACC
    with pytest.raises(FileNotFoundError):
        exec_program([str(tmp_path / "none")], {})

"""The pause program."""

import struct

import pytest

from orchestra_agent.runtime.spawner.isolation import pause


@pytest.mark.parametrize(
    ("machine", "kind"), [("x86_64", 62), ("aarch64", 183), ("armv7l", 40), ("armv6l", 40)]
)
def test_the_program_is_an_executable_of_some_hundred_bytes(machine: str, kind: int) -> None:
    program = pause.program(machine)
    assert program[:4] == b"\x7fELF"
    assert struct.unpack_from("<HH", program, 16) == (2, kind)
    assert len(program) < 400

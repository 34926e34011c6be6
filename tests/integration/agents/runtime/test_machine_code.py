"""The spawner's embedded machine code is what its assembly sources assemble to."""

import subprocess
from pathlib import Path
from types import ModuleType

import pytest

from orchestra_agent.runtime.spawner.isolation import init_process, pause
from tests.needs import needs

_SOURCES = Path(pause.__file__).with_name("assembly")
# The suffix of the source's name, by `uname -m`.
_SUFFIXES = {"x86_64": "x86_64", "aarch64": "aarch64", "armv7l": "arm", "armv6l": "arm"}


@needs("llvm-mc", "llvm-objcopy")
@pytest.mark.parametrize("machine", pause._MACHINES)
@pytest.mark.parametrize("module", [pause, init_process])
def test_the_code_agrees_with_its_source(module: ModuleType, machine: str) -> None:
    source = _SOURCES / f"{Path(module.__file__).stem}_{_SUFFIXES[machine]}.s"
    assembled = subprocess.check_output(
        ["llvm-mc", f"-triple={_SUFFIXES[machine]}-linux", "-filetype=obj", source]
    )
    code = subprocess.check_output(["llvm-objcopy", "-O", "binary", "-j", ".text", "-", "-"], input=assembled)
    assert module.program(machine) == pause.static_executable(machine, code), f"the source gives {code.hex()}"

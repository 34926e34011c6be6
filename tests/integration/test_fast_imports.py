"""The shortcut for importing our own modules never runs outdated bytecode."""

import os
import subprocess
import sys
from pathlib import Path

# It prints the sample's value, the file of its code, and whether Python's own loader had to load it.
_PROGRAM = """
import sys, orchestra
from importlib.machinery import SourceFileLoader
from orchestra.base.startup.fast_imports import use_fast_imports

use_fast_imports()
orchestra.__path__ = [sys.argv[1]]
sys.dont_write_bytecode = False
calls, get_code = [], SourceFileLoader.get_code
SourceFileLoader.get_code = lambda loader, name: calls.append(name) or get_code(loader, name)
from orchestra.sample import value
print(value(), value.__code__.co_filename, "standard" if calls else "shortcut")
"""


def imported(folder: Path) -> list[str]:
    command = [sys.executable, "-P", "-c", _PROGRAM, str(folder)]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()


def write(source: Path, value: int, *, modified: int) -> None:
    source.write_text(f"def value(): return {value}\n")
    os.utime(source, (modified, modified))


def test_it_takes_cached_bytecode_until_the_source_changes(tmp_path: Path) -> None:
    source = tmp_path / "sample.py"
    write(source, 1, modified=1000)
    assert imported(tmp_path) == ["1", str(source), "standard"]
    assert imported(tmp_path) == ["1", str(source), "shortcut"]
    write(source, 2, modified=2000)
    assert imported(tmp_path) == ["2", str(source), "standard"]
    write(source, 33, modified=2000)
    assert imported(tmp_path) == ["33", str(source), "standard"]


def test_code_names_its_file_after_the_folder_has_moved(tmp_path: Path) -> None:
    folder = tmp_path / "old"
    folder.mkdir()
    write(folder / "sample.py", 1, modified=1000)
    imported(folder)
    moved = folder.rename(tmp_path / "new")
    assert imported(moved) == ["1", str(moved / "sample.py"), "shortcut"]

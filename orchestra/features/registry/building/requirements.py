"""Reads pip's requirements files.

It finds the local files that they refer to, such as wheels, so that a change of one invalidates the cached
installation. It also re-encodes files that pip would misread, such as those that PowerShell has saved in
UTF-16.
"""

import os
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from orchestra.features.registry.building.folders import entries_of, executable_entry
from orchestra.features.registry.building.layers import fingerprint
from orchestra.features.registry.building.text_files import is_plain, lines_of, write_lines
from orchestra.images.trees import BuildError
from orchestra.images.workspace import BuildWorkspace

# Matches the start of a line. Group 1 is the option, if any. Group 2 is the first word after it, which may be
# a path. It excludes a leading `file://`, and the `name @` of a requirement such as `name @ ./name.whl`.
_LINE: Final = re.compile(r"\s*(--[\w-]+|-\w)?[\s=]*(?(1)|(?:[^\s#]+\s*@\s*)?)(?:file:(?://)?)?([^\s;#\[]+)")
_INCLUDE_OPTIONS: Final = ("-r", "--requirement", "-c", "--constraint")
_FIND_LINKS_OPTIONS: Final = ("-f", "--find-links")


def inputs_of(file: Path, start: Path, seen: set[Path]) -> Iterator[object]:
    """Yields what a cached installation depends on: a requirements file and the local files that it names.

    `start` is the folder in which pip runs. `seen` collects the files that have been read, to stop cycles.

    Raises: BuildError, OSError.
    """
    if (real := file.resolve()) in seen:
        return
    seen.add(real)
    for line in lines_of(file):
        yield os.path.expandvars(line)
        if not (found := _LINE.match(line)):
            continue
        option, word = found.groups()
        path = (file.parent if option else start) / word
        is_project = (
            not option and ("/" in word or os.sep in word or word.startswith(".")) and os.path.isdir(path)
        )
        if option in ("-e", "--editable") or is_project:
            raise BuildError(
                f"{file}: `{line.strip()}` installs from a folder; name a wheel of it (`pip wheel` makes one)"
            )
        if option in _INCLUDE_OPTIONS and os.path.isfile(path):
            yield from inputs_of(path, start, seen)
        elif option in _FIND_LINKS_OPTIONS and os.path.isdir(path):
            # This lists all files, even ignored ones.
            found_there = entries_of(path, target="", ignores=False)
            yield fingerprint([each for each in found_there if each.name.endswith((".whl", ".gz", ".zip"))])
        elif os.path.isfile(path):
            # It does not matter here that the entry is marked as executable.
            yield fingerprint([executable_entry(name="", source=path)])


def for_pip(file: Path, workspace: BuildWorkspace, ancestors: frozenset[Path] = frozenset()) -> Path:
    """Returns `file`, or a converted copy of it if it or a file that it includes is not plain.

    A plain file is in UTF-8, with LF line ends and no byte order mark. `ancestors` are the files that include
    this file. A copy is written to a temporary path of `workspace`.

    Raises: BuildError, OSError.
    """
    if file.resolve() in ancestors:
        raise BuildError(f"{file} includes itself")
    lines = []
    needs_copy = not is_plain(file)
    for line in lines_of(file):
        found = _LINE.match(line)
        if found and os.path.exists(file.parent / found[2]):
            path = file.parent / found[2]
            if found[1] in _INCLUDE_OPTIONS:
                copy = for_pip(path, workspace, ancestors | {file.resolve()})
                if copy != path:
                    needs_copy = True
                path = copy
            # A copy is in another folder, so its relative paths have to be rewritten.
            if found[1] in _INCLUDE_OPTIONS + _FIND_LINKS_OPTIONS:
                line = f"{found[1]} {shlex.quote(path.as_posix())}{line[found.end() :]}"
        lines.append(line)
    return write_lines(workspace.new_path() / file.name, lines) if needs_copy else file

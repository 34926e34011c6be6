"""Inspects the program that `orchestra push` packs into an image.

It finds the command that starts a folder's program, the platform and the C library of a binary, and scripts
that were saved in a form that fails on Linux.
"""

import codecs
import re
import shlex
from collections.abc import Collection
from pathlib import Path
from typing import Final

from orchestra.features.registry.building.text_files import lines_of
from orchestra.images.oci.platforms import Platform
from orchestra.images.trees import BuildError

# The conventional entry scripts, in the order of preference, each with its interpreter.
_SCRIPTS: Final = {
    "main.py": "python3",
    "app.py": "python3",
    "server.py": "python3",
    "__main__.py": "python3",
    "server.js": "node",
    "index.js": "node",
    "start.sh": "sh",
}
# Architectures by the ELF header's e_machine, EI_CLASS and EI_DATA. Source: elf.h.
_ARCHITECTURES: Final = {
    (3, 1, 1): "386",
    (21, 2, 1): "ppc64le",
    (22, 2, 2): "s390x",
    (40, 1, 1): "arm",
    (62, 2, 1): "amd64",
    (183, 2, 1): "arm64",
    (243, 2, 1): "riscv64",
    (258, 2, 1): "loong64",
}
_HEADER_BYTES: Final = 20
# How much of a file is read to find a script's first line, or the path of a binary's dynamic loader.
_INSPECTED_BYTES_MAX: Final = 4096
# The magic numbers of Windows and macOS executables.
_NON_LINUX_MAGIC: Final = (b"MZ", b"\xcf\xfa\xed\xfe", b"\xca\xfe\xba\xbe")


def _first_bytes_of(file: Path) -> bytes:
    """Returns the first bytes of a file, which identify its format."""
    with file.open("rb") as opened:
        return opened.read(_HEADER_BYTES)


def is_program(file: Path) -> bool:
    """Whether a file is a script, or a binary for any operating system."""
    return file.suffix == ".py" or _first_bytes_of(file).startswith((b"\x7fELF", b"#!", *_NON_LINUX_MAGIC))


def platform_of_program(file: Path) -> Platform | None:
    """Returns the platform that a binary is built for, or None for a script. Raises: BuildError."""
    header = _first_bytes_of(file).ljust(_HEADER_BYTES, b"\0")
    if header.startswith(_NON_LINUX_MAGIC):
        raise BuildError(f"{file} is a program for Windows or macOS: build it for Linux")
    if not header.startswith(b"\x7fELF"):
        return None
    machine = int.from_bytes(header[18:20], "little" if header[5] == 1 else "big")
    if not (architecture := _ARCHITECTURES.get((machine, header[4], header[5]))):
        raise BuildError(f"{file} is damaged, or for an unknown architecture (ELF machine {machine})")
    # The header does not name the ARM version. Assume the oldest, v5, so that no ARM node rejects the image.
    return Platform("linux", architecture, "v5" if architecture == "arm" else "")


def libc_of_program(file: Path) -> str:
    """Returns the C library whose loader a binary names: "glibc", "musl", or "" for a static binary."""
    with file.open("rb") as opened:
        # Linkers put the loader's path right after the headers.
        found = re.search(rb"/lib\w*/ld(-musl|-linux|64)[\w-]*\.so\.\d\0", opened.read(_INSPECTED_BYTES_MAX))
    if not found:
        return ""
    return "musl" if found[1] == b"-musl" else "glibc"


def script_problem(file: Path, *, is_executed: bool) -> str:
    """Returns a message if a script's encoding or line ends make it fail on Linux, and otherwise "".

    `is_executed` means that the file is the command itself, and not the argument of an interpreter.
    """
    with file.open("rb") as opened:
        line = opened.readline(_INSPECTED_BYTES_MAX)
    is_utf16 = line.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    is_script = file.suffix == ".sh" or (is_executed and line.removeprefix(codecs.BOM_UTF8).startswith(b"#!"))
    if is_utf16 and (is_executed or file.suffix in (".sh", ".py", ".js")):
        return "is in UTF-16, with which it fails on Linux: save it as UTF-8"
    if is_script and line.startswith(codecs.BOM_UTF8):
        return "begins with a byte order mark, with which it fails on Linux: save it as UTF-8 without one"
    if is_script and line.endswith(b"\r\n"):
        return (
            "has the line ends of Windows, with which it fails on Linux: "
            "save it with LF (for git, write `* text=auto eol=lf` into .gitattributes)"
        )
    return ""


def command_of(folder: Path, names: Collection[str]) -> list[str]:
    """Returns the command that starts a folder's program by convention, or an empty list if none applies.

    `names` are the folder's files that go into the image.
    """
    if "Procfile" in names:
        return _command_of_procfile(folder / "Procfile")
    return next(([runner, name] for name, runner in _SCRIPTS.items() if name in names), [])


def no_command_error(source: Path) -> BuildError:
    """Returns the error for a pushed file or folder with no known command, which says how to give one."""
    usual = f", or add one of Procfile, {', '.join(_SCRIPTS)}" if source.is_dir() else ""
    return BuildError(f"cannot tell what starts {source}: end the line with `-- COMMAND`{usual}")


def _command_of_procfile(file: Path) -> list[str]:
    matches = (re.fullmatch(r"([\w-]+):\s*(\S.*)", line.strip()) for line in lines_of(file))
    lines = {each[1]: each[2] for each in matches if each}
    if "web" not in lines and len(lines) != 1:
        raise BuildError(f"{file} needs a line such as `web: python3 main.py`")
    line = lines.get("web") or next(iter(lines.values()))
    if re.search(r"[;&|(]", line):
        return ["sh", "-c", line]
    # A single command may still need a shell, for its variables or quotes. The shell then `exec`s the
    # program, because as the parent process it would not forward the container's SIGTERM.
    if re.match(r"\w+=", line):
        return ["sh", "-c", f"exec env {line}"]
    words = line.removeprefix("exec ")
    # Without characters that a shell interprets, the command can be split at spaces and run directly.
    return words.split() if shlex.join(words.split()) == words else ["sh", "-c", f"exec {words}"]

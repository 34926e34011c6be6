"""A standalone program that copies the Python that runs it, so that the copy outlives the original.

The copy has the executable, the standard library, and the shared libraries that these load. Only the C
library and the compiler's runtime remain the host's, because their later versions stay compatible.

The arguments are the host's folder of parts, a prefix for the part's name, and a folder to create. The
program prints the part's name, and fills the new folder unless the host has that part intact. It is sent to
hosts as text, so it imports nothing of Orchestra.
"""

import ctypes
import hashlib
import os
import re
import struct
import sys
from collections.abc import Iterator
from pathlib import Path

_UNUSED_FOLDERS = re.compile(r"(site|dist)-packages|tests?|idlelib|tkinter|turtledemo|lib2to3|config-.*")
_UNUSED_FILES = re.compile(
    r"sitecustomize\.|.*\.opt-\d\.pyc$|_?(test|ctypes_test|xx|tkinter|sqlite3|curses|g?dbm|nis|readline).*\.so$"
)
_HOST_LIBRARIES = re.compile(
    r"ld-|ld64|lib(c|m|dl|pthread|rt|util|resolv|anl|nss_\w+|gcc_s|stdc\+\+|atomic)\.(so|musl)"
)

# From the ELF specification.
_PT_LOAD = 1
_PT_DYNAMIC = 2
_DT_NULL = 0
_DT_STRTAB = 5
_DT_STRSZ = 10
_DT_SONAME = 14
_DT_RPATH = 15
_DT_DEBUG = 21
_DT_RUNPATH = 29
_SEARCH_PATH = b"$ORIGIN/../lib\0"
# Strings that may be overwritten with the search path, since the string table cannot grow in place. Compilers
# put these weak symbols into every program, and a weak symbol that is not found stays null under any name.
_SPARE_STRINGS = (_SEARCH_PATH, b"__gmon_start__\0", b"_ITM_deregisterTMCloneTable\0")


class ElfFile:
    """The content of a dynamically linked ELF file in this machine's format, with its dynamic section."""

    def __init__(self, path: Path) -> None:
        self.content = bytearray(path.read_bytes())
        is_64_bit = self.content[4] == 2
        table, entry_size, count = struct.unpack_from(
            "=32xQ14xHH" if is_64_bit else "=28xI10xHH", self.content
        )
        # Each segment's type, offset in the file, address in memory, and size in the file.
        segments = [
            struct.unpack_from("=I4xQQ8xQ" if is_64_bit else "=III4xI", self.content, table + n * entry_size)
            for n in range(count)
        ]
        self._entry = struct.Struct("=qQ" if is_64_bit else "=iI")
        self._dynamic = next(slice(at, at + size) for kind, at, _, size in segments if kind == _PT_DYNAMIC)
        slots = list(self._entry.iter_unpack(self.content[self._dynamic]))
        self._capacity = len(slots) - 1
        self._entries = slots[: [tag for tag, _ in slots].index(_DT_NULL)]
        address = dict(self._entries)[_DT_STRTAB]
        self._strings_at = next(
            at + address - start
            for kind, at, start, size in segments
            if kind == _PT_LOAD and start <= address < start + size
        )
        self._strings = bytes(self.content[self._strings_at :][: dict(self._entries)[_DT_STRSZ]])

    @property
    def soname(self) -> str:
        """The name by which other files ask for this library, or ""."""
        offset = dict(self._entries).get(_DT_SONAME)
        return "" if offset is None else self._strings[offset:].partition(b"\0")[0].decode()

    def remove_search_path(self) -> None:
        """Makes a library use the executable's search path, which one of its own would hide."""
        self._write([each for each in self._entries if each[0] not in (_DT_RPATH, _DT_RUNPATH)])

    def search_beside_executable(self) -> None:
        """Makes an executable, and all that it loads, look for libraries in ../lib first.

        LD_LIBRARY_PATH would also affect the host's programs that Orchestra runs.
        """
        offset = next((self._strings.find(each) for each in _SPARE_STRINGS if each in self._strings), None)
        if offset is None:
            raise SystemExit(f"{sys.executable} cannot be copied: it has no room for a library search path")
        start = self._strings_at + offset
        self.content[start : start + len(_SEARCH_PATH)] = _SEARCH_PATH
        self.remove_search_path()
        # Only debuggers use DT_DEBUG.
        is_full = len(self._entries) == self._capacity
        kept = [each for each in self._entries if not (is_full and each[0] == _DT_DEBUG)]
        self._write([*kept, (_DT_RPATH, offset)])

    def _write(self, entries: list[tuple[int, int]]) -> None:
        self._entries = entries
        packed = b"".join(self._entry.pack(*each) for each in entries)
        self.content[self._dynamic] = packed.ljust(self._dynamic.stop - self._dynamic.start, b"\0")


def _standard_library() -> Iterator[tuple[Path, Path]]:
    """Yields each file's path in the copy, and its original."""
    root = Path(os.__file__).parent
    for folder, subfolders, names in os.walk(root, followlinks=True):
        subfolders[:] = [each for each in subfolders if not _UNUSED_FOLDERS.fullmatch(each)]
        for name in names:
            original = Path(folder, name)
            if not _UNUSED_FILES.match(name) and original.is_file():
                yield Path(sys.platlibdir, root.name, original.relative_to(root)), original


def _shared_libraries(modules: list[Path]) -> Iterator[tuple[Path, Path]]:
    """Like `_standard_library`, for the libraries that this process has after loading the modules."""
    for module in modules:
        try:
            ctypes.CDLL(str(module))
        except OSError as error:
            # The original cannot import it either. Whether Orchestra runs without it is tested afterwards.
            print(f"skipping the libraries of {module.name}: {error}", file=sys.stderr)
    mappings = (line.split(maxsplit=5) for line in Path("/proc/self/maps").read_text().splitlines())
    for path in {Path(each[5]) for each in mappings if len(each) == 6 and "x" in each[1]}:
        if path.name.startswith("lib") and path.is_file():
            name = ElfFile(path).soname
            if name and not _HOST_LIBRARIES.match(name):
                yield Path("lib", name), path


def _copy(original: Path, target: Path, *, is_executable: bool) -> None:
    if is_executable or re.search(r"\.so(\.|$)", target.name):
        elf = ElfFile(original)
        if is_executable:
            elf.search_beside_executable()
        else:
            elf.remove_search_path()
        content = bytes(elf.content)
    else:
        content = original.read_bytes()
    target.parent.mkdir(parents=True, exist_ok=True)
    target.write_bytes(content)
    target.chmod(0o755 if is_executable else 0o644)
    # Bytecode is valid only for a source file with the same modification time.
    status = original.stat()
    os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns))


def main(parts: Path, name_prefix: str, new_folder: Path) -> str:
    executable = Path(sys.executable).resolve()
    if executable.parents[1].parent == parts.resolve():
        return executable.parents[1].name
    files = dict(_standard_library())
    files |= _shared_libraries([each for each in files.values() if each.suffix == ".so"])
    files[Path("bin/python3")] = executable
    # Bytecode comes and goes, and does not count.
    statuses = {path: original.stat() for path, original in sorted(files.items()) if path.suffix != ".pyc"}
    identity = [(str(path), status.st_size, status.st_mtime_ns) for path, status in statuses.items()]
    name = name_prefix + hashlib.sha256(ascii(identity).encode()).hexdigest()[:12]
    copies = {parts / name / path: status.st_size for path, status in statuses.items()}
    if not all(path.is_file() and path.stat().st_size == size for path, size in copies.items()):
        for path, original in files.items():
            _copy(original, new_folder / path, is_executable=original == executable)
    return name


if __name__ == "__main__":
    print(main(Path(sys.argv[1]), sys.argv[2], Path(sys.argv[3])))

"""Imports Orchestra's own modules with fewer steps than Python's general machinery takes.

For each module Python asks several finders, checks the folder for changes, tries several suffixes, and works
out the path of the cached bytecode twice. The control plane process imports about 800 of Orchestra's modules,
and this shortcut saves a tenth of the time that those imports take.

It only handles the usual case: a plain `.py` file whose cached bytecode is up to date. Everything else, such
as an edited file, is left to Python, which also writes the cache.
"""

import _imp
import marshal
import os
import struct
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import MAGIC_NUMBER
from types import CodeType, ModuleType

_PACKAGES = ("orchestra.", "orchestra_agent.")
# A .pyc file begins with the magic number, flags, and the source's modification time and size.
# Source: PEP 552.
_HEADER = struct.Struct("<4sIII")
# The flags of a .pyc file that is validated by the source's modification time, and not by a hash.
_TIMESTAMP_BASED = 0
_UINT32 = 0xFFFFFFFF
# Without O_BINARY, Windows would translate line endings.
_READ_FLAGS = os.O_RDONLY | getattr(os, "O_BINARY", 0)


class _CachedLoader(SourceFileLoader):
    """Loads a module from its .pyc file if that is up to date, and otherwise as usual."""

    # The path of the .pyc file.
    cached: str
    # The header that the .pyc file has if it matches the source file.
    header: bytes

    def get_code(self, fullname: str) -> CodeType | None:
        try:
            data = _read(self.cached)
        except OSError:
            return super().get_code(fullname)
        if data.startswith(self.header):
            code: CodeType = marshal.loads(memoryview(data)[_HEADER.size :])
            # Bytecode that was compiled elsewhere and then copied here has the source paths of that place.
            # Python's loader corrects the paths for tracebacks with the same call.
            _imp._fix_co_filename(code, self.path)  # type: ignore[attr-defined]
            return code
        return super().get_code(fullname)

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        # No program reads a module's docstring. Together they would take 0.25 MB of an agent's memory.
        module.__doc__ = None
        # Nor is the path of the .pyc file read again. A module's spec would compute it if it were.
        self.cached = ""
        vars(module).pop("__cached__", None)
        if module.__spec__ is not None:
            module.__spec__.cached = None


def _read(path: str) -> bytes:
    """Returns a file's content. This takes a third less time than reading it with the built-in `open`."""
    descriptor = os.open(path, _READ_FLAGS)
    try:
        return os.read(descriptor, os.fstat(descriptor).st_size)
    finally:
        os.close(descriptor)


class _OwnModuleFinder:
    def find_spec(self, name: str, path: Sequence[str] | None, target: object = None) -> ModuleSpec | None:
        if not path or not name.startswith(_PACKAGES):
            return None
        stem = name.rpartition(".")[2]
        spec = _spec_of(name, path[0], stem)
        if spec is None:
            package_folder = f"{path[0]}{os.sep}{stem}"
            spec = _spec_of(name, package_folder, "__init__")
            if spec is not None:
                spec.submodule_search_locations = [package_folder]
        return spec


def _spec_of(name: str, folder: str, stem: str) -> ModuleSpec | None:
    """Returns the spec of the module in the file `stem`.py, or None if the folder has no such file."""
    source = f"{folder}{os.sep}{stem}.py"
    try:
        status = os.stat(source)
    except OSError:
        return None
    loader = _CachedLoader(name, source)
    loader.cached = f"{folder}{os.sep}__pycache__{os.sep}{stem}.{sys.implementation.cache_tag}.pyc"
    loader.header = _HEADER.pack(
        MAGIC_NUMBER, _TIMESTAMP_BASED, int(status.st_mtime) & _UINT32, status.st_size & _UINT32
    )
    spec = ModuleSpec(name, loader, origin=source)
    spec.has_location = True
    spec.cached = loader.cached
    return spec


def use_fast_imports() -> None:
    """Installs the shortcut. It affects the whole process, so only a program's entry point may call this."""
    # With -O or PYTHONPYCACHEPREFIX, the .pyc files have other paths.
    if not sys.flags.optimize and sys.pycache_prefix is None:
        sys.meta_path.insert(0, _OwnModuleFinder())

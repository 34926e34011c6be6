"""What decides which files run on a host: its processor, its C library and its Python."""

import sys
from dataclasses import dataclass
from typing import Final

from packaging.tags import Tag, compatible_tags, cpython_tags

from orchestra.aio.python_programs import linux_markers

# The names that wheels for these minor versions of glibc 2 had before PEP 600.
_LEGACY: Final = {17: "manylinux2014", 12: "manylinux2010", 5: "manylinux1"}


def dotted(version: tuple[int, ...]) -> str:
    return ".".join(map(str, version))


@dataclass(frozen=True)
class Platform:
    """A kind of host. Hosts of the same platform get the same files.

    Both versions consist of a major and a minor number.
    """

    arch: str
    libc: str
    libc_version: tuple[int, ...]
    python: tuple[int, ...]

    def __str__(self) -> str:
        return f"Python {dotted(self.python)} on {self.arch} with {self.libc} {dotted(self.libc_version)}"

    @property
    def runs_own_bytecode(self) -> bool:
        """Whether the platform can run the bytecode that this process compiles."""
        return self.python == sys.version_info[:2] and not sys.flags.optimize

    def systems(self) -> list[str]:
        """Returns the platform tags of the wheels that run on this platform, the best first."""
        major, newest = self.libc_version
        family = "musllinux" if self.libc == "musl" else "manylinux"
        names = []
        for minor in range(newest, -1, -1):
            names.append(f"{family}_{major}_{minor}")
            if family == "manylinux" and minor in _LEGACY:
                names.append(_LEGACY[minor])
        return [f"{name}_{self.arch}" for name in (*names, "linux")]

    def tags(self) -> frozenset[Tag]:
        name, systems = f"cp{self.python[0]}{self.python[1]}", self.systems()
        return frozenset(
            (*cpython_tags(self.python, [name], systems), *compatible_tags(self.python, name, systems))
        )

    def markers(self) -> dict[str, str]:
        """Returns the values of the environment markers (PEP 508) on this platform."""
        return linux_markers(self.arch, dotted(self.python))

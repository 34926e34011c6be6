"""What decides which files run on a host: its processor, its C library and its Python."""

import sys

from packaging.tags import Tag, compatible_tags, cpython_tags

from orchestra.aio.python_programs import linux_markers, wheel_platform_tags
from orchestra.base.records import dataclass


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
        return wheel_platform_tags(self.arch, self.libc, self.libc_version)

    def tags(self) -> frozenset[Tag]:
        name = f"cp{self.python[0]}{self.python[1]}"
        systems = self.systems()
        return frozenset(
            (*cpython_tags(self.python, [name], systems), *compatible_tags(self.python, name, systems))
        )

    def markers(self) -> dict[str, str]:
        """Returns the values of the environment markers (PEP 508) on this platform."""
        return linux_markers(self.arch, dotted(self.python))

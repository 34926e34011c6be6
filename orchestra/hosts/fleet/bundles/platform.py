"""Describes a host's platform: its architecture, its C library and its Python version.

It need not be the platform of the computer that runs `orchestra fleet`.
"""

import sys
from dataclasses import dataclass

from packaging.tags import Tag, compatible_tags, cpython_tags

from orchestra.aio.python_programs import linux_markers, wheel_platform_tags


def format_version(version: tuple[int, ...]) -> str:
    """Formats a version: (3, 13) becomes "3.13"."""
    return ".".join(map(str, version))


@dataclass(frozen=True)
class HostPlatform:
    """The properties of a host that determine which wheels it can run."""

    # Linux's name of the architecture, such as "aarch64".
    arch: str
    # "glibc" or "musl".
    libc: str
    # The versions of the C library and of Python, each as (major, minor).
    libc_version: tuple[int, ...]
    python: tuple[int, ...]

    def __str__(self) -> str:
        libc = f"{self.libc} {format_version(self.libc_version)}"
        return f"Python {format_version(self.python)} on {self.arch} with {libc}"

    @property
    def runs_local_bytecode(self) -> bool:
        """Whether the platform's Python can use .pyc files that this process compiles."""
        # Under `python -O`, this process would compile the code without its assertions.
        return self.python == sys.version_info[:2] and not sys.flags.optimize

    def platform_tags(self) -> list[str]:
        """Returns the platform tags of the wheels that run on this platform, the best first."""
        return wheel_platform_tags(self.arch, self.libc, self.libc_version)

    def pip_options(self) -> list[str]:
        """Returns the options with which pip chooses wheels for this platform."""
        options = ["--only-binary=:all:", "--implementation=cp"]
        options.append(f"--python-version={format_version(self.python)}")
        return options + [f"--platform={each}" for each in self.platform_tags()]

    def tags(self) -> frozenset[Tag]:
        """Returns the full compatibility tags (PEP 425) of the wheels that run on this platform."""
        interpreter = f"cp{self.python[0]}{self.python[1]}"
        platform_tags = self.platform_tags()
        return frozenset(
            (
                *cpython_tags(self.python, abis=[interpreter], platforms=platform_tags),
                *compatible_tags(self.python, interpreter, platform_tags),
            )
        )

    def markers(self) -> dict[str, str]:
        """Returns the values of the environment markers (PEP 508) on this platform."""
        return linux_markers(self.arch, format_version(self.python))

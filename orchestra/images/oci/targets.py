"""Describes the platform, the Python and the C library that a node has, or that an image needs.

Unlike in Kubernetes, an image of `orchestra push` may contain only an application and no base image. Its
container then uses the Python and the C library that are installed on the node.
Builds use `NodeTarget` to decide which images to make, and nodes use it to choose an image from an OCI image
index.
"""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from orchestra.images.oci import labels
from orchestra.images.oci.platforms import Platform

NO_PYTHON: Final = "none"
# The platform of a 32-bit userland on a 64-bit Arm kernel, as in the 32-bit Raspberry Pi OS.
ARM_ON_64_BITS: Final = Platform("linux", "arm", "v8")
# The node labels for NodeTarget's `python` and `libc`, in that order, each with the pattern of a valid value.
_LABEL_PATTERNS: Final = {labels.PYTHON: r"3\.\d{1,2}|none", labels.LIBC: r"(glibc|musl)(-\d\.\d{1,3})?"}


def version_numbers(version: str) -> tuple[int, ...]:
    """Returns the numbers in a text such as "glibc-2.36", by which versions are compared."""
    return tuple(map(int, re.findall(r"\d+", version)))


class NodeTarget(NamedTuple):
    """What a node has, or what an image needs of a node. An empty field is unknown, or does not matter."""

    # The platform of the installed programs, which may be 32-bit on a 64-bit kernel.
    platform: Platform
    # The version of `python3`, such as "3.11", or NO_PYTHON.
    python: str = ""
    # The C library, such as "glibc-2.36" or "musl-1.2". For an image, this is the minimum version.
    libc: str = ""

    @classmethod
    def from_labels(cls, platform: Platform, node_labels: Mapping[str, str]) -> "NodeTarget":
        """Reads a node's labels, or the annotations of an index entry. A malformed value counts as absent."""
        values = (
            node_labels[key] if re.fullmatch(form, node_labels.get(key, "")) else ""
            for key, form in _LABEL_PATTERNS.items()
        )
        return cls(platform, *values)

    def __str__(self) -> str:
        python = ""
        if self.python == NO_PYTHON:
            python = "no Python"
        elif self.python:
            python = f"Python {self.python}"
        parts = " and ".join(filter(None, (python, self.libc.replace("-", " "))))
        return f"{self.platform} with {parts}" if parts else str(self.platform)

    def to_labels(self) -> dict[str, str]:
        """Returns the labels or annotations that `from_labels` reads."""
        return {
            key: value for key, value in zip(_LABEL_PATTERNS, (self.python, self.libc), strict=True) if value
        }

    @property
    def libc_name(self) -> str:
        """The C library without its version."""
        return self.libc.partition("-")[0]

    @property
    def kernel(self) -> Platform:
        """The platform of the node's kernel, which can be 64-bit although the installed programs are not.

        An image with a base image has its own libraries, so it can run if it was built for this platform.
        """
        return Platform("linux", "arm64") if self.platform == ARM_ON_64_BITS else self.platform

    def satisfies(self, needed: "NodeTarget") -> bool:
        """Whether this node has the Python and the C library that an image needs, if it needs any."""
        if not needed.python and not needed.libc:
            return True
        has_libc = self.libc_name == needed.libc_name and version_numbers(self.libc) >= version_numbers(
            needed.libc
        )
        return (
            self.platform.architecture == needed.platform.architecture
            and (not self.python or needed.python in ("", self.python))
            and (not self.libc or not needed.libc or has_libc)
        )

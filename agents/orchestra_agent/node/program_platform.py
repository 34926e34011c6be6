"""Detects the architecture of the node's installed programs, its Python version and its C library.

A pushed folder uses the node's Python and libraries, so it has to match the node in these three properties.
The agent publishes them as labels of its Node, and uses them to select an image from a multi-platform index.
"""

import os
import re
import struct

from orchestra.base.system.portability import local_libc
from orchestra.images.oci.labels import DEFAULT_PATH
from orchestra.images.oci.platforms import Platform, platform_of
from orchestra.images.oci.targets import ARM_ON_64_BITS, NO_PYTHON, NodeTarget

_VERSION_TIMEOUT_S = 10


def platform_of_programs(machine: str, bits: int) -> Platform:
    """Returns the platform of the installed programs.

    `machine` is from uname(2), and `bits` is the size of the programs' pointers, 32 or 64. The result may
    differ from the kernel's platform: the 32-bit Raspberry Pi OS runs on a 64-bit kernel, and has no C
    library for 64-bit programs.
    """
    kernel_platform = platform_of(machine)
    if arm := re.match(r"armv(\d)", machine):
        return Platform("linux", "arm", f"v{arm[1]}")
    if re.fullmatch(r"i\d86", machine) or (bits, kernel_platform.architecture) == (32, "amd64"):
        return Platform("linux", "386")
    return ARM_ON_64_BITS if (bits, kernel_platform.architecture) == (32, "arm64") else kernel_platform


def own_platform() -> Platform:
    """The interpreter's platform, which is that of the installed system."""
    return platform_of_programs(os.uname().machine, 8 * struct.calcsize("P"))


def python_version(path: str = DEFAULT_PATH) -> str:
    """Returns the version, such as "3.11", of the first python3 in `path`, which need not be the running one.

    The default `path` is the PATH of a container whose image sets none. The result is "none" (NO_PYTHON) if
    there is no python3, and "" if its version cannot be determined.
    """
    programs = (f"{folder}/python3" for folder in path.split(":"))
    if not (program := next((each for each in programs if os.access(each, os.X_OK)), "")):
        return NO_PYTHON
    if found := re.search(r"/python(3\.\d+)$", os.path.realpath(program)):
        return found[1]
    import subprocess

    try:
        output = subprocess.run(
            [program, "-V"], capture_output=True, timeout=_VERSION_TIMEOUT_S, check=False
        ).stdout
    except (OSError, subprocess.TimeoutExpired):
        return ""
    found = re.match(r"Python (3\.\d+)", output.decode(errors="replace"))
    return found[1] if found else ""


def own_target() -> NodeTarget:
    """Returns this node's current platform, Python version and C library, such as "glibc-2.36"."""
    return NodeTarget(own_platform(), python_version(), local_libc())

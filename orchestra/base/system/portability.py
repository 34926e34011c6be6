"""Hides the differences between Linux, macOS and Windows from the code that runs on a user's own computer.

Orchestra's servers need Linux. The command line and the client run on all three systems, and use this module
instead of checking `sys.platform` themselves. Every command imports it, so it imports almost nothing, to keep
the start fast.
"""

import errno
import importlib
import os
import stat
import sys
from io import BufferedReader
from typing import Any, Final

from orchestra.base.errors import OrchestraError

IS_LINUX: Final = sys.platform == "linux"
IS_WINDOWS: Final = sys.platform == "win32"
SYSTEM_NAME: Final = {"linux": "Linux", "darwin": "macOS", "win32": "Windows"}.get(sys.platform, sys.platform)
# Without this flag of os.open, Windows translates line endings.
O_BINARY: Final[int] = getattr(os, "O_BINARY", 0)
STANDARD_INPUT_PATH: Final = "/dev/stdin"

# Messages for Windows' socket error codes, which `os.strerror` does not know. Some errors have both a Win32
# code and a Winsock code (10000 and above). Source: winerror.h.
_SOCKET_ERRORS: Final = {
    **dict.fromkeys((1225, 10061), "Connection refused"),
    **dict.fromkeys((1231, 10051), "Network is unreachable"),
    **dict.fromkeys((1232, 10065), "No route to host"),
    **dict.fromkeys((64, 10054), "Connection reset by peer"),
    **dict.fromkeys((121, 10060), "Connection timed out"),
    10013: "Permission denied",
    10048: "Address already in use",
    10049: "Cannot assign requested address",
}


def linux_only_error(what: str, instead: str) -> OrchestraError:
    """Returns the error for a feature (`what`) that needs Linux. `instead` is advice for the user."""
    return OrchestraError(f"{what} needs Linux, and this computer runs {SYSTEM_NAME}: {instead}")


def has_screen() -> bool:
    """Whether a command can open a browser for its user."""
    return not IS_LINUX or any(map(os.environ.get, ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")))


def cpu_architecture() -> str:
    """Returns this computer's CPU architecture as Linux's `uname -m` names it, such as x86_64.

    For a 32-bit Linux under a 64-bit kernel, it is the architecture of the programs.
    """
    import platform

    name = platform.machine().lower()
    if IS_LINUX and sys.maxsize < 2**32:
        return {"x86_64": "i686", "aarch64": "armv7l", "armv8l": "armv7l"}.get(name, name)
    return {"amd64": "x86_64", "arm64": "aarch64", "x86": "i686"}.get(name, name)


def local_libc() -> str:
    """Returns this computer's C library, such as "glibc-2.36" or "musl-1.2"; "" if it has neither."""
    if not IS_LINUX:
        return ""
    try:
        return ".".join((os.confstr("CS_GNU_LIBC_VERSION") or "").replace(" ", "-").split(".")[:2])
    except (OSError, ValueError):
        # musl does not report its version. Assume 1.2, the version on systems recent enough to run Orchestra.
        has_musl = os.path.isdir("/lib") and any("ld-musl-" in name for name in os.listdir("/lib"))
        return "musl-1.2" if has_musl else ""


def cache_folder() -> str:
    """Returns the current user's cache folder for Orchestra's downloads and builds."""
    caches = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    return os.path.abspath(os.path.join(caches, "orchestra"))


def socket_error_message(error: OSError) -> str:
    """Returns a socket error's standard message, such as "Connection refused", without number or address."""
    number = getattr(error, "winerror", None) or error.errno or 0
    if IS_WINDOWS:
        return _SOCKET_ERRORS.get(number) or error.strerror or str(error)
    return os.strerror(number) if number > 0 else error.strerror or str(error)


def _fcntl() -> Any:
    """Returns the module `fcntl`, or None on Windows."""
    try:
        import fcntl
    except ImportError:
        return None
    return fcntl


def sync_data(descriptor: int) -> None:
    """Returns once what was written to a file is durable. Raises: OSError."""
    if hasattr(os, "fdatasync"):
        os.fdatasync(descriptor)
        return
    # On macOS, fsync leaves the data in the drive's cache. F_FULLFSYNC flushes that cache too, but some file
    # systems do not support it.
    fcntl = _fcntl()
    if hasattr(fcntl, "F_FULLFSYNC"):
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):
                raise
    os.fsync(descriptor)


def sync_directory(path: os.PathLike[str]) -> None:
    """Returns once a directory's entries are durable. Does nothing on Windows. Raises: OSError."""
    if not hasattr(os, "O_DIRECTORY"):
        return
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def try_lock(descriptor: int, *, shared: bool = False) -> bool:
    """Locks a file until it is closed. Returns False if another process holds the lock. Raises: OSError.

    On Windows every lock is exclusive, even with `shared`.
    """
    fcntl = _fcntl()
    # On Windows, a lock that is already held cannot be told reliably from other failures, so every OSError
    # counts as a held lock.
    already_locked_error = BlockingIOError if fcntl else OSError
    try:
        if fcntl:
            fcntl.flock(descriptor, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
        else:
            msvcrt: Any = importlib.import_module("msvcrt")
            msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)
    except already_locked_error:
        return False
    return True


def open_to_read(path: str | os.PathLike[str]) -> BufferedReader:
    """Opens a file for reading bytes. STANDARD_INPUT_PATH works on every system. Raises: OSError."""
    if os.fspath(path).replace(os.sep, "/") == STANDARD_INPUT_PATH:
        return open(0, "rb", closefd=False)
    return open(path, "rb")


def is_executable(path: str | os.PathLike[str], mode: int) -> bool:
    """Whether a local file with this mode should be executable when it is copied to Linux. Raises: OSError.

    Windows has no execute permission bit, so there a file is executable if it begins like a script or a Linux
    program.
    """
    if not IS_WINDOWS:
        return bool(mode & stat.S_IXUSR)
    with open(path, "rb") as file:
        return file.read(4).startswith((b"#!", b"\x7fELF"))


def link_target(path: str | os.PathLike[str]) -> str:
    """Returns the target of a symbolic link, with Linux's slashes. Raises: OSError."""
    return os.readlink(path).replace(os.sep, "/")


def file_name_for(name: str) -> str:
    """Returns a valid file name for this system. On Windows it escapes reserved characters and names."""
    if not IS_WINDOWS:
        return name
    import re

    name = re.sub(r'[\x00-\x1f"*:<>?\\|]|[. ]\Z', lambda found: f"%{ord(found[0]):02X}", name)
    is_device_name = re.match(r"(?i)(con|conin\$|conout\$|prn|aux|nul|(com|lpt)[\d¹²³]) *(\.|\Z)", name)
    return f"_{name}" if is_device_name else name


def split_command(line: str) -> list[str]:
    """Splits a command line, such as the value of EDITOR. Raises: ValueError for an unclosed quote."""
    import shlex
    import shutil

    if not IS_WINDOWS:
        return shlex.split(line)
    # On Windows a backslash is part of a path, and only `shutil.which` resolves a name like `code` to
    # code.cmd.
    program, *words = [line] if os.path.isfile(line) else shlex.split(line.replace("\\", "\\\\"))
    return [shutil.which(program) or program, *words]


def is_terminal(descriptor: int) -> bool:
    """Whether a file descriptor is a terminal."""
    if descriptor < 0 or not os.isatty(descriptor):
        return False
    if IS_WINDOWS:
        from orchestra.base.system import windows_console

        # `os.isatty` is also true for NUL, Windows' /dev/null. Only a real console has a console mode.
        return windows_console.mode_of(descriptor) is not None
    return True

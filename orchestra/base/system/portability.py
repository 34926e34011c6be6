"""What differs between Linux, macOS and Windows, for the code that runs on a user's own computer.

Masters and agents need Linux. The command line and the client run on all three, and ask this module instead
of testing the system themselves. Short commands import it, so it imports almost nothing.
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
NAME: Final = {"linux": "Linux", "darwin": "macOS", "win32": "Windows"}.get(sys.platform, sys.platform)
# Without this flag of os.open, Windows changes the line ends of what is written.
BINARY: Final[int] = getattr(os, "O_BINARY", 0)
STANDARD_INPUT: Final = "/dev/stdin"

# Windows' numbers for what sockets report, which its C library has no words for. Source: winerror.h.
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


def needs_linux(what: str, instead: str) -> OrchestraError:
    """Returns the error for something that cannot run here. `instead` says what the user can do."""
    return OrchestraError(f"{what} needs Linux, and this computer runs {NAME}: {instead}")


def processor() -> str:
    """Returns the name that Linux has for this computer's processor, such as x86_64."""
    import platform

    name = platform.machine().lower()
    return {"amd64": "x86_64", "arm64": "aarch64", "x86": "i686"}.get(name, name)


def own_libc() -> str:
    """Returns this computer's C library, such as "glibc-2.36" or "musl-1.2"; "" if it has neither."""
    if not IS_LINUX:
        return ""
    try:
        return ".".join((os.confstr("CS_GNU_LIBC_VERSION") or "").replace(" ", "-").split(".")[:2])
    except (OSError, ValueError):
        # musl does not tell its version. Every system with Python 3.11 has 1.2, the newest that wheels name.
        return "musl-1.2" * (os.path.isdir("/lib") and any("ld-musl-" in each for each in os.listdir("/lib")))


def cache_folder() -> str:
    """Returns the folder for what Orchestra has downloaded or built for this user."""
    caches = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    return os.path.abspath(os.path.join(caches, "orchestra"))


def socket_failure(error: OSError) -> str:
    """Returns the usual words for an error of a socket, without what asyncio adds to them."""
    number = getattr(error, "winerror", None) or error.errno or 0
    if IS_WINDOWS:
        return _SOCKET_ERRORS.get(number) or error.strerror or str(error)
    return os.strerror(number) if number > 0 else error.strerror or str(error)


def _fcntl() -> Any:
    """Returns that module, or None on Windows."""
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
    # The fsync of macOS leaves the data in the drive's cache. Some file systems have nothing better.
    if hasattr(fcntl := _fcntl(), "F_FULLFSYNC"):
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):
                raise
    os.fsync(descriptor)


def sync_directory(path: os.PathLike[str]) -> None:
    """Returns once the names in a directory are durable. Windows has no such call. Raises: OSError."""
    if not hasattr(os, "O_DIRECTORY"):
        return
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def try_lock(descriptor: int, *, shared: bool = False) -> bool:
    """Locks a file until it is closed. Returns False if another process has it. Raises: OSError.

    On Windows no lock is shared.
    """
    fcntl = _fcntl()
    # Windows has one error for every cause, and Wine leaves its number out.
    refusal = BlockingIOError if fcntl else OSError
    try:
        if fcntl:
            fcntl.flock(descriptor, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
        else:
            msvcrt: Any = importlib.import_module("msvcrt")
            msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)
    except refusal:
        return False
    return True


def open_to_read(path: str | os.PathLike[str]) -> BufferedReader:
    """Opens a file for reading bytes. STANDARD_INPUT works on every system. Raises: OSError."""
    if os.fspath(path).replace(os.sep, "/") == STANDARD_INPUT:
        return open(0, "rb", closefd=False)
    return open(path, "rb")


def is_executable(path: str | os.PathLike[str], mode: int) -> bool:
    """Whether a file with this mode is to be executable on Linux. Raises: OSError.

    Windows has no such bit, so there a file is executable if it begins like a script or a Linux program.
    """
    if not IS_WINDOWS:
        return bool(mode & stat.S_IXUSR)
    with open(path, "rb") as file:
        return file.read(4).startswith((b"#!", b"\x7fELF"))


def link_target(path: str | os.PathLike[str]) -> str:
    """Returns the target of a symbolic link, with Linux's slashes. Raises: OSError."""
    return os.readlink(path).replace(os.sep, "/")


def file_name_for(name: str) -> str:
    """Returns a name that a file can have here. It is the same, unless Windows has a meaning for it."""
    if not IS_WINDOWS:
        return name
    import re

    name = re.sub(r'[\x00-\x1f"*:<>?\\|]|[. ]\Z', lambda found: f"%{ord(found[0]):02X}", name)
    return (
        "_" * bool(re.match(r"(?i)(con|conin\$|conout\$|prn|aux|nul|(com|lpt)[\d¹²³]) *(\.|\Z)", name)) + name
    )


def command_words(line: str) -> list[str]:
    """Splits a command that a variable such as EDITOR holds. Raises: ValueError for an open quote."""
    import shlex
    import shutil

    if not IS_WINDOWS:
        return shlex.split(line)
    # A backslash is part of a path there, and only a search of PATH finds `code` in code.cmd.
    program, *words = [line] if os.path.isfile(line) else shlex.split(line.replace("\\", "\\\\"))
    return [shutil.which(program) or program, *words]


def is_terminal(descriptor: int) -> bool:
    """Whether a descriptor is a terminal. To Windows' isatty, NUL is one too."""
    if descriptor < 0 or not os.isatty(descriptor):
        return False
    if IS_WINDOWS:
        from orchestra.base.system import windows_console

        return windows_console.mode_of(descriptor) is not None
    return True

"""Makes this Python look like that of macOS or Windows to Orchestra, if PLAYED_SYSTEM is darwin or win32.

Orchestra's modules see that system's name, and lack what it lacks. Other modules keep Linux, or they could not
run here. What Windows lacks was read from its Python 3.12.
"""

import asyncio
import builtins
import contextlib
import ctypes
import errno
import fcntl
import os
import re
import select
import signal
import socket
import stat
import subprocess
import sys
import time
import types

SYSTEM = os.environ["PLAYED_SYSTEM"]
IS_WINDOWS = SYSTEM == "win32"

ONLY_LINUX = {
    os: r"fdatasync|posix_fa\w+|POSIX_FADV\w+|memfd_create|MFD_\w+|O_(PATH|TMPFILE|DIRECT|NOATIME)|\w+xattr|"
    r"sched_[gs]et\w+|pidfd_open|pipe2|eventfd\w*|splice|copy_file_range|getrandom|[gs]etres[ug]id|waitid",
    socket: r"AF_(NETLINK|PACKET)|SO_(PEERCRED|PASSCRED|MARK|BINDTODEVICE)|SOCK_(CLOEXEC|NONBLOCK)|MSG_MORE|"
    r"TCP_(KEEPIDLE|USER_TIMEOUT|INFO|QUICKACK|CORK)",
    signal: r"pidfd_send_signal|SIGPWR|SIGRT\w+|sigtimedwait|sigwaitinfo",
    select: r"epoll|EPOLL\w+",
    time: r"CLOCK_BOOTTIME",
}
ONLY_POSIX = {
    os: r"fork\w*|killpg|[gs]et(e?[ug]id|pg\w+|sid|groups|loadavg)|[fl]?chown|fchmod|uname|f?statvfs|sysconf|"
    r"p(read|write)v?|(read|write)v|sendfile|sync|mkfifo|mknod|openpty|lockf|[gs]et_blocking|wait[34]?|WNOHANG|"
    r"O_(CLOEXEC|DIRECTORY|NOFOLLOW|NONBLOCK|NOCTTY|D?SYNC)|SEEK_(DATA|HOLE)|register_at_fork",
    socket: r"AF_UNIX|MSG_(DONTWAIT|NOSIGNAL)|SO_REUSEPORT|SCM_\w+|(send|recv)_fds",
    signal: r"SIG(HUP|KILL|PIPE|WINCH|CHLD|CONT|STOP|TSTP|QUIT|ALRM|USR\d)|alarm|pause|pthread_\w+|setitimer",
    select: r"poll|POLL\w+",
    time: r"CLOCK_\w+|clock_\w+|tzset",
}
ABSENT_MODULES = {"uvloop", *(("fcntl", "termios", "tty", "pty", "pwd", "grp", "resource") * IS_WINDOWS)}
ABSENT_PATHS = (
    "/proc/",
    "/sys/",
    "/dev/shm/",
    *(("/dev/std", "/dev/fd/", "/dev/tty", "/bin/") * IS_WINDOWS),
)
# A flag that changes nothing for a file.
O_BINARY = os.O_NOCTTY


def caller() -> str:
    """The module that has called the function which asks."""
    return sys._getframe(2).f_globals.get("__name__", "")


def hide(module, pattern):
    def hidden(name):
        def find(_):
            if caller().startswith("orchestra"):
                raise AttributeError(name)
            return vars(module)[name]

        return property(find)

    # A module's own functions do not go through its class.
    names = {name: hidden(name) for name in dir(module) if re.fullmatch(pattern, name)}
    module.__class__ = type("module", (types.ModuleType,), names)


def platform(_):
    # pip evaluates markers for the played system too.
    return SYSTEM if caller().startswith(("orchestra", "pip._vendor.packaging.markers")) else "linux"


def importing(name, *more, real=builtins.__import__, **named):
    if name in ABSENT_MODULES and caller().startswith("orchestra"):
        raise ModuleNotFoundError(f"No module named {name!r} on {SYSTEM}", name=name)
    return real(name, *more, **named)


def is_open(path) -> bool:
    for descriptor in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError):
            if os.path.samestat(os.fstat(int(descriptor)), os.lstat(path)):
                return True
    return False


def audit(event, arguments):
    if event not in ("open", "subprocess.Popen", "os.remove", "os.rename") or isinstance(arguments[0], int):
        return
    path = os.fsdecode(arguments[0])
    if path.startswith(ABSENT_PATHS) and not (event == "subprocess.Popen" and path == sys.executable):
        raise FileNotFoundError(errno.ENOENT, f"{SYSTEM} has no such file", path)
    if not IS_WINDOWS:
        return
    if event == "subprocess.Popen":
        if re.search(r"ControlMaster=(yes|auto)|-S /", " ".join(map(str, arguments[1][:-1]))):
            raise OSError(errno.ENOTSOCK, "the ssh of Windows shares no connection")
    elif event != "open":
        if any(map(is_open, arguments[: 2 if event == "os.rename" else 1])):
            raise PermissionError(errno.EACCES, "Windows keeps an open file where it is", path)
    elif arguments[1] is None and caller().startswith("orchestra") and path != os.devnull:
        if os.path.isdir(path):
            raise PermissionError(errno.EACCES, "Windows opens no directory", path)
        assert arguments[2] & O_BINARY, f"Windows would change the line ends of {path}"


def without(real):
    """A method of the event loop that the loop of Windows does not have."""

    def method(*arguments):
        if caller().startswith("orchestra"):
            raise NotImplementedError
        return real(*arguments)

    return method


def rename(old, new, real=os.rename, **named):
    if os.path.lexists(new):
        raise FileExistsError(errno.EEXIST, "the rename of Windows replaces nothing", new)
    real(old, new, **named)


def locking(descriptor, mode, size):
    try:
        fcntl.flock(descriptor, mode)
    except BlockingIOError:
        raise PermissionError(errno.EACCES, "Permission denied") from None


def start_process(self, *arguments, creationflags=0, real=subprocess.Popen.__init__, **named):
    """Only Windows knows these flags, which set a process apart from its parent's console."""
    real(self, *arguments, **named | ({"start_new_session": True} if creationflags else {}))


def play_windows():
    subprocess.Popen.__init__ = start_process
    os.O_BINARY, os.rename = O_BINARY, rename
    loop = asyncio.SelectorEventLoop
    for name in ("add_signal_handler", "remove_signal_handler", "add_reader", "add_writer"):
        setattr(loop, name, without(getattr(loop, name)))
    sys.modules["msvcrt"] = types.SimpleNamespace(
        locking=locking, LK_NBLCK=fcntl.LOCK_EX | fcntl.LOCK_NB, get_osfhandle=int
    )
    # There is no console, and NUL counts as a terminal.
    ctypes.windll = types.SimpleNamespace(kernel32=types.SimpleNamespace(GetConsoleMode=lambda *_: 0))
    os.isatty = lambda descriptor: stat.S_ISCHR(os.fstat(descriptor).st_mode)
    for stream in (sys.stdout, sys.stderr):
        stream.reconfigure(encoding="cp1252", newline="\r\n")


if IS_WINDOWS:
    play_windows()
for each, names in ONLY_LINUX.items():
    hide(each, f"{names}|{ONLY_POSIX[each]}" if IS_WINDOWS else names)
sys.__class__ = type("module", (types.ModuleType,), {"platform": property(platform)})
builtins.__import__ = importing
sys.addaudithook(audit)

"""Finds the HAProxy for this machine's routes: the distribution's, or one that Orchestra has brought."""

import os
import re
import shutil
import subprocess
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.base.system.portability import cache_folder

OLDEST: Final = (2, 4)
# In the folder of a brought HAProxy's link: the link, and the program below it.
LINK: Final = "haproxy"
PROGRAM: Final = "bin/haproxy"
FLEET_FOLDER: Final = "/opt/orchestra"
# Distributions put HAProxy into an sbin, which is not in an ordinary user's PATH.
SYSTEM_FOLDERS: Final = ("/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin")
INSTALL_COMMANDS: Final = {
    "apt-get": "apt-get install haproxy",
    "dnf": "dnf install haproxy",
    "apk": "apk add haproxy",
    "pacman": "pacman -S haproxy",
    "zypper": "zypper install haproxy",
}
_ASKING_S: Final = 20


@dataclass(frozen=True)
class HAProxy:
    """An HAProxy that can serve routes."""

    # HAProxy's arguments follow these words. They stay the same when a newer HAProxy is installed in the same
    # way, and the proxy's next reload runs that one.
    command: tuple[str, ...]
    # The major and the minor number.
    version: tuple[int, int]
    # A folder that a pod has to see at the same path to run the command, or "" if it needs only the system's.
    folder: str = ""


class NoHAProxy(OrchestraError):
    """This machine has no HAProxy that can serve routes. The message says why, and what to type."""

    def __init__(self, why: str, remedy: str) -> None:
        super().__init__(f"{why}: {remedy}")
        self.why = why
        self.remedy = remedy


def version_in(report: str) -> tuple[int, int] | None:
    """Returns the version in the output of `haproxy -vv`."""
    found = re.search(r"^HA-?Proxy version (\d{1,4})\.(\d{1,4})", report, re.MULTILINE)
    return (int(found[1]), int(found[2])) if found else None


def why_unfit(report: str) -> str:
    """Says what an HAProxy lacks, as in "is built without PCRE", from its `haproxy -vv`; "" if it is fit."""
    version = version_in(report)
    if version is None:
        return "does not run"
    if version < OLDEST:
        return f"has version {version[0]}.{version[1]}, and routes need {OLDEST[0]}.{OLDEST[1]} or newer"
    features = {"OpenSSL": r"\+OPENSSL\b", "PCRE": r"\+(STATIC_)?PCRE2?\b"}
    lacking = [name for name, pattern in features.items() if not re.search(pattern, report)]
    return f"is built without {' and '.join(lacking)}" if lacking else ""


def user_folder() -> str:
    """Returns the folder in which `orchestra up` keeps the HAProxy that it has downloaded."""
    return os.path.join(cache_folder(), "proxy")


def find_haproxy() -> HAProxy:
    """Returns the first fit HAProxy: of the PATH, of the system, of `orchestra fleet`, or of `orchestra up`.

    It blocks while it asks each program, so an event loop calls it in a thread. An HAProxy may be installed
    or downloaded at any time. So a caller that has none asks again every second or two, which starts no
    process while there is no program.

    Raises: NoHAProxy.
    """
    why = ""
    for program, folder in _programs():
        report = _report_of(program)
        unfit = why_unfit(report)
        if not unfit and (version := version_in(report)):
            return HAProxy((program,), version, folder)
        why = why or f"{program} {unfit}"
    raise NoHAProxy(why or "HAProxy is not installed", _remedy(is_installed=bool(why)))


def _programs() -> list[tuple[str, str]]:
    """Returns each program that there is, with the folder that a pod needs for it."""
    found: dict[str, tuple[str, str]] = {}
    for folder in filter(os.path.isabs, (*os.get_exec_path(), *SYSTEM_FOLDERS)):
        program = os.path.join(folder, "haproxy")
        real = os.path.realpath(program)
        # A program outside the system's folders may load libraries from beside its own folder.
        prefix = "" if os.path.dirname(real) in SYSTEM_FOLDERS else re.sub(r"(/s?bin)?/[^/]*$", "", real)
        found.setdefault(real, (program if folder in SYSTEM_FOLDERS and not prefix else real, prefix))
    brought = [(os.path.join(folder, LINK, PROGRAM), folder) for folder in (FLEET_FOLDER, user_folder())]
    return [each for each in (*found.values(), *brought) if shutil.which(each[0])]


def _report_of(program: str) -> str:
    try:
        done = subprocess.run(
            [program, "-vv"], stdin=subprocess.DEVNULL, capture_output=True, timeout=_ASKING_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return done.stdout.decode(errors="replace")


def _remedy(is_installed: bool) -> str:
    if os.path.islink(f"{FLEET_FOLDER}/current"):
        return "run `orchestra fleet up` again, which brings one"
    if is_installed:
        return f"install HAProxy {OLDEST[0]}.{OLDEST[1]} or newer, with OpenSSL and PCRE"
    path = os.pathsep.join(SYSTEM_FOLDERS)
    command = next((line for name, line in INSTALL_COMMANDS.items() if shutil.which(name, path=path)), "")
    return f"run `sudo {command}`" if command else "install the distribution's package haproxy"

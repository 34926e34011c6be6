"""Finds the HAProxy program with which a node serves routes.

It is either installed on the system, or bundled by Orchestra: `orchestra install` and `orchestra fleet` copy
one to each node, and `orchestra up` downloads one if the system has none.

The agent runs the program in a pod without an image. That pod sees the node's system folders, such as /usr.
"""

import os
import re
import shutil
import subprocess
from dataclasses import dataclass
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system.host_programs import (
    FLEET_FOLDER,
    HAPROXY_EXECUTABLE_PATH,
    HAPROXY_LINK,
    SYSTEM_FOLDERS,
)
from orchestra.base.system.portability import cache_folder

# The versions with which tests/integration/features/ingress/haproxy has passed, oldest first.
# docs/development/testing.md says how to try another one.
TESTED_VERSIONS: Final = ((2, 4), (2, 6), (3, 0), (3, 2), (3, 4))
VERSION_MIN: Final = TESTED_VERSIONS[0]
INSTALL_COMMANDS: Final = {
    "apt-get": "apt-get install haproxy",
    "dnf": "dnf install haproxy",
    "apk": "apk add haproxy",
    "pacman": "pacman -S haproxy",
    "zypper": "zypper install haproxy",
}
_RUN_TIMEOUT_SECONDS: Final = 20


@dataclass(frozen=True)
class HAProxyProgram:
    """An HAProxy program that is recent enough, and has the features that routes need."""

    # A tuple with one item, the program's path. Callers append HAProxy's arguments.
    command: tuple[str, ...]
    # The major and the minor number.
    version: tuple[int, int]
    # The folder with the program and its libraries, which must be mounted at the same path in HAProxy's pod.
    # It is "" for a program in one of SYSTEM_FOLDERS, which needs no extra mount.
    folder: str = ""

    @property
    def is_tested(self) -> bool:
        return self.version in TESTED_VERSIONS


class NoHAProxy(OrchestraError):
    """This machine has no usable HAProxy. The message has the reason, and a remedy for the user."""

    def __init__(self, why: str, remedy: str) -> None:
        super().__init__(f"{why}: {remedy}")
        self.why = why
        self.remedy = remedy


def parse_version(report: str) -> tuple[int, int] | None:
    """Returns the version in the output of `haproxy -vv`."""
    found = re.search(r"^HA-?Proxy version (\d{1,4})\.(\d{1,4})", report, re.MULTILINE)
    return (int(found[1]), int(found[2])) if found else None


def format_version(version: tuple[int, int]) -> str:
    return f"{version[0]}.{version[1]}"


def why_unusable(report: str) -> str:
    """Returns why an HAProxy is unusable, as in "is built without PCRE", or "" if it is usable.

    report: the output of `haproxy -vv`.
    """
    version = parse_version(report)
    if version is None:
        return "does not run"
    if version < VERSION_MIN:
        return (
            f"has version {format_version(version)}, and routes need {format_version(VERSION_MIN)} or newer"
        )
    features = {"OpenSSL": r"\+OPENSSL\b", "PCRE": r"\+(STATIC_)?PCRE2?\b"}
    lacking = [name for name, pattern in features.items() if not re.search(pattern, report)]
    return f"is built without {' and '.join(lacking)}" if lacking else ""


def download_folder() -> str:
    """Returns the folder in which `orchestra up` keeps the HAProxy that it has downloaded."""
    return os.path.join(cache_folder(), "proxy")


def find_haproxy() -> HAProxyProgram:
    """Returns the first HAProxy of a tested version, or else the first usable one.

    It blocks while it runs each candidate, so call it in a thread from an event loop. An HAProxy may be
    installed or downloaded at any time, so callers retry every second or two. That is cheap, because no
    process is started while there is no candidate.

    Raises: NoHAProxy.
    """
    first_problem = ""
    untested = []
    for program, folder in _candidates():
        report = _version_report(program)
        problem = why_unusable(report)
        version = parse_version(report)
        if problem or version is None:
            first_problem = first_problem or f"{program} {problem}"
            continue
        found = HAProxyProgram((program,), version, folder)
        if found.is_tested:
            return found
        untested.append(found)
    if untested:
        return untested[0]
    remedy = haproxy_remedy(is_installed=bool(first_problem))
    raise NoHAProxy(first_problem or "HAProxy is not installed", remedy)


def _candidates() -> list[tuple[str, str]]:
    """Returns each existing HAProxy as (path, `HAProxyProgram.folder`), in order of preference."""
    # The key is the real path, so that several links to one program count once.
    installed: dict[str, tuple[str, str]] = {}
    for folder in filter(os.path.isabs, (*os.get_exec_path(), *SYSTEM_FOLDERS)):
        program = os.path.join(folder, "haproxy")
        real = os.path.realpath(program)
        # A program such as /opt/x/sbin/haproxy may load libraries from /opt/x, its `prefix`.
        prefix = "" if os.path.dirname(real) in SYSTEM_FOLDERS else re.sub(r"(/s?bin)?/[^/]*$", "", real)
        is_system_program = folder in SYSTEM_FOLDERS and not prefix
        installed.setdefault(real, (program if is_system_program else real, prefix))
    # An installed node's bundle comes first, because a system update can replace the system's program with
    # any version, and a running HAProxy executes the new file at its next reload.
    ordered = (_bundled_in(FLEET_FOLDER), *installed.values(), _bundled_in(download_folder()))
    return [(path, folder) for path, folder in ordered if shutil.which(path)]


def _bundled_in(folder: str) -> tuple[str, str]:
    return os.path.join(folder, HAPROXY_LINK, HAPROXY_EXECUTABLE_PATH), folder


def _version_report(program: str) -> str:
    """Returns the output of `haproxy -vv`, or "" if the program does not run."""
    try:
        done = subprocess.run(
            [program, "-vv"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_RUN_TIMEOUT_SECONDS,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return done.stdout.decode(errors="replace")


def haproxy_remedy(*, is_installed: bool) -> str:
    """Returns how to get a tested HAProxy. `is_installed` means that the machine has some other one."""
    # Only an installed node has this link, which points to the Orchestra release.
    if os.path.islink(f"{FLEET_FOLDER}/current"):
        return "run `orchestra install` or `orchestra fleet up` again, which brings a tested one"
    if is_installed:
        *older, newest = map(format_version, TESTED_VERSIONS)
        return f"install HAProxy {', '.join(older)} or {newest}, with OpenSSL and PCRE"
    for name, command in INSTALL_COMMANDS.items():
        if shutil.which(name, path=":".join(SYSTEM_FOLDERS)):
            return f"run `sudo {command}`"
    return "install the distribution's package haproxy"


def routing_limitations() -> list[str]:
    """Returns the limitation of a node without HAProxy, for `orchestra service check`. It blocks."""
    try:
        find_haproxy()
    except NoHAProxy as error:
        return [f"it serves no Ingress and no Gateway: {error}"]
    return []

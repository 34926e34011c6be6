"""Checks the prerequisites for rootless containers: subordinate IDs and slirp4netns.

With them, a node's agent that does not run as root can give containers several user IDs and their own
network. Each `why_no_...` function returns a message with the problem and its remedy, or "" if there is none.

Source: subuid(5), newuidmap(1), slirp4netns(1).
"""

import os
import shutil
from pathlib import Path
from typing import Final, NamedTuple

# The files that list each user's subordinate user IDs and group IDs.
_USERS = Path("/etc/subuid")
_GROUPS = Path("/etc/subgid")
_TUN: Final = "/dev/net/tun"
# The required programs, each with the package that contains it.
_ID_PROGRAMS: Final = {"newuidmap": "uidmap", "newgidmap": "uidmap"}
_NETWORK_PROGRAMS: Final = {"slirp4netns": "slirp4netns", "nft": "nftables"}
# All valid IDs are below this one, which is (uid_t) -1.
_IDS_END = (1 << 32) - 1
# The defaults of useradd: the first subordinate ID, and the size of a user's range.
_SUBORDINATE_ID_MIN = 100_000
_SUBORDINATE_ID_COUNT = 65_536
# The most ranges that are used for one user, because the kernel limits /proc/PID/uid_map to one memory page.
_RANGES_MAX: Final = 100
# The agent cannot use subordinate IDs while it has pods or images that were set up before it had any. Its
# error then reads, for example, "the agent's images are older than its subordinate ids". `orchestra up`
# searches the Node's conditions for this part of it.
PREDATE_IDS_MESSAGE: Final = "are older than its subordinate ids"


class IdRange(NamedTuple):
    """A range of user IDs or group IDs of the host."""

    first: int
    size: int

    @property
    def end(self) -> int:
        """The first ID after the range."""
        return self.first + self.size


def parse_id_ranges(text: str, owners: tuple[str, ...] = ()) -> list[IdRange]:
    """Parses a file like /etc/subuid. Returns the ranges of `owners` in file order, or all if that is empty.

    Malformed lines are skipped, as newuidmap does. With `owners`, a range that overlaps an earlier one is
    skipped too, and at most _RANGES_MAX ranges are returned.
    """
    found: list[IdRange] = []
    for line in text.splitlines():
        owner, *numbers = line.strip().split(":")
        if len(numbers) != 2 or not all(n.isascii() and n.isdecimal() and len(n) <= 10 for n in numbers):
            continue
        first, size = map(int, numbers)
        if not size or first + size > _IDS_END or (owners and owner not in owners):
            continue
        if owners:
            if len(found) >= _RANGES_MAX:
                continue
            if any(first < earlier.end and earlier.first < first + size for earlier in found):
                continue
        found.append(IdRange(first, size))
    return found


def subordinate_id_ranges() -> tuple[list[IdRange], list[IdRange]]:
    """Returns the subordinate user ids and group ids of this process's user."""
    owners = (_user_name(), str(os.getuid()))
    return parse_id_ranges(_read(_USERS), owners), parse_id_ranges(_read(_GROUPS), owners)


def find_program(name: str) -> str:
    """Returns the path of a system program, which an ordinary user's PATH may lack; "" if it is missing."""
    return shutil.which(name, path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin") or ""


def why_no_ids() -> str:
    """Checks that this user can have a user namespace with subordinate ids."""
    if not all(subordinate_id_ranges()):
        # Suggest a range after all that are in use.
        ends = [each.end for path in (_USERS, _GROUPS) for each in parse_id_ranges(_read(path))]
        first = max([_SUBORDINATE_ID_MIN, *ends])
        ids = f"{first}-{first + _SUBORDINATE_ID_COUNT - 1}"
        name = _user_name()
        return (
            f"the user {name} has no range in {_USERS} and {_GROUPS}: "
            f"`sudo usermod --add-subuids {ids} --add-subgids {ids} {name}` adds one"
        )
    if not _missing_programs_message(_ID_PROGRAMS):
        return ""
    # The message also names the missing network packages, so that one command installs everything.
    return _missing_programs_message(_ID_PROGRAMS | _NETWORK_PROGRAMS)


def why_no_network() -> str:
    """Checks what a rootless pod network needs: nft to route Service IPs, and slirp4netns for egress."""
    if why := _missing_programs_message(_NETWORK_PROGRAMS):
        return why
    if not os.path.exists(_TUN):
        return f"{_TUN} is missing: `sudo modprobe tun` makes it"
    if not os.access(_TUN, os.R_OK | os.W_OK):
        return f"this user may not open {_TUN}: `sudo chmod 666 {_TUN}` allows it"
    return ""


def is_problem_fixed(message: str) -> bool:
    """Whether `message` contains an earlier result of a `why_no_...` function that no longer applies."""
    # Each message of the checks contains one of these.
    markers = (" has no range in ", " missing: ", " may not open ")
    if not any(marker in message for marker in markers):
        return False
    current_problems = (why_no_ids(), why_no_network())
    return not any(problem and problem in message for problem in current_problems)


def _missing_programs_message(packages: dict[str, str]) -> str:
    """Returns a message about the missing programs among the keys of `packages`, or "" if there are none."""
    # The first missing program of each package, by package.
    missing = {package: name for name, package in reversed(packages.items()) if not find_program(name)}
    if not missing:
        return ""
    program_names = ", ".join(sorted(missing.values()))
    package_names = ", ".join(sorted(missing))
    if len(missing) > 1:
        return f"the programs {program_names} are missing: install the packages {package_names}"
    return f"the program {program_names} is missing: install the package {package_names}"


def _user_name() -> str:
    # Imported here, because Windows has no `pwd` and must still be able to import this file.
    import pwd

    try:
        return pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        return str(os.getuid())


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""

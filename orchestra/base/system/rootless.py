"""What a machine needs so that an ordinary user's containers have several users and a network of their own.

Each check returns a sentence that says what is missing and how to get it, or "" if nothing is.
Source: subuid(5), newuidmap(1), slirp4netns(1).
"""

import os
from pathlib import Path
from typing import Final, NamedTuple

_USERS = Path("/etc/subuid")
_GROUPS = Path("/etc/subgid")
_APPARMOR: Final = Path("/proc/sys/kernel/apparmor_restrict_unprivileged_userns")
_TUN: Final = "/dev/net/tun"
_ID_PROGRAMS: Final = {"newuidmap": "uidmap", "newgidmap": "uidmap"}
_NETWORK_PROGRAMS: Final = {"slirp4netns": "slirp4netns", "nft": "nftables"}
# The first id that is none, and where useradd begins its ranges.
_IDS_END = (1 << 32) - 1
_FIRST = 100_000
_USUAL_COUNT = 65_536
# A map has to fit into one page.
_RANGES_MAX: Final = 100
# What an agent says of the pods or images for whose sake it stays with one id.
OLDER_THAN_IDS: Final = "are older than its subordinate ids"


class IdRange(NamedTuple):
    """Consecutive ids of the machine."""

    first: int
    size: int


def ranges_in(text: str, owners: tuple[str, ...] = ()) -> list[IdRange]:
    """Returns the ranges of a file like /etc/subuid in its order: all, or only those of these `owners`.

    Malformed lines are passed over, as newuidmap does. So is an owner's range that overlaps an earlier one.
    """
    found: list[IdRange] = []
    for line in text.splitlines():
        owner, *numbers = line.strip().split(":")
        if len(numbers) != 2 or not all(n.isascii() and n.isdecimal() and len(n) <= 10 for n in numbers):
            continue
        first, size = map(int, numbers)
        if not size or first + size > _IDS_END or (owners and owner not in owners):
            continue
        if not owners or (
            len(found) < _RANGES_MAX and all(first >= sum(o) or o.first >= first + size for o in found)
        ):
            found.append(IdRange(first, size))
    return found


def own_ranges() -> tuple[list[IdRange], list[IdRange]]:
    """Returns the subordinate user ids and group ids of this process's user."""
    owners = (_user_name(), str(os.getuid()))
    return ranges_in(_read(_USERS), owners), ranges_in(_read(_GROUPS), owners)


def program(name: str) -> str:
    """Returns the path of a system program, which an ordinary user's PATH may lack; "" if it is missing."""
    # `shutil.which` would bring the libraries of bzip2 and xz into the agent.
    folders = (*os.environ.get("PATH", os.defpath).split(":"), "/usr/sbin", "/sbin")
    paths = (os.path.join(folder, name) for folder in folders)
    return next((path for path in paths if os.path.isfile(path) and os.access(path, os.X_OK)), "")


def why_no_namespaces() -> str:
    """Checks for the restriction of Ubuntu 24.04, from which an AppArmor profile may exempt a program."""
    if _read(_APPARMOR).strip() != "1":
        return ""
    return (
        "AppArmor denies ordinary users namespaces: "
        f"`sudo sysctl kernel.{_APPARMOR.name}=0` allows them until the next boot"
    )


def why_no_ids() -> str:
    """Checks that this user can have a user namespace with subordinate ids."""
    if not all(own_ranges()):
        first = max((_FIRST, *(sum(each) for path in (_USERS, _GROUPS) for each in ranges_in(_read(path)))))
        ids = f"{first}-{first + _USUAL_COUNT - 1}"
        name = _user_name()
        return (
            f"the user {name} has no range in {_USERS} and {_GROUPS}: "
            f"`sudo usermod --add-subuids {ids} --add-subgids {ids} {name}` adds one"
        )
    # The network's packages are named too, so that one command installs all.
    return _to_install(_ID_PROGRAMS) and _to_install(_ID_PROGRAMS | _NETWORK_PROGRAMS)


def why_no_network() -> str:
    """Checks that a network namespace of this user can have Services and a way out."""
    if why := _to_install(_NETWORK_PROGRAMS):
        return why
    if not os.path.exists(_TUN):
        return f"{_TUN} is missing: `sudo modprobe tun` makes it"
    if not os.access(_TUN, os.R_OK | os.W_OK):
        return f"this user may not open {_TUN}: `sudo chmod 666 {_TUN}` allows it"
    return ""


def is_mended(said: str) -> bool:
    """Returns whether a text names a lack that these checks have once found, and find no more."""
    is_named = any(
        words in said for words in (" has no range in ", " missing: ", " may not open ", "AppArmor")
    )
    return is_named and not any(
        why and why in said for why in (why_no_ids(), why_no_network(), why_no_namespaces())
    )


def _to_install(packages: dict[str, str]) -> str:
    missing = {package: name for name, package in reversed(packages.items()) if not program(name)}
    if not missing:
        return ""
    several = len(missing) > 1
    return (
        f"the program{'s' * several} {', '.join(sorted(missing.values()))} {'are' if several else 'is'} "
        f"missing: install the package{'s' * several} {', '.join(sorted(missing))}"
    )


def _user_name() -> str:
    # Windows has no such module.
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

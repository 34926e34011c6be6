"""The data classes of an inventory, and the parser of host patterns such as `admin@node[1:6]:22`.

The parameter `line` is a line number in that file, for error messages, or 0 if there is none.
"""

import re
import string
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from orchestra.base.errors import OrchestraError

HOSTS_MAX = 5000
# Host and user names are restricted because ssh inserts both into the shell command of a ProxyCommand, and
# would read a name with a leading "-" as an option.
_TARGET = re.compile(r"[\w:][\w.:%+-]{0,252}", re.ASCII)
_USER = re.compile(r"\w[\w.@-]{0,252}", re.ASCII)
# Matches [FIRST:LAST] or [FIRST:LAST:STEP], of numbers or of letters.
_RANGE = re.compile(r"\[(\d{1,9}|[a-zA-Z]):(\d{1,9}|[a-zA-Z])(?::(\d{1,9}))?\]", re.ASCII)
# Matches [IPV6] with an optional :PORT (groups 1 and 2), or HOST:PORT (groups 3 and 4).
_WITH_PORT = re.compile(r"\[(.*:.*:.*)\](?::(.*))?|([^:]*):([^:]*)")


@dataclass(frozen=True)
class InventoryHost:
    """One machine of a fleet, as its inventory describes it."""

    # The host name, alias or address that ssh connects to.
    target: str
    # The user and the port for ssh. "" and 0 leave them to ssh's configuration.
    user: str = ""
    port: int = 0
    # The name of its node. If it is empty, the machine's host name is used.
    name: str = ""
    # The address at which other hosts reach it. If it is empty, it is detected.
    address: str = ""
    # If the inventory gives no roles, it is empty until `plans.assign_roles` has chosen them.
    roles: frozenset[str] = frozenset()
    # Further arguments for ssh.
    ssh_options: tuple[str, ...] = ()
    # The command-line flags for the master and for the agent on this host, as {flag name: value}, including
    # those that the inventory sets for all hosts. `agent["labels"]` is a dict of node labels.
    master: Mapping[str, object] = field(default_factory=dict, hash=False)
    agent: Mapping[str, object] = field(default_factory=dict, hash=False)
    # Whether the host is the machine on which the command runs, and is reached without SSH. `target` is then
    # only its name in messages. Inventories write this as `connection: local`.
    is_local: bool = False

    def __str__(self) -> str:
        """Returns the host in the form [user@]host[:port]."""
        # An IPv6 address needs brackets before a port.
        target = f"[{self.target}]" if self.port and ":" in self.target else self.target
        return (f"{self.user}@" if self.user else "") + target + (f":{self.port}" if self.port else "")


@dataclass(frozen=True)
class Inventory:
    # The fleet's name, or "" if none is given.
    name: str = ""
    hosts: tuple[InventoryHost, ...] = ()
    # The hosts of an Ansible inventory that were skipped because they are neither master nor agent. The user
    # is warned about them. A key is the joined names of a host's Ansible groups: {"db, web": ["host1"]}.
    left_out: Mapping[str, Sequence[str]] = field(default_factory=dict, compare=False)
    # A warning for each Ansible variable or group that is ignored, but looks like one that Orchestra reads.
    warnings: Sequence[str] = field(default=(), compare=False)


class InventoryError(OrchestraError):
    """A mistake in an inventory. `line` is 0 if it concerns the inventory as a whole."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(message)
        self.line = line


def add_host(hosts: dict[tuple[object, ...], InventoryHost], host: InventoryHost, line: int) -> None:
    """Adds a host to `hosts`, under a key that identifies its machine. It refuses a duplicate.

    Entries with different ssh options count as different machines, because one address may mean several
    machines behind different jump hosts.
    """
    key = (host.target.lower(), host.port, host.ssh_options)
    if key in hosts:
        raise InventoryError(line, f"{host} is named twice: one entry can have both roles")
    if len(hosts) == HOSTS_MAX:
        raise InventoryError(line, f"a fleet has at most {HOSTS_MAX} hosts")
    hosts[key] = host


def parse_host_pattern(pattern: str, line: int) -> list[InventoryHost]:
    """Returns the hosts named by [user@]host[:port], which may contain ranges such as [1:6]."""
    return [_parse_host(each, line) for each in _expand(pattern, line)]


def _parse_host(pattern: str, line: int) -> InventoryHost:
    user, at, target = pattern.rpartition("@")
    port = None
    if match := _WITH_PORT.fullmatch(target):
        target, port = match.group(1, 2) if match[1] else match.group(3, 4)
    return InventoryHost(
        checked_target(target, line),
        checked_user(user, line) if at else "",
        0 if port is None else checked_port(port, line),
    )


def checked_target(text: str, line: int) -> str:
    if not _TARGET.fullmatch(text):
        raise InventoryError(
            line, f'"{text}" is not a host: write a name, an address or a range like pi[1:6]'
        )
    return text


def checked_user(text: str, line: int) -> str:
    if not _USER.fullmatch(text):
        raise InventoryError(line, f'"{text}" is not the name of a user')
    return text


def checked_port(text: str, line: int) -> int:
    if not (re.fullmatch("[0-9]{1,5}", text) and 0 < int(text) < 65536):
        raise InventoryError(line, f'"{text}" is not a port: write a number from 1 to 65535')
    return int(text)


def _expand(pattern: str, line: int) -> list[str]:
    """Returns all texts that result from replacing each range in a pattern by one of its values."""
    expansions = [""]
    end = 0
    for match in _RANGE.finditer(pattern):
        values = _range_values(match, line)
        if len(expansions) * len(values) > HOSTS_MAX:
            raise InventoryError(line, f'"{pattern}" names more than {HOSTS_MAX} hosts')
        expansions = [
            start + pattern[end : match.start()] + value for start in expansions for value in values
        ]
        end = match.end()
    return [start + pattern[end:] for start in expansions]


def _range_values(match: re.Match[str], line: int) -> list[str]:
    """Returns the values of a range, including both ends. Numbers are padded to the width of the first."""
    first = match[1]
    last = match[2]
    stride = int(match[3] or 1)
    values = []
    if stride and (first + last).isdigit():
        # One value more than allowed is enough for the caller to refuse a huge range.
        numbers = range(int(first), int(last) + 1, stride)[: HOSTS_MAX + 1]
        values = [str(number).zfill(len(first)) for number in numbers]
    elif stride and (first + last).isalpha():
        letters = string.ascii_letters
        values = list(letters[letters.index(first) : letters.index(last) + 1 : stride])
    if not values:
        raise InventoryError(line, f"the range {match[0]} is empty: write it like [1:6], [01:12] or [a:f]")
    return values

"""Defines Host and Inventory, and parses host patterns such as `pi@pi[1:6]:22`."""

import re
import string
from collections.abc import Mapping, Sequence
from dataclasses import field

from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass

HOSTS_MAX = 5000
# Host and user names are restricted because ssh puts both into the shell command of a ProxyCommand, and takes
# a leading "-" for an option.
_TARGET = re.compile(r"[\w:][\w.:%+-]{0,252}", re.ASCII)
_USER = re.compile(r"\w[\w.@-]{0,252}", re.ASCII)
_RANGE = re.compile(r"\[(\d{1,9}|[a-zA-Z]):(\d{1,9}|[a-zA-Z])(?::(\d{1,9}))?\]", re.ASCII)
_WITH_PORT = re.compile(r"\[(.*:.*:.*)\](?::(.*))?|([^:]*):([^:]*)")


@dataclass(frozen=True)
class Host:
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
    # Its roles, or none if the inventory does not say.
    roles: frozenset[str] = frozenset()
    # Further arguments for ssh.
    ssh_options: tuple[str, ...] = ()
    # The flags of its master and its agent by name, including those set for the whole fleet. agent["labels"]
    # is a mapping.
    master: Mapping[str, object] = field(default_factory=dict, hash=False)
    agent: Mapping[str, object] = field(default_factory=dict, hash=False)

    def __str__(self) -> str:
        """Returns the host in the form [user@]host[:port]."""
        place = f"[{self.target}]" if self.port and ":" in self.target else self.target
        return (f"{self.user}@" if self.user else "") + place + (f":{self.port}" if self.port else "")


@dataclass(frozen=True)
class Inventory:
    """The hosts of a fleet."""

    # The fleet's name, or "" if none is given.
    name: str = ""
    hosts: tuple[Host, ...] = ()
    # The hosts of an Ansible inventory that have no role, by the groups that they are in.
    left_out: Mapping[str, Sequence[str]] = field(default_factory=dict, compare=False)


class InventoryError(OrchestraError):
    """A mistake in an inventory. `line` is 0 if it concerns the inventory as a whole."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(message)
        self.line = line


def add_host(hosts: dict[tuple[object, ...], Host], host: Host, line: int) -> None:
    """Adds a host to `hosts`, and refuses a second entry for the same machine.

    Entries with different ssh options count as different machines, because one address may mean several
    machines behind different jump hosts.
    """
    key = (host.target.lower(), host.port, host.ssh_options)
    if key in hosts:
        raise InventoryError(line, f"{host} is named twice: one entry can have both roles")
    if len(hosts) == HOSTS_MAX:
        raise InventoryError(line, f"a fleet has at most {HOSTS_MAX} hosts")
    hosts[key] = host


def hosts_of(word: str, line: int) -> list[Host]:
    """Returns the hosts named by [user@]host[:port], which may contain ranges such as [1:6]."""
    return [_host(each, line) for each in _expand(word, line)]


def _host(word: str, line: int) -> Host:
    user, at, target = word.rpartition("@")
    port = None
    if found := _WITH_PORT.fullmatch(target):
        target, port = found.group(1, 2) if found[1] else found.group(3, 4)
    return Host(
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


def _expand(word: str, line: int) -> list[str]:
    words = [""]
    end = 0
    for found in _RANGE.finditer(word):
        steps = _steps(found, line)
        if len(words) * len(steps) > HOSTS_MAX:
            raise InventoryError(line, f'"{word}" names more than {HOSTS_MAX} hosts')
        words = [start + word[end : found.start()] + step for start in words for step in steps]
        end = found.end()
    return [start + word[end:] for start in words]


def _steps(found: re.Match[str], line: int) -> list[str]:
    first = found[1]
    last = found[2]
    stride = int(found[3] or 1)
    steps = []
    if stride and (first + last).isdigit():
        numbers = range(int(first), int(last) + 1, stride)[: HOSTS_MAX + 1]
        steps = [str(number).zfill(len(first)) for number in numbers]
    elif stride and (first + last).isalpha():
        letters = string.ascii_letters
        steps = list(letters[letters.index(first) : letters.index(last) + 1 : stride])
    if not steps:
        raise InventoryError(line, f"the range {found[0]} is empty: write it like [1:6], [01:12] or [a:f]")
    return steps

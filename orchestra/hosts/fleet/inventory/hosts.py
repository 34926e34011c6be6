"""What an inventory holds, and the words that name hosts."""

import re
import string
from collections.abc import Mapping
from dataclasses import dataclass, field

from orchestra.base.errors import OrchestraError

HOSTS_MAX = 5000
# ssh puts both into the shell command of a ProxyCommand, and takes a leading "-" for an option.
_TARGET = re.compile(r"[\w:][\w.:%+-]{0,252}", re.ASCII)
_USER = re.compile(r"\w[\w.@-]{0,252}", re.ASCII)
_RANGE = re.compile(r"\[(\d{1,9}|[a-zA-Z]):(\d{1,9}|[a-zA-Z])(?::(\d{1,9}))?\]", re.ASCII)
_WITH_PORT = re.compile(r"\[(.*:.*:.*)\](?::(.*))?|([^:]*):([^:]*)")


@dataclass(frozen=True)
class Host:
    """One machine of a fleet.

    target: a name, an alias or an address, for ssh. user, port: "" and 0 leave them to ssh's configuration.
    name: of its node; "" for its host name. address: where other hosts reach it; "" to find it out.
    roles: empty if the inventory does not say. ssh_options: words for ssh's command line.
    master, agent: flags by name, with those of the whole fleet. agent["labels"] is a mapping.
    """

    target: str
    user: str = ""
    port: int = 0
    name: str = ""
    address: str = ""
    roles: frozenset[str] = frozenset()
    ssh_options: tuple[str, ...] = ()
    master: Mapping[str, object] = field(default_factory=dict, hash=False)
    agent: Mapping[str, object] = field(default_factory=dict, hash=False)

    def __str__(self) -> str:
        """[user@]host[:port]."""
        place = f"[{self.target}]" if self.port and ":" in self.target else self.target
        return (f"{self.user}@" if self.user else "") + place + (f":{self.port}" if self.port else "")


@dataclass(frozen=True)
class Inventory:
    """name: of the fleet, "" if none is given."""

    name: str = ""
    hosts: tuple[Host, ...] = ()


class InventoryError(OrchestraError):
    """A mistake in an inventory. line: 0 for the whole of it."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(message)
        self.line = line


def add_host(hosts: dict[tuple[object, ...], Host], host: Host, line: int) -> None:
    """Refuses a second entry for a machine. One address may mean several, behind different jump hosts."""
    key = (host.target.lower(), host.port, host.ssh_options)
    if key in hosts:
        raise InventoryError(line, f"{host} is named twice: one entry can have both roles")
    if len(hosts) == HOSTS_MAX:
        raise InventoryError(line, f"a fleet has at most {HOSTS_MAX} hosts")
    hosts[key] = host


def hosts_of(word: str, line: int) -> list[Host]:
    """The hosts of [user@]host[:port], which may have ranges such as [1:6]."""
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
    words, end = [""], 0
    for found in _RANGE.finditer(word):
        steps = _steps(found, line)
        if len(words) * len(steps) > HOSTS_MAX:
            raise InventoryError(line, f'"{word}" names more than {HOSTS_MAX} hosts')
        words = [start + word[end : found.start()] + step for start in words for step in steps]
        end = found.end()
    return [start + word[end:] for start in words]


def _steps(found: re.Match[str], line: int) -> list[str]:
    first, last, stride = found[1], found[2], int(found[3] or 1)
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

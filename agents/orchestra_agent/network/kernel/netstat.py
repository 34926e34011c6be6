"""Lists the machine's listening sockets. Source: proc(5), /proc/net/tcp; the kernel's tcp_ipv4.c."""

import contextlib
import ipaddress
import os
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path

from orchestra.base.records import dataclass
from orchestra_agent.runtime.spawner.linux.process_tags import program_of

# File in /proc/net, protocol, and the state of a listening socket in it.
_TABLES = (("tcp", "TCP", "0A"), ("tcp6", "TCP", "0A"), ("udp", "UDP", "07"), ("udp6", "UDP", "07"))


@dataclass(frozen=True, slots=True)
class ListeningSocket:
    """A socket that accepts connections or datagrams."""

    protocol: str
    address: str
    port: int
    # The inode by which the socket appears in /proc/PID/fd.
    inode: int = 0

    def listens_on(self, address: str) -> bool:
        """Whether it listens on this address, or on all."""
        return self.address in (address, "0.0.0.0", "::")


def parse_table(lines: Iterable[str], protocol: str, state: str) -> Iterator[ListeningSocket]:
    """The listening sockets in a table, whose first line (the headings) is left out."""
    for line in lines:
        words = line.split()
        if len(words) > 9 and words[3] == state:
            address, _, port = words[1].partition(":")
            yield ListeningSocket(protocol, _address(address), int(port, 16), int(words[9]))
        elif protocol == "TCP":
            # The kernel lists the listening sockets first. A busy node has 100,000 others.
            return


def _address(text: str) -> str:
    """Decodes an address of /proc/net, where each 32 bits are in the machine's byte order."""
    words = [int(text[at : at + 8], 16) for at in range(0, len(text), 8)]
    found = ipaddress.ip_address(struct.pack(f"={len(words)}I", *words))
    mapped = found.ipv4_mapped if isinstance(found, ipaddress.IPv6Address) else None
    return str(mapped or found)


def listening_sockets() -> set[ListeningSocket]:
    """Returns all listening sockets of this process's network namespace. The call blocks."""
    found: set[ListeningSocket] = set()
    for name, protocol, state in _TABLES:
        # The file is missing where the kernel has no IPv6.
        with contextlib.suppress(OSError), Path(f"/proc/net/{name}").open() as table:
            next(table, "")
            found.update(parse_table(table, protocol, state))
    return found


def program_on_port(address: str, port: int, protocol: str = "TCP") -> str:
    """The program that listens on a port, as `nginx (process 7)`; "" if it is not found. Blocks."""
    inodes = {
        f"socket:[{one.inode}]"
        for one in listening_sockets()
        if one.protocol == protocol and one.port == port
        if one.listens_on(address) or address in ("0.0.0.0", "::")
    }
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        # The process has ended, or belongs to another user.
        with contextlib.suppress(OSError):
            if not inodes.isdisjoint(_open_files(pid)) and (name := program_of(int(pid))):
                return f"{name} (process {pid})"
    return ""


def _open_files(pid: str) -> Iterator[str]:
    for link in Path(f"/proc/{pid}/fd").iterdir():
        # A busy server closes connections meanwhile.
        with contextlib.suppress(FileNotFoundError):
            yield os.readlink(link)

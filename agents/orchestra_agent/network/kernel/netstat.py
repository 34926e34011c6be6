"""Lists the machine's listening sockets from /proc/net, and finds the program that listens on a port.

Source: proc(5), /proc/net/tcp; the kernel's tcp_ipv4.c.
"""

import contextlib
import ipaddress
import os
import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from orchestra_agent.runtime.spawner.linux.process_tags import program_of

# For each table: its file name in /proc/net, its protocol, and the value of the state column for a listening
# socket. That is TCP_LISTEN (0A) for TCP, and TCP_CLOSE (07, not connected) for UDP.
_TABLES = (("tcp", "TCP", "0A"), ("tcp6", "TCP", "0A"), ("udp", "UDP", "07"), ("udp6", "UDP", "07"))
_ESTABLISHED = "01"


@dataclass(frozen=True, slots=True)
class ListeningSocket:
    """A socket that accepts connections or datagrams."""

    # "TCP" or "UDP".
    protocol: str
    address: str
    port: int
    # The inode by which the socket appears in /proc/PID/fd.
    inode: int = 0

    def listens_on(self, address: str) -> bool:
        """Whether the socket is bound to this address or to a wildcard address."""
        return self.address in (address, "0.0.0.0", "::")


def parse_table(lines: Iterable[str], protocol: str, state: str) -> Iterator[ListeningSocket]:
    """Yields the sockets in the given state from the lines of a /proc/net table, without its header line."""
    for line in lines:
        # Column 1 is the local address and port, column 3 the state, and column 9 the inode.
        columns = line.split()
        if len(columns) > 9 and columns[3] == state:
            address, _, port = columns[1].partition(":")
            yield ListeningSocket(protocol, _decode_address(address), int(port, 16), int(columns[9]))
        elif protocol == "TCP":
            # The kernel lists the listening sockets first, so the rest is skipped. On a busy node that can
            # be 100,000 connections.
            return


def _decode_address(text: str) -> str:
    """Decodes a hexadecimal address of /proc/net, whose 32-bit words are in the machine's byte order."""
    words = [int(text[start : start + 8], 16) for start in range(0, len(text), 8)]
    ip = ipaddress.ip_address(struct.pack(f"={len(words)}I", *words))
    mapped = ip.ipv4_mapped if isinstance(ip, ipaddress.IPv6Address) else None
    return str(mapped or ip)


def listening_sockets() -> set[ListeningSocket]:
    """Returns all listening sockets of this thread's network namespace. The call blocks."""
    sockets: set[ListeningSocket] = set()
    for name, protocol, state in _TABLES:
        # The IPv6 tables are missing if the kernel has no IPv6.
        with contextlib.suppress(OSError), Path(f"/proc/thread-self/net/{name}").open() as table:
            next(table, "")
            sockets.update(parse_table(table, protocol, state))
    return sockets


def connected_ports() -> dict[int, set[str]]:
    """Returns the local addresses of all established TCP connections, by their port. The call blocks."""
    addresses: dict[int, set[str]] = {}
    for name in ("tcp", "tcp6"):
        with contextlib.suppress(FileNotFoundError), Path(f"/proc/thread-self/net/{name}").open() as table:
            for columns in map(str.split, table):
                if columns[3] == _ESTABLISHED:
                    address, _, port = columns[1].partition(":")
                    addresses.setdefault(int(port, 16), set()).add(_decode_address(address))
    return addresses


def program_on_port(address: str, port: int, protocol: str = "TCP") -> str:
    """Returns the program that listens on a port, such as "nginx (process 7)", or "". The call blocks."""
    inodes = {
        f"socket:[{listener.inode}]"
        for listener in listening_sockets()
        if listener.protocol == protocol and listener.port == port
        if listener.listens_on(address) or address in ("0.0.0.0", "::")
    }
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        # Reading fails if the process has exited, or belongs to another user.
        with contextlib.suppress(OSError):
            if inodes.isdisjoint(_open_files(pid)):
                continue
            # The name is "" if the process has ended.
            if name := program_of(int(pid)):
                return f"{name} (process {pid})"
    return ""


def _open_files(pid: str) -> Iterator[str]:
    for link in Path(f"/proc/{pid}/fd").iterdir():
        # The process may close a descriptor after it was listed.
        with contextlib.suppress(FileNotFoundError):
            yield os.readlink(link)

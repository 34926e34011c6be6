"""Makes the kernel drop a socket's packets unless they are from certain clients.

That is a socket filter's job. But recent kernels let only root put one on a TCP socket. There, the socket
instead demands a TCP MD5 signature from all other clients, with a random key that nobody knows.

Addresses are their bytes in hexadecimal, so that the spawner needs no `ipaddress`.

Source: socket(7), the kernel's Documentation/networking/filter.rst and linux/tcp.h.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import socket
import struct

from orchestra_agent.runtime.spawner.linux import bpf

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from orchestra_agent.runtime.spawner.protocol.request_parts import Admission, Network

# SKF_NET_OFF: a filter reads the IP header at this offset.
_IP_HEADER = 0xFFF00000
# By the number of digits in an address: the IP version, and the header's offsets of source and destination.
_HEADERS = {8: (4, 12, 16), 32: (6, 8, 24)}
_ACCEPT = bpf.instruction(bpf.RETURN, 0xFFFFFFFF)
_DROP = bpf.instruction(bpf.RETURN, 0)
_SO_ATTACH_FILTER = 26
_TCP_MD5SIG_EXT = 32
# struct tcp_md5sig: the address, flags, the prefix length, the key's length, an ifindex and the key.
_MD5_KEY = struct.Struct("=128sBBHi80s")
_MD5_FLAG_PREFIX = 1
_MD5_KEY_BYTES = 16
_MAPPED_IPV4 = "00000000000000000000ffff"
# No machine has an address in ::/16. Exempting only ::1 would take 128 keys, more than a socket may have.
_RESERVED_IPV6 = ("0" * 32, 16)


def admitted(
    admissions: Sequence[Admission], protocol: str, host: str, port: int
) -> list[tuple[Network, str]]:
    """Returns the clients of a socket that is bound to `host`, each with the destination that it must use."""
    return [
        ((address, length), "" if each["host"] == host else each["host"])
        for each in admissions
        if not each["port"] or (each["protocol"], each["port"]) == (protocol, port)
        for address, length in each["clients"]
    ]


def program(clients: Sequence[tuple[Network, str]]) -> bytes:
    """Returns the socket filter for a result of `admitted`."""
    code = b""
    for (address, length), destination in clients:
        version, source_offset, destination_offset = _HEADERS[len(address)]
        tests = [
            (0, 0xF0000000, version << 28),
            *_word_tests(source_offset, address, length),
            *_word_tests(destination_offset, destination, 4 * len(destination)),
        ]
        rule = _ACCEPT
        for offset, mask, value in reversed(tests):
            load = bpf.instruction(bpf.LOAD, _IP_HEADER + offset) + bpf.instruction(bpf.AND, mask)
            rule = load + bpf.if_equal(value & mask, rule)
        code += rule
    return code + _DROP


def _word_tests(offset: int, address: str, length: int) -> Iterator[tuple[int, int, int]]:
    """Yields the offset, the mask and the value of each 32 bits of a prefix."""
    for bit in range(0, length, 32):
        mask = 0xFFFFFFFF ^ (0xFFFFFFFF >> min(32, length - bit))
        yield offset + bit // 8, mask, int(address[bit // 4 : bit // 4 + 8], 16)


def complement(networks: Collection[Network], digits: int) -> set[Network]:
    """Returns the fewest networks that cover all other addresses with this many digits."""
    bits = 4 * digits
    others = set()
    # Each item is a prefix's value and length, with the networks that may overlap it.
    pending = [(0, 0, [(int(address, 16), length) for address, length in networks if len(address) == digits])]
    while pending:
        value, length, candidates = pending.pop()
        inside = [each for each in candidates if not (each[0] ^ value) >> (bits - length)]
        if not inside:
            others.add((f"{value:0{digits}x}", length))
        elif all(inner_length > length for _, inner_length in inside):
            pending += [(value, length + 1, inside), (value | 1 << (bits - length - 1), length + 1, inside)]
    return others


def restrict(
    sock: socket.socket, clients: Sequence[tuple[Network, str]], before: Sequence[tuple[Network, str]] = ()
) -> None:
    """Admits only `clients`, in place of the clients `before`. Raises: OSError."""
    code = program(clients)
    buffer = ctypes.create_string_buffer(code)
    head = struct.pack("@HP", min(len(code) // bpf.INSTRUCTION_BYTES, 0xFFFF), ctypes.addressof(buffer))
    try:
        sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, head)
    except PermissionError:
        strangers = _strangers(sock, clients)
        key = os.urandom(_MD5_KEY_BYTES)
        # Keys are added first, so that no stranger is admitted meanwhile.
        for network in strangers:
            _set_key(sock, network, key)
        stale = _strangers(sock, before) - strangers if before else set()
        for network in stale:
            with contextlib.suppress(FileNotFoundError):
                _set_key(sock, network, b"")


def _strangers(sock: socket.socket, clients: Sequence[tuple[Network, str]]) -> set[Network]:
    # A key applies to all destinations, so a client that may use only one of them is a stranger.
    networks = [_RESERVED_IPV6, *(network for network, destination in clients if not destination)]
    strangers = complement(networks, digits=8)
    return strangers | complement(networks, digits=32) if sock.family == socket.AF_INET6 else strangers


def _set_key(sock: socket.socket, network: Network, key: bytes) -> None:
    """Demands signatures with this key from a network, or with b"" ceases to."""
    address, length = network
    if sock.family == socket.AF_INET6:
        sockaddr = struct.pack("=H6x", sock.family) + bytes.fromhex((_MAPPED_IPV4 + address)[-32:])
    else:
        sockaddr = struct.pack("=H2x", sock.family) + bytes.fromhex(address)
    option = _MD5_KEY.pack(sockaddr, _MD5_FLAG_PREFIX, length, len(key), 0, key)
    sock.setsockopt(socket.IPPROTO_TCP, _TCP_MD5SIG_EXT, option)

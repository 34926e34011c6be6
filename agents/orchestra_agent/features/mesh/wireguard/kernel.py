"""Reads and changes a WireGuard device of the kernel over generic netlink, as the program `wg` does.

Source: linux/wireguard.h. The constants have the kernel's names without their prefix.
"""

import socket
import struct
import sys
from collections.abc import Iterable, Iterator, Sequence
from ipaddress import ip_address, ip_network
from typing import Final

from orchestra.linux.generic_netlink import GENERIC, GENERIC_HEADER, encode_socket_address, family_id
from orchestra.linux.ip import IpNetwork
from orchestra.linux.netlink import (
    DUMP,
    NESTED,
    Netlink,
    decode_attributes,
    encode_attribute,
    iter_attributes,
)
from orchestra.linux.rtnetlink import family_of
from orchestra_agent.features.mesh.wireguard.config import DeviceState, Endpoint, PeerChange, PeerState

# Commands.
_GET_DEVICE = 0
_SET_DEVICE = 1
# Attributes of a device.
_IFNAME = 2
_PRIVATE_KEY = 3
_LISTEN_PORT = 6
_PEERS = 8
# Attributes and flags of a peer.
_PUBLIC_KEY = 1
_FLAGS = 3
_ENDPOINT = 4
_KEEPALIVE = 5
_LAST_HANDSHAKE = 6
_RX_BYTES = 7
_ALLOWED_IPS = 9
_REMOVE_ME = 1
_REPLACE_ALLOWED_IPS = 2
# Attributes of an allowed IP.
_FAMILY = 1
_IPADDR = 2
_CIDR_MASK = 3

_U16: Final = struct.Struct("=H")
# An attribute has at most 64 KiB, so a peer with more allowed IPs than this is changed in several messages.
_ALLOWED_IPS_PER_MESSAGE: Final = 500


class KernelControl:
    """The kernel's device with this name, in the network namespace of the calling thread."""

    def __init__(self, name: str) -> None:
        self._name = name

    def read(self) -> DeviceState:
        with Netlink(GENERIC) as kernel:
            return decode_device(
                kernel.request(family_id(kernel, "wireguard"), self._head(_GET_DEVICE), DUMP)
            )

    def change(self, peers: Sequence[PeerChange], private_key: bytes = b"", port: int = 0) -> None:
        own = encode_attribute(_PRIVATE_KEY, private_key) if private_key else b""
        own += encode_attribute(_LISTEN_PORT, _U16.pack(port)) if port else b""
        bodies = [own] if own else []
        for peer in peers:
            bodies += [_nested(_PEERS, _nested(0, part)) for part in _encode_peer(peer)]
        with Netlink(GENERIC) as kernel:
            family = family_id(kernel, "wireguard")
            for body in bodies:
                kernel.request(family, self._head(_SET_DEVICE) + body)

    def _head(self, command: int) -> bytes:
        return GENERIC_HEADER.pack(command, 1) + encode_attribute(_IFNAME, self._name)


def _nested(kind: int, attributes: bytes) -> bytes:
    return encode_attribute(kind | NESTED, attributes)


def _number(value: bytes) -> int:
    return int.from_bytes(value, sys.byteorder)


def _encode_peer(peer: PeerChange) -> Iterator[bytes]:
    """Yields the attributes of the peer for each message that its change needs."""
    key = encode_attribute(_PUBLIC_KEY, peer.public_key)
    flags = (_REMOVE_ME if peer.remove else 0) | (_REPLACE_ALLOWED_IPS if peer.replace_allowed_ips else 0)
    settings = encode_attribute(_FLAGS, flags)
    if peer.endpoint is not None:
        settings += encode_attribute(_ENDPOINT, encode_socket_address(peer.endpoint.ip, peer.endpoint.port))
    if peer.keepalive_seconds is not None:
        settings += encode_attribute(_KEEPALIVE, _U16.pack(peer.keepalive_seconds))
    for start in range(0, max(len(peer.allowed_ips), 1), _ALLOWED_IPS_PER_MESSAGE):
        networks = peer.allowed_ips[start : start + _ALLOWED_IPS_PER_MESSAGE]
        yield key + settings + _nested(_ALLOWED_IPS, b"".join(map(_encode_network, networks)))
        settings = b""


def _encode_network(network: IpNetwork) -> bytes:
    attributes = encode_attribute(_FAMILY, _U16.pack(family_of(network)))
    attributes += encode_attribute(_IPADDR, network.network_address.packed)
    return _nested(0, attributes + encode_attribute(_CIDR_MASK, bytes((network.prefixlen,))))


def _decode_endpoint(value: bytes) -> Endpoint:
    address = value[4:8] if _number(value[:2]) == socket.AF_INET else value[8:24]
    return Endpoint(ip_address(address), int.from_bytes(value[2:4], "big"))


def decode_device(bodies: Iterable[bytes]) -> DeviceState:
    """Decodes the replies to WG_CMD_GET_DEVICE.

    A peer may continue in the next reply, which then has only its public key and further allowed IPs.
    """
    device: dict[int, bytes] = {}
    peers: dict[bytes, PeerState] = {}
    for body in bodies:
        values = decode_attributes(body, GENERIC_HEADER.size)
        device |= values
        for _, encoded in iter_attributes(values.get(_PEERS, b"")):
            peer = decode_attributes(encoded)
            state = peers.get(peer[_PUBLIC_KEY]) or _decode_peer(peer)
            networks = (decode_attributes(each) for _, each in iter_attributes(peer.get(_ALLOWED_IPS, b"")))
            allowed_ips = {ip_network((each[_IPADDR], each[_CIDR_MASK][0])) for each in networks}
            peers[peer[_PUBLIC_KEY]] = state._replace(allowed_ips=state.allowed_ips | allowed_ips)
    return DeviceState(device.get(_PRIVATE_KEY, b""), _number(device.get(_LISTEN_PORT, b"")), peers)


def _decode_peer(peer: dict[int, bytes]) -> PeerState:
    return PeerState(
        endpoint=_decode_endpoint(peer[_ENDPOINT]) if _ENDPOINT in peer else None,
        keepalive_seconds=_number(peer.get(_KEEPALIVE, b"")),
        # The value is a struct __kernel_timespec, which begins with 64 bits of seconds.
        handshake_at=_number(peer.get(_LAST_HANDSHAKE, b"")[:8]),
        received_bytes=_number(peer.get(_RX_BYTES, b"")),
    )

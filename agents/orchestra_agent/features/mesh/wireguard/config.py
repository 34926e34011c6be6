"""The configuration of a WireGuard device, and the interface through which it is read and changed.

This module does no I/O.
"""

from collections.abc import Mapping, Sequence
from ipaddress import ip_address
from typing import Final, NamedTuple, Protocol

from orchestra.linux.ip import Ip, IpNetwork

# The length of a private or a public key.
KEY_BYTES: Final = 32
# The outer IPv6 and UDP headers, and WireGuard's header and authentication tag. With IPv4, 20 bytes are left
# over, which is enough for PPPoE.
OVERHEAD_BYTES: Final = 80


class Endpoint(NamedTuple):
    """The IP address and UDP port of a peer, outside the tunnel."""

    ip: Ip
    port: int

    def __str__(self) -> str:
        return f"{self.ip}:{self.port}" if self.ip.version == 4 else f"[{self.ip}]:{self.port}"

    @classmethod
    def parse(cls, text: str) -> "Endpoint | None":
        """Parses IP:PORT or [IP]:PORT. Returns None for any other text."""
        host, _, port = text.rpartition(":")
        try:
            endpoint = cls(ip_address(host.strip("[]").partition("%")[0]), int(port))
        except ValueError:
            return None
        return endpoint if 0 < endpoint.port < 1 << 16 else None


class PeerState(NamedTuple):
    """One peer, as the device reports it."""

    # WireGuard replaces the endpoint by the source of each authenticated packet. That is called roaming.
    endpoint: Endpoint | None = None
    # The destinations that are sent to this peer, which are also the only sources accepted from it.
    allowed_ips: frozenset[IpNetwork] = frozenset()
    # The interval of keep-alive packets; 0 for none.
    keepalive_seconds: int = 0
    # The time of the last handshake in seconds since the Unix epoch; 0 if there has been none.
    handshake_at: int = 0
    received_bytes: int = 0


class DeviceState(NamedTuple):
    """A device, as it reports itself."""

    # Empty if the device has none yet.
    private_key: bytes
    port: int
    # By their public keys.
    peers: Mapping[bytes, PeerState]


class WantedPeer(NamedTuple):
    """The desired configuration of one peer."""

    allowed_ips: frozenset[IpNetwork] = frozenset()
    keepalive_seconds: int = 0
    # None keeps the endpoint that the device has.
    endpoint: Endpoint | None = None


class PeerChange(NamedTuple):
    """A change of one peer, which is created if necessary. The defaults change nothing."""

    public_key: bytes
    remove: bool = False
    endpoint: Endpoint | None = None
    keepalive_seconds: int | None = None
    # These are added, and so taken away from any other peer that has them.
    allowed_ips: Sequence[IpNetwork] = ()
    # Whether the peer's present allowed IPs are removed first.
    replace_allowed_ips: bool = False


class Control(Protocol):
    """Reads and changes one device. Both methods block, and raise OSError."""

    def read(self) -> DeviceState:
        """Returns the device's configuration and counters."""

    def change(self, peers: Sequence[PeerChange], private_key: bytes = b"", port: int = 0) -> None:
        """Sets the private key and the UDP port, if they are given, and then applies the changes in order."""


def peer_changes(present: Mapping[bytes, PeerState], wanted: Mapping[bytes, WantedPeer]) -> list[PeerChange]:
    """Returns the changes that turn the `present` peers into the `wanted` ones.

    An allowed IP that moves to another peer is only added there, so that it belongs to a peer at all times.
    """
    all_wanted = {network for peer in wanted.values() for network in peer.allowed_ips}
    changes = []
    for key, peer in wanted.items():
        before = present.get(key, PeerState())
        must_replace = not before.allowed_ips <= all_wanted
        change = PeerChange(
            key,
            endpoint=peer.endpoint if peer.endpoint != before.endpoint else None,
            keepalive_seconds=peer.keepalive_seconds
            if peer.keepalive_seconds != before.keepalive_seconds
            else None,
            allowed_ips=tuple(peer.allowed_ips if must_replace else peer.allowed_ips - before.allowed_ips),
            replace_allowed_ips=must_replace,
        )
        if key not in present or change != PeerChange(key):
            changes.append(change)
    return changes + [PeerChange(key, remove=True) for key in present if key not in wanted]

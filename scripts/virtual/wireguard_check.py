"""A program that compares our netlink code for the kernel's WireGuard with the program `wg`.

`mesh_steps.py` runs it in the virtual machine. It covers what a small mesh does not reach: IPv6, and
configurations that need several netlink messages. Its device is in a network namespace of its own, and
disappears with it.
"""

import base64
import os
import subprocess
from collections.abc import Mapping
from ipaddress import ip_network

from orchestra_agent.features.mesh.device import WireGuardDevice
from orchestra_agent.features.mesh.wireguard.config import Endpoint, WantedPeer

_DEVICE = "check0"
_PORT = 7999


def _peers_according_to_wg() -> dict[bytes, WantedPeer]:
    peers = {}
    for line in subprocess.check_output(["wg", "show", _DEVICE, "dump"], text=True).splitlines()[1:]:
        key, _, endpoint, networks, _, _, _, keepalive = line.split("\t")
        allowed_ips = frozenset() if networks == "(none)" else frozenset(map(ip_network, networks.split(",")))
        seconds = 0 if keepalive == "off" else int(keepalive)
        peers[base64.b64decode(key)] = WantedPeer(allowed_ips, seconds, Endpoint.parse(endpoint))
    return peers


def _set_and_compare(device: WireGuardDevice, wanted: Mapping[bytes, WantedPeer]) -> None:
    device.set_peers(wanted, device.read())
    assert _peers_according_to_wg() == wanted, "wg shows other peers than were set"
    state = device.read()
    read = {
        key: WantedPeer(peer.allowed_ips, peer.keepalive_seconds, peer.endpoint)
        for key, peer in state.peers.items()
    }
    assert read == wanted, "other peers were read than were set"


def main() -> None:
    """Raises AssertionError at the first difference."""
    private_key = base64.b64decode(subprocess.check_output(["wg", "genkey"]))
    device = WireGuardDevice(_DEVICE, _PORT)
    device.ensure(private_key, [], 1420)
    assert device.is_in_kernel
    assert device.read() == (private_key, _PORT, {})
    first = os.urandom(32)
    second = os.urandom(32)
    many = [ip_network(f"10.{number // 256}.{number % 256}.0/24") for number in range(3000)]
    ipv6 = ip_network("fd01:0:0:1::/64")
    peers = {
        first: WantedPeer(frozenset(many), 25, Endpoint.parse("198.51.100.1:7072")),
        second: WantedPeer(frozenset([ipv6]), 0, Endpoint.parse("[2001:db8::1]:7073")),
    }
    _set_and_compare(device, peers | {os.urandom(32): WantedPeer() for _ in range(300)})
    # One network moves to the other peer, others are dropped, and the 300 peers are removed.
    peers[first] = peers[first]._replace(allowed_ips=frozenset(many[1:1200]), keepalive_seconds=0)
    peers[second] = peers[second]._replace(allowed_ips=frozenset([ipv6, many[0]]))
    _set_and_compare(device, peers)


if __name__ == "__main__":
    main()

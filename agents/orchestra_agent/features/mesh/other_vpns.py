"""Recognizes the encrypted packets of the machine's other VPNs, which must stay out of the mesh.

Such a VPN may connect two nodes. In the mesh, it would fail together with the mesh, although the owner's SSH
may depend on it. And if it has the default route, each tunnel would carry the other's packets in a loop.
"""

from typing import Final, NamedTuple

from orchestra.base.log import get_logger
from orchestra.linux.routing_rules import Mark
from orchestra.linux.rtnetlink import Link, Rtnetlink
from orchestra_agent.features.mesh.device import control_of
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import MESH_DEVICE_PREFIX
from orchestra_agent.node.tunnels import full_tunnel

log = get_logger("agent.mesh")

# Tailscale marks all its own packets, also its TCP to a relay or a control server that may run on a node.
TAILSCALE_MARK: Final = Mark(0x80000, 0xFF0000)
TAILSCALE_PORT: Final = 41641
# The second is that of wg-quick's first tunnel with a default route.
MARKS: Final = (TAILSCALE_MARK, Mark(51820))
# The default UDP ports of OpenVPN and ZeroTier.
_DEFAULT_PORTS: Final = (1194, 9993)
# With WireGuard's default port, a client's first packet stays out of the mesh before the agent has seen it.
DESTINATION_PORTS: Final = (*_DEFAULT_PORTS, 51820)
# Each port takes a routing rule, which many packets pass.
_DEVICES_MAX: Final = 32


class SourcePorts(NamedTuple):
    """The UDP ports from which the machine's other VPNs send."""

    # An ephemeral port, such as 51820, is listed only while a VPN has it. Any program may get it by chance.
    of_all: tuple[int, ...] = _DEFAULT_PORTS
    # Those of the WireGuard devices that have the default route, and so carry the mesh's own packets.
    of_full_tunnels: tuple[int, ...] = ()


def source_ports() -> SourcePorts:
    """Reads the ports of the machine's other WireGuard devices. Blocks. Raises: OSError."""
    with Rtnetlink() as kernel:
        links = [
            link
            for link in kernel.links()
            if link.kind in ("wireguard", "tun")
            and link.is_up
            and not link.name.startswith(MESH_DEVICE_PREFIX)
        ]
        full_tunnels = set[int]()
        # A device that has just vanished causes a notification, and so another call.
        with devices.ignore_missing_device():
            full_tunnels = {full_tunnel(kernel, version) for version in (4, 6)}
    ports = {link.ifindex: port for link in links if (port := _port_of(link))}
    return SourcePorts(
        tuple(sorted({*_DEFAULT_PORTS, *sorted(ports.values())[:_DEVICES_MAX]})),
        tuple(sorted(ports[each] for each in full_tunnels & ports.keys())),
    )


def _port_of(link: Link) -> int:
    try:
        return control_of(link.name, is_in_kernel=link.kind == "wireguard").read().port
    except FileNotFoundError:
        # The TUN device is not wireguard-go's.
        return 0
    except (OSError, ValueError) as error:
        log.debug("cannot read the port of another WireGuard device", device=link.name, why=error)
        return 0

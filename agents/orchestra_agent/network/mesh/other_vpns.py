"""Recognizes the encrypted packets of the machine's other VPNs, which must stay out of the mesh.

Such a VPN may connect two nodes. In the mesh, it would fail together with the mesh, although the owner's SSH
may depend on it. And if it has the default route, each tunnel would carry the other's packets in a loop.
"""

from typing import Final

from orchestra.base.log import get_logger
from orchestra.linux.routing_rules import Mark
from orchestra.linux.rtnetlink import Link, Rtnetlink
from orchestra_agent.network.addressing.layout import MESH_DEVICE_PREFIX
from orchestra_agent.network.mesh.device import control_of

log = get_logger("agent.mesh")

# Tailscale marks all its own packets, also its TCP to a relay or a control server that may run on a node.
TAILSCALE_MARK: Final = Mark(0x80000, 0xFF0000)
TAILSCALE_PORT: Final = 41641
# The second is that of wg-quick's first tunnel with a default route.
MARKS: Final = (TAILSCALE_MARK, Mark(51820))
# The default UDP ports of OpenVPN, ZeroTier, Tailscale and WireGuard.
PORTS: Final = (1194, 9993, TAILSCALE_PORT, 51820)
# Each port takes a routing rule, which many packets pass.
_DEVICES_MAX: Final = 32


def wireguard_ports() -> set[int]:
    """Returns the UDP ports of the machine's other WireGuard devices. Blocks. Raises: OSError."""
    with Rtnetlink() as kernel:
        links = [
            link
            for link in kernel.links()
            if link.kind in ("wireguard", "tun")
            and link.is_up
            and not link.name.startswith(MESH_DEVICE_PREFIX)
        ]
    return set(sorted(filter(None, map(_port_of, links)))[:_DEVICES_MAX])


def _port_of(link: Link) -> int:
    try:
        return control_of(link.name, is_in_kernel=link.kind == "wireguard").read().port
    except FileNotFoundError:
        # The TUN device is not wireguard-go's.
        return 0
    except (OSError, ValueError) as error:
        log.debug("cannot read the port of another WireGuard device", device=link.name, why=error)
        return 0

"""Puts back what another program has changed in a node's devices. All functions block, and raise OSError.

Nothing is written that is already right, because each write causes a notification, and so the next look.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from orchestra.base.log import get_logger
from orchestra.linux.ip import Ip
from orchestra.linux.rtnetlink import LOCAL, MAIN_TABLE, Link, Neighbour, Route, Rtnetlink
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import NetworkLayout, mac_of

log = get_logger("agent.network")


class KernelSnapshot(NamedTuple):
    """The kernel's devices by name, its routes, and its permanent neighbours, at one moment."""

    links: dict[str, Link]
    routes: list[Route]
    neighbours: set[Neighbour]

    @classmethod
    def read(cls, kernel: Rtnetlink) -> "KernelSnapshot":
        """Asks the kernel."""
        return cls({link.name: link for link in kernel.links()}, kernel.routes(), kernel.neighbours())

    def holders(self, ip: Ip) -> set[int]:
        """Returns the numbers of the devices that have an address."""
        return {route.link for route in self.routes if route.kind == LOCAL and ip in route.to}

    def is_whole(self, link: Link | None, layout: NetworkLayout) -> bool:
        """Whether a device is up and has the gateway's addresses."""
        has_all = link is not None and all(
            link.ifindex in self.holders(each.gateway) for each in layout.families
        )
        return link is not None and link.is_up and has_all


def repair(kernel: Rtnetlink, layout: NetworkLayout, numbers: Sequence[int]) -> KernelSnapshot:
    """Mends the gateway, the devices of the pods with these numbers, and forwarding.

    Returns what the kernel has afterwards. A pod's device that is gone stays so.
    """
    found = KernelSnapshot.read(kernel)
    mended = []
    has_proxy = all(found.holders(each.proxy_address) for each in layout.families)
    if not (has_proxy and found.is_whole(found.links.get(layout.names.gateway_device), layout)):
        devices.make_gateway(layout)
        mended.append(layout.names.gateway_device)
    for link, number in _damaged_pods(found, layout, numbers):
        # A pod may end at any moment, and take its device along.
        with devices.ignore_missing_device():
            devices.bring_up_pod_link(kernel, layout, link.name)
            devices.route_to_pod(kernel, layout, number, link.ifindex)
            mended.append(link.name)
    mended += _mend_forwarding(kernel, layout, found)
    if not mended:
        return found
    log.warning("something has changed the node's network: putting it back", what=", ".join(mended[:8]))
    return KernelSnapshot.read(kernel)


def _damaged_pods(
    found: KernelSnapshot, layout: NetworkLayout, numbers: Iterable[int]
) -> Iterator[tuple[Link, int]]:
    primary = layout.families[0]
    routes = {(route.to.network_address, route.link) for route in found.routes if route.table == MAIN_TABLE}
    for number in numbers:
        if (link := found.links.get(layout.names.pod_device(number))) is None:
            continue
        mac = mac_of(primary.node_cidr[number])
        is_reached = all(
            (ip, link.ifindex) in routes and Neighbour(link.ifindex, ip, mac) in found.neighbours
            for ip in (family.node_cidr[number] for family in layout.families)
        )
        if not (is_reached and link.is_up and link.mac == mac_of(primary.gateway)):
            yield link, number


def _mend_forwarding(kernel: Rtnetlink, layout: NetworkLayout, found: KernelSnapshot) -> list[str]:
    mended = devices.start_forwarding(layout)
    if layout.family(4):
        # IPv4 also has a switch for each device, which network managers reset.
        stopped = kernel.links_without_forwarding()
        uplinks = found.holders(layout.address) if stopped else set()
        for name, link in found.links.items():
            is_used = link.ifindex in uplinks or name.startswith(
                (layout.names.pod_device_prefix, layout.names.tunnel_device)
            )
            if link.ifindex in stopped and is_used:
                with devices.ignore_missing_device():
                    devices.set_sysctl(f"ipv4/conf/{name}/forwarding", 1)
                    mended.append(f"forwarding on {name}")
    return mended

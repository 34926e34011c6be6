"""Puts back what another program has changed in a node's devices. All functions block, and raise OSError.

Nothing is written that is already right, because each write causes a notification, and so the next look.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from orchestra.base.log import get_logger
from orchestra.linux.ip import Ip
from orchestra.linux.rtnetlink import LOCAL, MAIN_TABLE, Link, Neighbour, Route, Rtnetlink
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import Layout, mac_of

log = get_logger("agent.network")


class Snapshot(NamedTuple):
    """The kernel's devices by name, its routes, and its permanent neighbours, at one moment."""

    links: dict[str, Link]
    routes: list[Route]
    neighbours: set[Neighbour]

    @classmethod
    def read(cls, kernel: Rtnetlink) -> "Snapshot":
        """Asks the kernel."""
        return cls({link.name: link for link in kernel.links()}, kernel.routes(), kernel.neighbours())

    def holders(self, ip: Ip) -> set[int]:
        """Returns the numbers of the devices that have an address."""
        return {route.link for route in self.routes if route.kind == LOCAL and ip in route.to}

    def is_whole(self, link: Link | None, layout: Layout) -> bool:
        """Whether a device is up and has the gateway's addresses."""
        has_all = link is not None and all(
            link.number in self.holders(each.gateway) for each in layout.families
        )
        return link is not None and link.is_up and has_all


def mend(kernel: Rtnetlink, layout: Layout, numbers: Sequence[int]) -> Snapshot:
    """Mends the gateway, the devices of the pods with these numbers, and forwarding.

    Returns what the kernel has afterwards. A pod's device that is gone stays so.
    """
    found = Snapshot.read(kernel)
    mended = []
    has_proxy = all(found.holders(each.proxy_address) for each in layout.families)
    if not (has_proxy and found.is_whole(found.links.get(layout.names.gateway), layout)):
        devices.make_gateway(layout)
        mended.append(layout.names.gateway)
    for link, number in _damaged_pods(found, layout, numbers):
        # A pod may end at any moment, and take its device along.
        with devices.unless_gone():
            devices.raise_pod_link(kernel, layout, link.name)
            devices.route_to_pod(kernel, layout, number, link.number)
            mended.append(link.name)
    mended += _mend_forwarding(kernel, layout, found)
    if not mended:
        return found
    log.warning("something has changed the node's network: putting it back", what=", ".join(mended[:8]))
    return Snapshot.read(kernel)


def _damaged_pods(found: Snapshot, layout: Layout, numbers: Iterable[int]) -> Iterator[tuple[Link, int]]:
    primary = layout.families[0]
    routes = {(route.to.network_address, route.link) for route in found.routes if route.table == MAIN_TABLE}
    for number in numbers:
        if (link := found.links.get(layout.names.pod(number))) is None:
            continue
        mac = mac_of(primary.own[number])
        is_reached = all(
            (ip, link.number) in routes and Neighbour(link.number, ip, mac) in found.neighbours
            for ip in (family.own[number] for family in layout.families)
        )
        if not (is_reached and link.is_up and link.mac == mac_of(primary.gateway)):
            yield link, number


def _mend_forwarding(kernel: Rtnetlink, layout: Layout, found: Snapshot) -> list[str]:
    mended = devices.start_forwarding(layout)
    if layout.family(4):
        # IPv4 also has a switch for each device, which network managers reset.
        stopped = kernel.not_forwarding()
        uplinks = found.holders(layout.address) if stopped else set()
        for name, link in found.links.items():
            is_used = link.number in uplinks or name.startswith((layout.names.pods, layout.names.tunnel))
            if link.number in stopped and is_used:
                with devices.unless_gone():
                    devices.set_setting(f"ipv4/conf/{name}/forwarding", 1)
                    mended.append(f"forwarding on {name}")
    return mended

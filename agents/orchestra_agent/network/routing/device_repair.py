"""Repairs the devices of a node's pod network after another program, such as a network manager, changed them.

`repair` runs after each change of the machine's network. Only what is wrong is written, because each write
causes a netlink notification, and so another call. All functions block, and raise OSError.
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
        return cls({link.name: link for link in kernel.links()}, kernel.routes(), kernel.neighbours())

    def links_with_address(self, ip: Ip) -> set[int]:
        """Returns the ifindex of each device that has the address `ip`."""
        # The kernel adds a route of the type "local" for each address.
        return {route.link for route in self.routes if route.kind == LOCAL and ip in route.to}

    def is_up_with_gateway_addresses(self, link: Link | None, layout: NetworkLayout) -> bool:
        """Whether a device exists, is up, and has the node's gateway address of each IP family."""
        if link is None or not link.is_up:
            return False
        return all(link.ifindex in self.links_with_address(family.gateway) for family in layout.families)


def repair(kernel: Rtnetlink, layout: NetworkLayout, pod_numbers: Sequence[int]) -> KernelSnapshot:
    """Repairs the gateway device, the devices of these pods, and the forwarding sysctls.

    Returns a snapshot from after the repairs. A pod's device that was deleted is not created again here.
    """
    snapshot = KernelSnapshot.read(kernel)
    repaired = []
    gateway = snapshot.links.get(layout.names.gateway_device)
    has_proxy_addresses = all(snapshot.links_with_address(each.proxy_address) for each in layout.families)
    if not (has_proxy_addresses and snapshot.is_up_with_gateway_addresses(gateway, layout)):
        devices.make_gateway(layout)
        repaired.append(layout.names.gateway_device)
    for link, number in _damaged_pod_links(snapshot, layout, pod_numbers):
        # A pod may end at any moment, which deletes its device.
        with devices.ignore_missing_device():
            devices.bring_up_pod_link(kernel, layout, link.name)
            devices.route_to_pod(kernel, layout, number, link.ifindex)
            repaired.append(link.name)
    repaired += _repair_forwarding(kernel, layout, snapshot)
    if not repaired:
        return snapshot
    log.warning("something has changed the node's network: repaired it", what=", ".join(repaired[:8]))
    return KernelSnapshot.read(kernel)


def _damaged_pod_links(
    snapshot: KernelSnapshot, layout: NetworkLayout, pod_numbers: Iterable[int]
) -> Iterator[tuple[Link, int]]:
    """Yields each pod's device that is down or has a wrong route, neighbour or MAC, with its pod number."""
    first_family = layout.families[0]
    routes = {
        (route.to.network_address, route.link) for route in snapshot.routes if route.table == MAIN_TABLE
    }
    for number in pod_numbers:
        if (link := snapshot.links.get(layout.names.pod_device(number))) is None:
            continue
        pod_mac = mac_of(first_family.node_cidr[number])
        is_routed = all(
            (ip, link.ifindex) in routes and Neighbour(link.ifindex, ip, pod_mac) in snapshot.neighbours
            for ip in (family.node_cidr[number] for family in layout.families)
        )
        # The host ends of all pods have the same MAC.
        if not (is_routed and link.is_up and link.mac == mac_of(first_family.gateway)):
            yield link, number


def _repair_forwarding(kernel: Rtnetlink, layout: NetworkLayout, snapshot: KernelSnapshot) -> list[str]:
    """Turns forwarding on wherever pods' packets need it. Returns a log text for each changed sysctl."""
    repaired = devices.start_forwarding(layout)
    if layout.family(4):
        # IPv4 also has a sysctl for each device, which network managers reset.
        not_forwarding = kernel.links_without_forwarding()
        # The devices that have the node's own IP address.
        uplinks = snapshot.links_with_address(layout.address) if not_forwarding else set()
        pod_and_tunnel_prefixes = (layout.names.pod_device_prefix, layout.names.tunnel_device)
        for name, link in snapshot.links.items():
            carries_pod_traffic = link.ifindex in uplinks or name.startswith(pod_and_tunnel_prefixes)
            if link.ifindex in not_forwarding and carries_pod_traffic:
                with devices.ignore_missing_device():
                    devices.set_sysctl(f"ipv4/conf/{name}/forwarding", 1)
                    repaired.append(f"forwarding on {name}")
    return repaired

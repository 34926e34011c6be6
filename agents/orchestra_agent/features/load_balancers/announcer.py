"""Announces the addresses of LoadBalancer Services on the local network, as MetalLB's layer 2 mode does.

The announcer finds the *link* (Ethernet interface) whose network contains each address, and passes the
address to that link's *speaker*. The speakers of all nodes elect one *holder* for each address, which answers
ARP and NDP for it. The announcer also records Events about the outcome, and serves the Services' health check
node ports.

Addresses are packed into 4 or 16 bytes.
"""

import asyncio
import contextlib
import os
from collections.abc import Callable
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Final, Self

from orchestra.base.log import get_logger
from orchestra.linux import netlink, rtnetlink
from orchestra.linux.ip import Ip, IpNetwork
from orchestra.linux.rtnetlink import ADDRESS_CHANGES, LINK_CHANGES, ROUTE_CHANGES, Link, is_about_virtual_ip
from orchestra.pb import core
from orchestra_agent.features.load_balancers.blocks import addresses_in, difference
from orchestra_agent.features.load_balancers.candidates import announced_addresses, is_candidate
from orchestra_agent.features.load_balancers.service_health import HealthChecks
from orchestra_agent.features.load_balancers.sites import OtherSites
from orchestra_agent.features.load_balancers.speaker import Speaker, SpeakerStatus
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

log = get_logger("agent.announcer")

# Every pod that starts changes links and routes. They are read once for all changes within this time.
_BATCH_WAIT_S: Final = 0.5
# How often a failed link is retried. Also how often `run` checks whether the node's IP address has changed,
# in which case the health check node ports must listen on the new one.
_RETRY_S: Final = 2.0
_NO_ENDPOINT: Final = (
    "no node in the network of this address has a working pod network and, if externalTrafficPolicy is "
    "Local, a ready endpoint"
)


class Announcer:
    """Follows the LoadBalancer Services and the machine's interfaces, and runs a speaker on each link in use.

    Without LoadBalancer Services it has no socket, thread or timer.

    address: returns the node's IP address.
    record: records an Event about a Service.
    alarm: is called when the holder of an address seems unreachable, as a hint that its node may be down.
    is_healthy: returns whether the node's nftables rules for Services are up to date and work.
    node_tag: makes the node's successive announcers one participant of the elections. None picks a new one.
    """

    def __init__(
        self,
        catalog: ServiceCatalog,
        node: str,
        address: Callable[[], str],
        record: Callable[[core.Service, RecordEvent], None],
        alarm: Callable[[], None] = lambda: None,
        is_healthy: Callable[[], bool] = lambda: True,
        node_tag: int | None = None,
    ) -> None:
        self._identity = os.urandom(8) if node_tag is None else node_tag.to_bytes(8)
        # Whether another announcer of this node goes on with its addresses when this one ends.
        self.has_successor = False
        self._catalog = catalog
        self._node = node
        self._address = address
        self._record = record
        self._alarm = alarm
        self._can_serve = True
        self._pool: str | None = None
        self._other_sites = OtherSites()
        self._is_healthy = is_healthy
        # Set when `run` has work to do.
        self._wake = asyncio.Event()
        # The Services that `run` has not read since they changed.
        self._changed: set[ServiceKey] = set()
        # The addresses to announce, by Service.
        self._addresses: dict[ServiceKey, set[bytes]] = {}
        # The inverse: maps each address to its Services, and each Service to whether this node can serve it.
        # The node is a candidate for holding an address only if it can serve all Services of that address.
        self._services_of: dict[bytes, dict[ServiceKey, bool]] = {}
        # Maps each address to its link, which then has a speaker, or to the reason why it has no link.
        self._links: dict[bytes, Link | str] = {}
        self._speakers: dict[Link, Speaker] = {}
        # Each speaker's status as of the last Events.
        self._reported: dict[Link, SpeakerStatus] = {}
        # The error message of each link whose sockets have failed. The next read of interfaces clears it.
        self._failed: dict[Link, str] = {}
        self._interfaces = _Interfaces()
        # The subscription to netlink notifications about interfaces; None while there are no addresses.
        self._watch: contextlib.ExitStack | None = None
        # `_read_timer` sets `_read_due`, which makes `run` read the interfaces again.
        self._read_timer: asyncio.TimerHandle | None = None
        self._read_due = False
        catalog.subscribe(self._service_changed)

    async def run(self) -> None:
        """Serves until it is cancelled, and then hands this node's addresses over to other nodes."""
        health = HealthChecks(self._catalog, self._node, self._report_health_port, self._is_healthy)
        self._changed.update(self._catalog.service_keys())
        try:
            while True:
                self._wake.clear()
                for address in self._read_services(health) | self._read_interfaces():
                    self._assign_link(address)
                await self._sync_speakers()
                await health.sync(self._address())
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_RETRY_S if health.ports else None):
                        await self._wake.wait()
        finally:
            self._stop_watching()
            self._links.clear()
            await asyncio.gather(*map(self._close, list(self._speakers)), health.close())

    def set_can_serve(self, can_serve: bool) -> None:
        """Sets whether this node can forward clients' packets to pods. If not, it holds no address."""
        if can_serve != self._can_serve:
            self._can_serve = can_serve
            self._changed.update(self._addresses)
            self._wake.set()

    def set_other_sites(self, other_sites: OtherSites) -> None:
        if other_sites != self._other_sites:
            self._other_sites = other_sites
            self._changed.update(self._addresses)
            self._wake.set()

    def set_pool(self, pool: str | None) -> None:
        """Sets the IP addresses that may be announced: the value of the masters' flag --load-balancer-pool.

        None means that the value is unknown, and allows every address.
        """
        if pool != self._pool:
            self._pool = pool
            self._changed.update(self._catalog.service_keys())
            self._wake.set()

    # -- Services and interfaces -----------------------------------------------------------------

    def _service_changed(self, key: ServiceKey) -> None:
        self._changed.add(key)
        self._wake.set()

    def _read_services(self, health: HealthChecks) -> set[bytes]:
        """Reads the Services that have changed, and returns their old and new addresses."""
        touched: set[bytes] = set()
        while self._changed:
            key = self._changed.pop()
            service = self._catalog.service(key)
            health.set(key, service)
            for address in self._addresses.pop(key, ()):
                touched.add(address)
                del self._services_of[address][key]
                if not self._services_of[address]:
                    del self._services_of[address]
            if service is None:
                continue
            if addresses := set(announced_addresses(service, self._pool)):
                self._addresses[key] = addresses
                touched |= addresses
                # With externalTrafficPolicy Local, a node is a candidate only if it has a usable endpoint.
                candidate = self._can_serve and is_candidate(service, self._catalog.slices(key), self._node)
                for address in addresses:
                    self._services_of.setdefault(address, {})[key] = candidate
        return touched

    def _read_interfaces(self) -> set[bytes]:
        """Reads the machine's interfaces if that is due. Returns the addresses whose link may change."""
        if not self._services_of:
            self._stop_watching()
            return set()
        if self._watch is None:
            self._watch = contextlib.ExitStack()
            self._read_due = True
            groups = LINK_CHANGES | ADDRESS_CHANGES | ROUTE_CHANGES
            self._watch.enter_context(netlink.notifications(netlink.ROUTE, groups, self._notified))
        if not self._read_due:
            return set()
        self._read_due = False
        before, self._interfaces = self._interfaces, _Interfaces.read()
        failed, self._failed = self._failed, {}
        return set(self._services_of) if failed or before != self._interfaces else set()

    def _notified(self, message: bytes) -> None:
        # This machine may also be a master, and have the virtual IP of the API (as with kube-vip). The master
        # adds that address again twice a second so that it does not expire. Ignore those notifications.
        if not is_about_virtual_ip(message):
            self._read_later()

    def _read_later(self, seconds: float = _BATCH_WAIT_S) -> None:
        def due() -> None:
            self._read_timer = None
            self._read_due = True
            self._wake.set()

        if self._read_timer is None:
            self._read_timer = asyncio.get_running_loop().call_later(seconds, due)

    def _stop_watching(self) -> None:
        if self._watch is not None:
            self._watch.close()
        if self._read_timer is not None:
            self._read_timer.cancel()
        self._watch = self._read_timer = None

    # -- speakers --------------------------------------------------------------------------------

    def _assign_link(self, address: bytes) -> None:
        """Passes an address to the speaker of its link, or withdraws it if no Service has it any more."""
        before = self._links.pop(address, "")
        if isinstance(before, Link) and before in self._speakers:
            self._speakers[before].set(address, known=False, wanted=False)
        if address not in self._services_of:
            return
        ip = ip_address(address)
        network = next((each for each, _ in self._interfaces.networks if ip in each), None)
        sites = self._other_sites
        if sites.may_have(ip) if network is None else not sites.may_announce(network):
            # The address is for other nodes, and that is no fault.
            return
        link_or_reason = self._interfaces.link_for(address)
        if isinstance(link_or_reason, Link):
            failure = self._ensure_speaker(link_or_reason)
            if failure:
                link_or_reason = failure
        self._links[address] = link_or_reason
        if isinstance(link_or_reason, Link):
            self._speakers[link_or_reason].set(
                address, known=True, wanted=all(self._services_of[address].values())
            )
        elif link_or_reason != before:
            message = f"node {self._node} cannot announce {ip}: {link_or_reason}"
            self._record_for_address(address, "Warning", "CannotAnnounce", message)

    def _ensure_speaker(self, link: Link) -> str:
        """Starts a speaker on the link unless it has one. Returns why the link has failed, or ""."""
        if link not in self._speakers and link not in self._failed:
            try:
                self._speakers[link] = Speaker(link, self._identity, self._wake.set, self._alarm)
            except OSError as error:
                self._fail(link, error)
        return self._failed.get(link, "")

    def _fail(self, link: Link, error: Exception) -> None:
        remedy = ". The agent needs CAP_NET_RAW" if isinstance(error, PermissionError) else ""
        self._failed[link] = f"its sockets on {link.name} fail: {error}{remedy}"
        self._read_later(_RETRY_S)

    async def _sync_speakers(self) -> None:
        """Commits each speaker's changes, handles its failure, and closes it if it has no addresses left."""
        for link, speaker in list(self._speakers.items()):
            error = speaker.error
            try:
                speaker.commit()
            except OSError as refused:
                error = refused
            if error is not None:
                log.error("cannot announce addresses", error, interface=link.name)
                self._fail(link, error)
                for address in [address for address, assigned in self._links.items() if assigned == link]:
                    self._assign_link(address)
            if speaker.is_idle:
                await self._close(link)
            else:
                self._report(link, speaker.status)

    async def _close(self, link: Link) -> None:
        self._reported.pop(link, None)
        await asyncio.shield(self._speakers.pop(link).close(hands_over=not self.has_successor))

    # -- events ----------------------------------------------------------------------------------

    def _report(self, link: Link, status: SpeakerStatus) -> None:
        """Records Events for the changes in the addresses that this node holds, or that no node does."""
        before = self._reported.get(link, SpeakerStatus(held={}, unheld={}))
        self._reported[link] = status
        for address in addresses_in(difference(status.held, before.held)):
            message = f"node {self._node} announces {ip_address(address)} on {link.name}"
            self._record_for_address(address, "Normal", "Announcing", message)
        for address in addresses_in(difference(before.held, status.held)):
            message = f"node {self._node} no longer announces {ip_address(address)}"
            self._record_for_address(address, "Normal", "StoppedAnnouncing", message)
        for address in addresses_in(difference(status.unheld, before.unheld)):
            message = f"no node announces {ip_address(address)}: {_NO_ENDPOINT}"
            self._record_for_address(address, "Warning", "NotAnnounced", message)

    def _record_for_address(self, address: bytes, event_type: str, reason: str, message: str) -> None:
        for key in self._services_of.get(address, ()):
            self._record_for_service(key, event_type, reason, message)

    def _report_health_port(self, key: ServiceKey, port: int, why: str) -> None:
        """Records that a health check node port cannot be served and why, or with "" that it works again."""
        checks = f"health checks on port {port}"
        if why:
            self._record_for_service(
                key, "Warning", "NodePortTaken", f"node {self._node} cannot answer {checks}: {why}"
            )
        else:
            self._record_for_service(
                key, "Normal", "NodePortServed", f"node {self._node} answers {checks} again"
            )

    def _record_for_service(self, key: ServiceKey, event_type: str, reason: str, message: str) -> None:
        if (service := self._catalog.service(key)) is not None:
            log.info(message, service="/".join(key))
            self._record(service, RecordEvent(event_type, reason, message, container=""))


@dataclass(frozen=True, slots=True)
class _Interfaces:
    """A snapshot of the Ethernet networks that the machine is on.

    An address is announced on the Ethernet interface (*link*) whose directly connected network contains it.
    """

    # Each network with its interface, in the kernel's order of preference: longest prefix, then lowest
    # metric.
    networks: tuple[tuple[IpNetwork, Link], ...] = ()
    # The machine's own addresses in these networks.
    own: frozenset[Ip] = frozenset()

    @classmethod
    def read(cls) -> Self:
        """Reads the current state from the kernel. Raises: OSError."""
        with rtnetlink.Rtnetlink() as kernel:
            links = {link.ifindex: link for link in kernel.links() if link.is_ethernet}
            routes = [route for route in kernel.routes() if not route.to.is_link_local]
        # The route of a directly connected network has no gateway. Default routes do not count, and neither
        # do the agents' own routes.
        networks = tuple(
            (route.to, links[route.link])
            for route in sorted(routes, key=lambda route: (-route.to.prefixlen, route.metric))
            if (route.kind, route.table, route.via) == (rtnetlink.UNICAST, rtnetlink.MAIN_TABLE, None)
            if route.link in links and route.to.prefixlen and route.protocol != rtnetlink.ORCHESTRA_PROTOCOL
        )
        # The kernel has a route of the type `local` for each of the machine's own addresses.
        local = (route.to.network_address for route in routes if route.kind == rtnetlink.LOCAL)
        return cls(networks, frozenset(ip for ip in local if any(ip in network for network, _ in networks)))

    def link_for(self, address: bytes) -> Link | str:
        """Returns the interface for an IP address of 4 or 16 bytes, or else why there is none."""
        ip = ip_address(address)
        if ip in self.own:
            return "it is the machine's own address. Take it out of --load-balancer-pool"
        for network, link in self.networks:
            if ip in network:
                return link
        names = ", ".join(str(network) for network, _ in self.networks[:8]) or "none"
        return f"it is in none of the machine's Ethernet networks ({names}). Check --load-balancer-pool"

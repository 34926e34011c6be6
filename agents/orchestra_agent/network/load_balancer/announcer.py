"""Does this node's part of serving LoadBalancer Services.

It hands each address to the speaker of the link that the address belongs to, and records events about it.
"""

import asyncio
import contextlib
from collections.abc import Callable
from ipaddress import ip_address
from typing import Final

from orchestra.base.log import get_logger
from orchestra.linux import netlink
from orchestra.linux.rtnetlink import (
    ADDRESS_CHANGES,
    LINK_CHANGES,
    ROUTE_CHANGES,
    Link,
    is_about_virtual_ip,
)
from orchestra.pb import core
from orchestra_agent.network.load_balancer.blocks import addresses_in, without
from orchestra_agent.network.load_balancer.candidates import announced_addresses, is_candidate
from orchestra_agent.network.load_balancer.interfaces import Interfaces
from orchestra_agent.network.load_balancer.service_health import HealthChecks
from orchestra_agent.network.load_balancer.speaker import Speaker, Standing
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

log = get_logger("agent.announcer")

# Every pod that starts changes links and routes. They are read once for all changes in this time.
_BATCH_WAIT_S: Final = 0.5
# How often a link that has failed is tried again, and how often health checks look at the node's address.
_AGAIN_S: Final = 2.0
_NO_ENDPOINT: Final = (
    "no node in the network of this address has a working pod network and, if externalTrafficPolicy is "
    "Local, a ready endpoint"
)


class Announcer:
    """Follows the LoadBalancer Services and the machine's interfaces, and runs a speaker on each link in use.

    Without LoadBalancer Services it has no socket, thread or timer. `address` returns the node's address.
    `alarm` is called when the holder of an address seems to be out of reach. `is_healthy` says whether the
    node's rules follow the Services.
    """

    def __init__(
        self,
        catalog: ServiceCatalog,
        node: str,
        address: Callable[[], str],
        record: Callable[[core.Service, RecordEvent], None],
        alarm: Callable[[], None] = lambda: None,
        is_healthy: Callable[[], bool] = lambda: True,
    ) -> None:
        self._catalog = catalog
        self._node = node
        self._address = address
        self._record = record
        self._alarm = alarm
        self._can_serve = True
        self._pool: str | None = None
        self._is_healthy = is_healthy
        self._wake = asyncio.Event()
        self._changed: set[ServiceKey] = set()
        self._addresses: dict[ServiceKey, set[bytes]] = {}
        # Maps each address to its Services, and each of those to whether it lets this node hold the address.
        self._owners: dict[bytes, dict[ServiceKey, bool]] = {}
        # Maps each address to its link, or to the reason why it has none.
        self._places: dict[bytes, Link | str] = {}
        self._speakers: dict[Link, Speaker] = {}
        self._reported: dict[Link, Standing] = {}
        self._failed: dict[Link, str] = {}
        self._interfaces = Interfaces()
        self._watch: contextlib.ExitStack | None = None
        self._read_timer: asyncio.TimerHandle | None = None
        self._read_due = False
        catalog.subscribe(self._service_changed)

    async def run(self) -> None:
        """Serves until it is cancelled. Other nodes then take its addresses at once."""
        health = HealthChecks(self._catalog, self._node, self._health_port, self._is_healthy)
        self._changed.update(self._catalog.service_keys())
        try:
            while True:
                self._wake.clear()
                for address in self._read_services(health) | self._read_interfaces():
                    self._place(address)
                await self._tend_speakers()
                await health.sync(self._address())
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_AGAIN_S if health.ports else None):
                        await self._wake.wait()
        finally:
            self._stop_watching()
            self._places.clear()
            await asyncio.gather(*map(self._close, list(self._speakers)), health.close())

    def set_can_serve(self, can_serve: bool) -> None:
        """Says whether clients' packets would reach pods through this node. If not, it holds no address."""
        if can_serve != self._can_serve:
            self._can_serve = can_serve
            self._changed.update(self._addresses)
            self._wake.set()

    def set_pool(self, pool: str | None) -> None:
        """Sets the addresses that the node may announce, as `Layout.load_balancer_pool` has them."""
        if pool != self._pool:
            self._pool = pool
            self._changed.update(self._catalog.service_keys())
            self._wake.set()

    # -- Services and interfaces -----------------------------------------------------------------

    def _service_changed(self, key: ServiceKey) -> None:
        self._changed.add(key)
        self._wake.set()

    def _read_services(self, health: HealthChecks) -> set[bytes]:
        """Takes in the Services that have changed, and returns the addresses that they may affect."""
        touched: set[bytes] = set()
        while self._changed:
            key = self._changed.pop()
            service = self._catalog.service(key)
            health.set(key, service)
            for address in self._addresses.pop(key, ()):
                touched.add(address)
                del self._owners[address][key]
                if not self._owners[address]:
                    del self._owners[address]
            if service is not None and (addresses := set(announced_addresses(service, self._pool))):
                self._addresses[key] = addresses
                touched |= addresses
                candidate = self._can_serve and is_candidate(service, self._catalog.slices(key), self._node)
                for address in addresses:
                    self._owners.setdefault(address, {})[key] = candidate
        return touched

    def _read_interfaces(self) -> set[bytes]:
        """Reads the machine's interfaces if that is due. Returns the addresses to place again."""
        if not self._owners:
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
        before, self._interfaces = self._interfaces, Interfaces.read()
        failed, self._failed = self._failed, {}
        return set(self._owners) if failed or before != self._interfaces else set()

    def _notified(self, message: bytes) -> None:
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

    def _place(self, address: bytes) -> None:
        before = self._places.pop(address, "")
        if isinstance(before, Link) and before in self._speakers:
            self._speakers[before].set(address, known=False, wanted=False)
        if address not in self._owners:
            return
        place = self._interfaces.link_for(address)
        if isinstance(place, Link):
            place = self._open(place) or place
        self._places[address] = place
        if isinstance(place, Link):
            self._speakers[place].set(address, known=True, wanted=all(self._owners[address].values()))
        elif place != before:
            message = f"node {self._node} cannot announce {ip_address(address)}: {place}"
            self._tell(address, "Warning", "CannotAnnounce", message)

    def _open(self, link: Link) -> str:
        """Starts a speaker on the link unless it has one. Returns why it can have none, or ""."""
        if link not in self._speakers and link not in self._failed:
            try:
                self._speakers[link] = Speaker(link, self._wake.set, self._alarm)
            except OSError as error:
                self._fail(link, error)
        return self._failed.get(link, "")

    def _fail(self, link: Link, error: Exception) -> None:
        remedy = ". The agent needs CAP_NET_RAW" if isinstance(error, PermissionError) else ""
        self._failed[link] = f"its sockets on {link.name} fail: {error}{remedy}"
        self._read_later(_AGAIN_S)

    async def _tend_speakers(self) -> None:
        for link, speaker in list(self._speakers.items()):
            error = speaker.error
            try:
                speaker.commit()
            except OSError as refused:
                error = refused
            if error is not None:
                log.error("cannot announce addresses", error, interface=link.name)
                self._fail(link, error)
                for address in [address for address, place in self._places.items() if place == link]:
                    self._place(address)
            if speaker.is_idle:
                await self._close(link)
            else:
                self._report(link, speaker.standing)

    async def _close(self, link: Link) -> None:
        self._reported.pop(link, None)
        await asyncio.shield(self._speakers.pop(link).close())

    # -- events ----------------------------------------------------------------------------------

    def _report(self, link: Link, now: Standing) -> None:
        before = self._reported.get(link, Standing({}, {}))
        self._reported[link] = now
        for address in addresses_in(without(now.held, before.held)):
            message = f"node {self._node} announces {ip_address(address)} on {link.name}"
            self._tell(address, "Normal", "Announcing", message)
        for address in addresses_in(without(before.held, now.held)):
            message = f"node {self._node} no longer announces {ip_address(address)}"
            self._tell(address, "Normal", "StoppedAnnouncing", message)
        for address in addresses_in(without(now.unheld, before.unheld)):
            message = f"no node announces {ip_address(address)}: {_NO_ENDPOINT}"
            self._tell(address, "Warning", "NotAnnounced", message)

    def _tell(self, address: bytes, kind: str, reason: str, message: str) -> None:
        for key in self._owners.get(address, ()):
            self._event(key, kind, reason, message)

    def _health_port(self, key: ServiceKey, port: int, why: str) -> None:
        where = f"health checks on port {port}"
        if why:
            self._event(key, "Warning", "NodePortTaken", f"node {self._node} cannot answer {where}: {why}")
        else:
            self._event(key, "Normal", "NodePortServed", f"node {self._node} answers {where} again")

    def _event(self, key: ServiceKey, kind: str, reason: str, message: str) -> None:
        if (service := self._catalog.service(key)) is not None:
            log.info(message, service="/".join(key))
            self._record(service, RecordEvent(kind, reason, message, ""))

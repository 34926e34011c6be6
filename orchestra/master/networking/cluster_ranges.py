"""Settles the cluster's address ranges when a master starts, and follows their changes while it runs."""

import asyncio
import hashlib
import os
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Final

from orchestra.aio.backoff import Backoff
from orchestra.base.addresses import LOOPBACK_BLOCKS
from orchestra.base.errors import (
    AlreadyExists,
    DeadlineExceeded,
    Forbidden,
    NotFound,
    OrchestraError,
    Unavailable,
)
from orchestra.base.log import get_logger
from orchestra.base.system.local_sockets import machine_addresses
from orchestra.master.networking import machine_networks, range_choice
from orchestra.master.settings import MasterSettings, host_of
from orchestra.objects.kinds import SERVICE_CIDR
from orchestra.objects.network.ranges import KUBERNETES, POOL, ClusterRanges, joined, pool_networks, ranges_of
from orchestra.objects.validation.addresses import ip_problem
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.store.informer import Informer
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.authors import EXEMPT, writing_as

if TYPE_CHECKING:
    from orchestra.pb import networking

log = get_logger("master")

# The prefix of the name under which a new cluster reserves ranges that it has not stored yet.
_FOUNDING: Final = "new"


class MasterNetwork:
    """A master's view of the cluster's pod and service ranges.

    In a new cluster, the first master that can write stores its choice, and the others adopt it.
    """

    def __init__(self, objects: ObjectStore, settings: MasterSettings, keys: MasterKeys) -> None:
        # The master itself writes here, so the checks that apply to callers are left out.
        self._objects = objects.guarded(())
        self._settings = settings
        self._keys = keys
        self._reservations = machine_networks.Reservations()
        self._is_settled = False
        self.ranges = ClusterRanges()
        # Masters that found a cluster together share this name, so that they do not avoid each other's
        # ranges.
        shared = sorted(settings.initial_cluster.values()) or sorted(settings.etcd) or os.urandom(16).hex()
        self._founding = _FOUNDING + hashlib.sha256(str(shared).encode()).hexdigest()[:12]

    def close(self) -> None:
        """Releases the ranges, so that other clusters on this machine may choose them."""
        self._reservations.close()

    def own_addresses(self) -> list[str]:
        """The machine's addresses without virtual IPs and those of an agent, such as its pods' gateway."""
        inner = (*self.ranges.pods, *self.ranges.services, *pool_networks(self.ranges.pool))
        lasting = (each for each in machine_addresses() if each not in self._settings.virtual_ips)
        return [each for each in lasting if not any(ip_address(each) in block for block in inner)]

    async def settle(self) -> None:
        """Reads the cluster's ranges, and chooses and stores them first if it has none.

        Raises: ApiError from the store; OrchestraError for a flag that conflicts with the cluster or the
        machine.
        """
        with writing_as(EXEMPT):
            await self._settle()

    async def _settle(self) -> None:
        asked = self._settings.ranges
        try:
            default = await self._objects.get(SERVICE_CIDR, "", KUBERNETES)
        except NotFound:
            default = await self._found()
        range_choice.check_agrees(asked, ranges_of(default))
        if asked.pool:
            try:
                default = await self._objects.mutate(
                    SERVICE_CIDR,
                    "",
                    KUBERNETES,
                    lambda live: live.metadata.annotations.update({POOL: asked.pool}),
                )
            except Forbidden as error:
                raise OrchestraError(f"--load-balancer-pool: {error}") from None
        self._changed(None, default)
        self._is_settled = True

    async def settle_later(self) -> None:
        """Repeats settle() until the store answers, then waits until cancelled. Raises: OrchestraError."""
        backoff = Backoff(20, 200, rng=self._objects.rng)
        while not self._is_settled:
            try:
                await self.settle()
            except (Unavailable, DeadlineExceeded) as error:
                log.debug("cannot settle the cluster's ranges yet", why=error)
                await asyncio.sleep(backoff.next_ms() / 1000)
        await asyncio.Event().wait()

    async def follow(self) -> None:
        """Keeps this master's certificate and reservations current, until cancelled."""
        informer = Informer(self._objects, SERVICE_CIDR)
        informer.subscribe(self._changed)
        await informer.run()

    def take(self, ranges: ClusterRanges) -> None:
        """Takes the cluster's ranges, and puts the Service `kubernetes` into this master's certificate."""
        if ranges != self.ranges:
            self.ranges = ranges
            self._keys.set_service_hosts(_service_hosts(ranges))

    async def _found(self) -> "networking.ServiceCIDR":
        routes = machine_networks.routes()
        own = machine_addresses()
        if not ip_problem(host := host_of(self._settings.api_address(0)).strip("[]")):
            own.insert(0, host)
            routes.append(machine_networks.Route(ip_network(host), "the master's address"))
        # The Service `kubernetes` needs the master's family to be the primary one. Pods keep IPv4 if the
        # machine has it.
        versions = (
            list(dict.fromkeys(ip_address(each).version for each in own)) if own and ":" in own[0] else [4]
        )
        async with machine_networks.turn_to_choose():
            others = [block for block, cluster in machine_networks.reserved() if cluster != self._founding]
            ranges, notes = range_choice.choose(self._settings.ranges, versions, routes, others)
            self._reservations.hold(self._founding, (*ranges.pods, *ranges.services))
        try:
            default = await self._objects.create(ranges.service_cidr())
        except AlreadyExists:
            return await self._objects.get(SERVICE_CIDR, "", KUBERNETES)
        for note in notes:
            log.info(note)
        return default

    def _changed(self, old: "networking.ServiceCIDR | None", new: "networking.ServiceCIDR | None") -> None:
        if new is None or new.metadata.name != KUBERNETES or (ranges := ranges_of(new)) == self.ranges:
            return
        self.take(ranges)
        log.info("ranges", pods=joined(ranges.pods), services=joined(ranges.services), domain=ranges.domain)
        own = new.metadata.uid[-12:]
        blocks = (*ranges.pods, *ranges.services)
        self._reservations.hold(own, blocks)
        # Routes through a gateway may be those of agents, to the pods of other nodes.
        if why := range_choice.overlap(
            ranges, [each for each in machine_networks.routes() if each.is_direct]
        ):
            log.warning(f"the cluster's {why}: change it with `orchestra edit servicecidr kubernetes`")
        for block, cluster in machine_networks.reserved():
            if cluster != own and not cluster.startswith(_FOUNDING) and any(map(block.overlaps, blocks)):
                log.warning(f"another cluster on this machine uses {block} too: only one can run agents here")


def _service_hosts(ranges: ClusterRanges) -> list[str]:
    """Returns the names and addresses by which pods call the Service `kubernetes`.

    A node without a pod network serves it at a loopback address that ends like the cluster IP.
    """
    parts = (KUBERNETES, "default", "svc", ranges.domain)
    (*_, high, low) = ranges.api_address.packed
    return [
        str(ranges.api_address),
        *(".".join(parts[: n + 1]) for n in range(len(parts))),
        *(f"127.{block}.{high}.{low}" for block in LOOPBACK_BLOCKS),
    ]

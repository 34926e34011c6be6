"""Loads or creates the cluster's address ranges when a master starts, and follows their changes.

The ranges for pods, Services and load balancers (the "pool"), and the DNS domain, are stored in the
ServiceCIDR named `kubernetes`. The master's TLS certificate depends on the ranges.

The master also reserves the pod and Service ranges on its machine, so that other clusters there choose
different ones.
"""

import asyncio
import hashlib
import os
from dataclasses import replace
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Final

from orchestra.aio.backoff import Backoff
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.authors import EXEMPT, writing_as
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
from orchestra.informers import Informer
from orchestra.master.networking import machine_networks, range_choice
from orchestra.master.settings import MasterSettings, host_of
from orchestra.objects.exposure.policy import NEW_POLICY
from orchestra.objects.kinds import SERVICE_CIDR
from orchestra.objects.network import sites
from orchestra.objects.network.ranges import (
    KUBERNETES,
    POOL,
    ClusterRanges,
    comma_separated,
    pool_networks,
    ranges_of,
)
from orchestra.objects.validation.addresses import ip_problem
from orchestra.security.access.keyring.master_keys import MasterKeys

if TYPE_CHECKING:
    from orchestra.pb import networking

log = get_logger("master")

# The prefix of the name under which a new cluster reserves ranges that it has not stored yet.
_PROVISIONAL_PREFIX: Final = "new"


class MasterNetwork:
    """A master's view of the cluster's pod and service ranges.

    In a new cluster, the first master that can write stores its choice, and the others adopt it.
    """

    def __init__(self, objects: ObjectStore, settings: MasterSettings, keys: MasterKeys) -> None:
        # No guards are needed, because any master may store the ranges, not only the leader.
        self._objects = objects.guarded(guards=())
        self._settings = settings
        self._keys = keys
        self._reservations = machine_networks.Reservations()
        self._is_initialized = False
        self.ranges = ClusterRanges()
        # The cluster's name in reservations until the ranges are stored. Masters that start a new cluster
        # together compute the same name, so none mistakes another's reservation for a different cluster's.
        # It is a hash of the list of initial masters, or of the addresses of an external etcd.
        shared = sorted(settings.initial_cluster.values()) or sorted(settings.etcd) or os.urandom(16).hex()
        self._provisional_name = _PROVISIONAL_PREFIX + hashlib.sha256(str(shared).encode()).hexdigest()[:12]

    def close(self) -> None:
        """Releases the ranges, so that other clusters on this machine may choose them."""
        self._reservations.close()

    def own_addresses(self) -> list[str]:
        """Returns the machine's addresses, except virtual IPs and those in the cluster's own ranges."""
        cluster_blocks = (*self.ranges.pods, *self.ranges.services, *pool_networks(self.ranges.pool))
        permanent = (each for each in machine_addresses() if each not in self._settings.virtual_ips)
        return [each for each in permanent if not any(ip_address(each) in block for block in cluster_blocks)]

    async def initialize(self) -> None:
        """Reads the cluster's ranges, and chooses and stores them first if it has none.

        Raises: ApiError from the store; OrchestraError for a flag that conflicts with the cluster or the
        machine.
        """
        await self._objects.guarded_store.barrier.wait()
        # These writes bypass admission webhooks and admission policies.
        with writing_as(EXEMPT):
            await self._initialize()

    async def _initialize(self) -> None:
        requested = self._settings.ranges
        try:
            service_cidr = await self._objects.get(SERVICE_CIDR, "", KUBERNETES)
        except NotFound:
            service_cidr = await self._create_ranges()
        range_choice.check_flags_match(requested, ranges_of(service_cidr))
        encryption = ranges_of(service_cidr).encryption or sites.OFF
        if requested.encryption not in ("", encryption):
            log.warning(
                f"--encryption applies only to a new cluster, and this one has {encryption}: "
                f"change it with `orchestra mesh encrypt {requested.encryption}`"
            )
        if requested.pool:
            try:
                service_cidr = await self._objects.mutate(
                    SERVICE_CIDR,
                    "",
                    KUBERNETES,
                    lambda live: live.metadata.annotations.update({POOL: requested.pool}),
                )
            except Forbidden as error:
                raise OrchestraError(f"--load-balancer-pool: {error}") from None
        self._changed(None, service_cidr)
        self._is_initialized = True

    async def keep_initializing(self) -> None:
        """Retries `initialize` until it succeeds, then waits until cancelled. Raises: OrchestraError."""
        backoff = Backoff(initial_ms=20, limit_ms=200, rng=self._objects.rng)
        while not self._is_initialized:
            try:
                await self.initialize()
            except (Unavailable, DeadlineExceeded) as error:
                log.debug("cannot settle the cluster's ranges yet", why=error)
                await asyncio.sleep(backoff.next_ms() / 1000)
        await asyncio.Event().wait()

    async def follow(self) -> None:
        """Keeps this master's certificate and reservations current, until cancelled."""
        informer = Informer(self._objects, SERVICE_CIDR)
        informer.subscribe(self._changed)
        await informer.run()

    async def _create_ranges(self) -> "networking.ServiceCIDR":
        """Chooses and stores a new cluster's ranges. If another master was first, returns its choice."""
        ranges = await self.choose_ranges()
        service_cidr = replace(ranges, encryption=ranges.encryption or sites.SITES).service_cidr()
        service_cidr.metadata.annotations.update(NEW_POLICY)
        try:
            return await self._objects.create(service_cidr)
        except AlreadyExists:
            return await self._objects.get(SERVICE_CIDR, "", KUBERNETES)

    async def choose_ranges(self) -> ClusterRanges:
        """Chooses ranges from the flags and this machine's networks, and reserves them here."""
        routes = machine_networks.routes()
        addresses = machine_addresses()
        # The host at which other machines reach this master. The port is a placeholder.
        host = host_of(self._settings.api_address(port=0)).strip("[]")
        if not ip_problem(host):
            addresses.insert(0, host)
            routes.append(machine_networks.KernelRoute(ip_network(host), "the master's address"))
        own_address = ip_address(addresses[0] if addresses else "127.0.0.1")
        ip_versions = range_choice.default_versions(own_address)
        async with machine_networks.range_choice_lock():
            others = [
                block
                for block, cluster in machine_networks.reserved_ranges()
                if cluster != self._provisional_name
            ]
            ranges, notes = range_choice.choose(self._settings.ranges, ip_versions, routes, others)
            self._reservations.hold(self._provisional_name, (*ranges.pods, *ranges.services))
        for note in notes:
            log.info(note)
        return range_choice.with_api_family(ranges, own_address)

    def _changed(self, old: "networking.ServiceCIDR | None", new: "networking.ServiceCIDR | None") -> None:
        """Applies changed ranges, reserves them on this machine, and warns of overlaps."""
        if new is None or new.metadata.name != KUBERNETES:
            return
        ranges = ranges_of(new)
        if ranges == self.ranges:
            return
        self.ranges = ranges
        self._keys.set_service_hosts(_service_hosts(ranges))
        log.info(
            "ranges",
            pods=comma_separated(ranges.pods),
            services=comma_separated(ranges.services),
            domain=ranges.domain,
        )
        # All masters of the cluster derive the same name for their reservations.
        own_cluster = new.metadata.uid[-12:]
        blocks = (*ranges.pods, *ranges.services)
        self._reservations.hold(own_cluster, blocks)
        # Check only the directly attached networks. A route through a gateway may be the cluster's own route
        # to another node's pods, which always overlaps the pod range.
        direct_routes = [each for each in machine_networks.routes() if each.is_direct]
        if overlap := range_choice.describe_overlap(ranges, direct_routes):
            log.warning(f"the cluster's {overlap}: change it with `orchestra edit servicecidr kubernetes`")
        for block, cluster in machine_networks.reserved_ranges():
            if (
                cluster != own_cluster
                and not cluster.startswith(_PROVISIONAL_PREFIX)
                and any(map(block.overlaps, blocks))
            ):
                log.warning(f"another cluster on this machine uses {block} too: only one can run agents here")


def _service_hosts(ranges: ClusterRanges) -> list[str]:
    """Returns the names and addresses by which pods call the Service `kubernetes`.

    Unlike in Kubernetes, some nodes cannot give pods their own IP addresses. Their pods reach Services
    through a proxy on loopback addresses: the cluster IP 10.96.0.1 becomes 127.N.0.1. N may be any number in
    LOOPBACK_BLOCKS, so the addresses for all of them are included.
    """
    parts = (KUBERNETES, "default", "svc", ranges.domain)
    cluster_ip = ranges.api_address
    (*_, high, low) = cluster_ip.packed
    return [
        str(cluster_ip),
        *(".".join(parts[: n + 1]) for n in range(len(parts))),
        *(f"127.{block}.{high}.{low}" for block in LOOPBACK_BLOCKS),
    ]

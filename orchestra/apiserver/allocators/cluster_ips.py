"""Allocates cluster IPs to Services.

Each allocated address is recorded as an IPAddress object, which the transaction that writes the Service
creates or deletes. Addresses come from the ServiceCIDRs. A Service "holds" an address that is allocated to it
already, and so needs no new reservation.
"""

import random
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from ipaddress import ip_address
from itertools import islice

from orchestra.apiserver.encoding import ObjectDecoder, encode_for_storage
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.reservations import NO_RESERVATIONS, Reservation, ReservationSet
from orchestra.base.errors import Invalid, Violation, forbidden, invalid
from orchestra.objects.kinds import IP_ADDRESS, SERVICE, SERVICE_CIDR
from orchestra.objects.network import cluster_ips as rules
from orchestra.objects.network.ranges import (
    KUBERNETES,
    ClusterRanges,
    Network,
    comma_separated,
    ranges_of,
    service_networks,
)
from orchestra.objects.strategies.ip_address import parent_text
from orchestra.objects.validation.addresses import family_of
from orchestra.objects.validation.service_addresses import HEADLESS, address_path
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core, networking
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    KeyValue,
    Op,
    Range,
    Txn,
)

# This many random addresses are tried before all allocated ones are read. In a range that is 80 % full, one
# allocation in a thousand has to read them.
PROBES = 32
# After that read, the address is chosen among this many free ones, so that concurrent writers choose
# different ones.
_CHOICES = 256
_OUT_OF_RANGE_MESSAGE = "the provided network does not match the current range"
_PREFIX = IP_ADDRESS.prefix.encode()


async def service_cidrs(store: GuardedStore, decoder: ObjectDecoder) -> dict[str, networking.ServiceCIDR]:
    """Reads all ServiceCIDRs, and returns them by name."""
    prefix = SERVICE_CIDR.prefix.encode()
    found = await store.range(Range(prefix, prefix_end(prefix)))
    return {each.metadata.name: each for each in (decoder.decode(SERVICE_CIDR, kv) for kv in found.kvs)}


def _key(address: str) -> bytes:
    return _PREFIX + address.encode()


def _allocation_fields(spec: core.ServiceSpec) -> tuple[object, ...]:
    """Returns the fields of a Service that affect the allocation, for comparing two specs."""
    return (
        spec.clusterIP,
        spec.clusterIPs[:],
        spec.ipFamilies[:],
        spec.ipFamilyPolicy,
        spec.type == "ExternalName",
    )


class ClusterIpAllocator:
    """Chooses the cluster IPs of Services, and builds the reservations for their IPAddress objects.

    It allocates nothing until the ServiceCIDR `kubernetes` exists. The callback `prepare_create` takes an
    IPAddress that is about to be created, and returns it with a uid and a creationTimestamp.
    """

    def __init__(
        self,
        store: GuardedStore,
        decoder: ObjectDecoder,
        rng: random.Random,
        prepare_create: Callable[[networking.IPAddress], networking.IPAddress],
    ) -> None:
        self._store = store
        self._decoder = decoder
        self._rng = rng
        self._prepare_create = prepare_create

    async def plan(self, new: core.Service, old: core.Service | None) -> ReservationSet:
        """Sets the IP families and addresses of `new` in place. Returns the reservations to commit.

        Raises: Invalid, also for an address outside of the service ranges; Forbidden when all are taken.
        """
        if old is not None and _allocation_fields(new.spec) == _allocation_fields(old.spec):
            return NO_RESERVATIONS
        held = rules.addresses_of(old)
        acquired = []
        cidrs = {} if new.spec.type == "ExternalName" else await service_cidrs(self._store, self._decoder)
        if KUBERNETES in cidrs:
            ranges = ranges_of(cidrs[KUBERNETES])
            networks = service_networks(cidrs.values())
            errors = FieldErrors()
            rules.set_families(errors, new, networks)
            for index, address in enumerate(rules.addresses_of(new)):
                if address in held:
                    continue
                hint = f"leave it out, or use an address of {comma_separated(networks)}"
                if why := rules.why_address_forbidden(new, address, ranges):
                    errors.invalid(address_path(index), address, f"{why}: {hint}")
                elif not any(ip_address(address) in each for each in networks):
                    why = f"failed to allocate IP {address}: {_OUT_OF_RANGE_MESSAGE}: {hint}"
                    errors.invalid("spec.clusterIPs", list(rules.addresses_of(new)), why)
            if errors.violations:
                raise invalid(SERVICE.kind, new.metadata.name, errors.violations)
            acquired = await self._assign_addresses(new, held, ranges, networks)
        kept = rules.addresses_of(new)
        released = await self.release(new, (each for each in held if each not in kept))
        return ReservationSet(acquired=acquired, unconditional_ops=released)

    async def repair(self, service: core.Service) -> ReservationSet:
        """Like `plan`, for a stored Service that lacks its addresses or their IPAddress objects.

        An address is replaced if its IPAddress object has another owner, or if it has no such object and is
        not allowed as a cluster IP.
        """
        cidrs = await service_cidrs(self._store, self._decoder)
        spec = service.spec
        if KUBERNETES not in cidrs or spec.type == "ExternalName":
            return NO_RESERVATIONS
        ranges = ranges_of(cidrs[KUBERNETES])
        networks = service_networks(cidrs.values())
        held = []
        kept = []
        for address in rules.addresses_of(service):
            kv = await self._store.get(_key(address))
            if kv is not None and self._is_owned_by(kv, service):
                held.append(address)
            if address in held or (kv is None and not rules.why_address_forbidden(service, address, ranges)):
                kept.append(address)
        if spec.clusterIP != HEADLESS:
            spec.ClearField("clusterIP")
            spec.clusterIPs[:] = kept
        # No user is there to correct a stored Service, so errors are ignored. It gets the IP families for
        # which the cluster has a range.
        rules.set_families(FieldErrors(), service, networks)
        return ReservationSet(acquired=await self._assign_addresses(service, held, ranges, networks))

    async def release(self, service: core.Service, addresses: Iterable[str]) -> list[Op]:
        """Returns the operations that delete the addresses' IPAddress objects, if the Service owns them."""
        found = [await self._store.get(_key(address)) for address in addresses]
        return [
            Txn(
                [Compare(kv.key, CompareTarget.CREATE, CompareResult.EQUAL, kv.create_revision)],
                [DeleteRange(kv.key)],
            )
            for kv in found
            if kv is not None and self._is_owned_by(kv, service)
        ]

    def _is_owned_by(self, kv: KeyValue, service: core.Service) -> bool:
        owner = rules.owning_service(self._decoder.decode(IP_ADDRESS, kv))
        return owner == (service.metadata.namespace, service.metadata.name)

    async def _assign_addresses(
        self, service: core.Service, held: Sequence[str], ranges: ClusterRanges, networks: Sequence[Network]
    ) -> list[Reservation]:
        """Gives the Service an address for each of its IP families, and reserves those not in `held`."""
        spec = service.spec
        reservations = list[Reservation]()
        if spec.clusterIP == HEADLESS:
            spec.clusterIPs[:] = [HEADLESS]
            return reservations
        requested = {family_of(address): address for address in rules.addresses_of(service)}
        del spec.clusterIPs[:]
        for index, family in enumerate(spec.ipFamilies):
            fitting = [each for each in networks if f"IPv{each.version}" == family]
            address = requested.get(family) or await self._pick_free_address(
                service, fitting, str(ranges.api_address)
            )
            spec.clusterIPs.append(address)
            if address not in held:
                record = encode_for_storage(self._prepare_create(rules.build_ip_address(service, address)))
                # If another write takes a requested address first, the user gets this error. For a randomly
                # chosen address `conflict_error` is None, and the write is retried with a new one.
                conflict_error = (
                    partial(self._already_allocated_error, service, index) if family in requested else None
                )
                reservations.append(Reservation(_key(address), record, conflict_error))
        spec.clusterIP = spec.clusterIPs[0]
        return reservations

    async def _pick_free_address(
        self, service: core.Service, networks: Sequence[Network], reserved: str
    ) -> str:
        """Returns an address that is free now. If another write takes it first, this write's commit fails.

        reserved: the address of the Service `kubernetes`, which is never chosen.
        """
        for network in self._rng.choices(networks, [each.num_addresses for each in networks], k=PROBES):
            # KEP-3070 splits a range into two bands, given here as ranges of offsets. Band 0 is for dynamic
            # allocation. Band 1 is left to Services that specify their cluster IP, until band 0 is full.
            band = rules.allocation_bands(network)[0]
            address = str(network[self._rng.randrange(band.start, band.stop)])
            found = await self._store.range(Range(_key(address), count_only=True, serializable=True))
            if not found.count and address != reserved:
                return address
        found = await self._store.range(Range(_PREFIX, prefix_end(_PREFIX), keys_only=True))
        taken = {_key(reserved), *(kv.key for kv in found.kvs)}
        for band_index in (0, 1):
            addresses = (
                str(each[offset]) for each in networks for offset in rules.allocation_bands(each)[band_index]
            )
            if free := list(islice((each for each in addresses if _key(each) not in taken), _CHOICES)):
                return self._rng.choice(free)
        name = service.metadata.name
        raise forbidden(
            SERVICE.resource,
            name,
            f"no cluster IP of {comma_separated(networks)} is free: "
            "delete a Service, or create a ServiceCIDR with another range",
        )

    def _already_allocated_error(self, service: core.Service, index: int, kv: KeyValue) -> Invalid:
        record = self._decoder.decode(IP_ADDRESS, kv)
        address = record.metadata.name
        holder = parent_text(record)
        why = f'Invalid value: "{address}": provided IP is already allocated (by {holder})'
        return invalid(SERVICE.kind, service.metadata.name, [Violation(address_path(index), why)])

"""The load balancer controller: assigns IP addresses to Services of type LoadBalancer.

Unlike Kubernetes, Orchestra needs no cloud provider for this. The addresses come from a *pool*, which is set
by the masters' flag `--load-balancer-pool` and stored in an annotation of the default ServiceCIDR. An address
is allocated exactly as long as a Service has it in its status, so no address can leak. A Service *needs* a
pool address if it has the type LoadBalancer and no loadBalancerClass.

When the pool changes, its previous ranges are stored as the *former pool*, in the annotation FORMER_POOL,
until all Services have been moved out of them. A Service with a *foreign* address, which is outside both
pools, belongs to another controller, such as MetalLB or a cloud provider's, and is left alone.

In names here, "ingress" means a Service's `status.loadBalancer.ingress`, and not an Ingress object.
"""

from collections.abc import Sequence
from functools import partial

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import ApiError
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    key_of,
)
from orchestra.features.load_balancers.plan import (
    PoolObserved,
    has_foreign_ingress,
    ingress_addresses,
    is_within,
    needs_pool_address,
    parse_addresses,
    plan,
)
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import IP_ADDRESS, NODE, SERVICE, SERVICE_CIDR, name_of
from orchestra.objects.network.published_ports import PENDING_ADVICE
from orchestra.objects.network.ranges import FORMER_POOL, KUBERNETES, Address, Span, parse_pool, ranges_of
from orchestra.pb import core, networking

# The index of Services by their load balancer and external IPs, and of nodes by their addresses.
_BY_ADDRESS = "external address"
# The index of Services by their spec.loadBalancerIP.
_BY_REQUESTED_ADDRESS = "requested address"
# The (namespace, name) of the default ServiceCIDR, which is named "kubernetes". It is also the queue key for
# removing the former pool, and cannot collide with the key of a Service, because its namespace is empty.
_POOL_KEY = ("", KUBERNETES)
_NO_POOL = (
    "The cluster has no addresses for load balancers: start a master with --load-balancer-pool. "
    f"{PENDING_ADVICE}"
)


def _external_addresses(service: core.Service) -> list[str]:
    return [str(each) for each in (*ingress_addresses(service), *parse_addresses(service.spec.externalIPs))]


def _requested_addresses(service: core.Service) -> list[str]:
    return [
        str(each) for each in parse_addresses([service.spec.loadBalancerIP]) if needs_pool_address(service)
    ]


def _used_or_requested_addresses(service: core.Service | None) -> set[str]:
    return set() if service is None else {*_external_addresses(service), *_requested_addresses(service)}


class LoadBalancersReconciler:
    """Assigns pool addresses to Services.

    Concurrent reconciles never assign the same address, because it is reserved in memory before the write.
    """

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        # The Service for which each address is reserved, until the cache shows the write or the write fails.
        self._reserved: dict[Address, Key] = {}
        self._recorder = context.recorder("service-controller")
        self._services = context.informers.of(SERVICE)
        self._nodes = context.informers.of(NODE)
        self._ip_addresses = context.informers.of(IP_ADDRESS)
        self._cidrs = context.informers.of(SERVICE_CIDR)
        self.informers = (self._services, self._nodes, self._ip_addresses, self._cidrs)
        # The ranges of the pool and of the former pool, each as its first and its last address.
        self._spans: list[Span] = []
        self._former_spans: list[Span] = []
        # The address that was assigned last, by IP version. The search for a free one continues from there.
        self._last_assigned: dict[int, Address] = {}
        # The Services that lack an address, each with the reason that its last event reported.
        self._pending: dict[Key, str] = {}
        self._services.add_index(_BY_ADDRESS, _external_addresses)
        self._services.add_index(_BY_REQUESTED_ADDRESS, _requested_addresses)
        self._nodes.add_index(_BY_ADDRESS, lambda node: [each.address for each in node.status.addresses])
        self._services.subscribe(self._service_changed)
        self._nodes.subscribe(self._node_changed)
        self._ip_addresses.subscribe(self._ip_address_changed)
        self._cidrs.subscribe(self._pool_changed)

    def all_keys(self) -> list[Key]:
        """Returns the keys to reconcile when the controller starts or the pool changes.

        These are the Services that need a pool address, and `_POOL_KEY` if there is a former pool.
        """
        keys = [key_of(service) for service in self._services.list() if needs_pool_address(service)]
        return [*keys, _POOL_KEY] if self._former_spans else keys

    def _pool_changed(self, old: networking.ServiceCIDR | None, new: networking.ServiceCIDR | None) -> None:
        if new is not None and new.metadata.name == KUBERNETES:
            self._spans = parse_pool(ranges_of(new).pool)
            self._former_spans = parse_pool(new.metadata.annotations.get(FORMER_POOL, ""))
            for key in self.all_keys():
                self.queue.add(key)

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        if new is not None and needs_pool_address(new):
            self.queue.add(key_of(new))
        elif old is not None:
            self._pending.pop(key_of(old), None)
        if _used_or_requested_addresses(old) - _used_or_requested_addresses(new):
            # An address has become free.
            self._retry_pending()
            if self._former_spans:
                self.queue.add(_POOL_KEY)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        """Handles a change of a Node, which may free an address of the pool."""
        if (
            self._pending
            and old is not None
            and (new is None or old.status.addresses != new.status.addresses)
        ):
            self._retry_pending()

    def _ip_address_changed(self, old: networking.IPAddress | None, new: networking.IPAddress | None) -> None:
        """Handles a change of an IPAddress, whose deletion may free an address of the pool."""
        if new is None:
            self._retry_pending()

    def _retry_pending(self) -> None:
        if self._spans:
            for key in self._pending:
                self.queue.add(key)

    def _other_user_of(self, service: core.Service, address: Address) -> str:
        """Describes the other object that uses an address. Returns "" if the Service may have the address.

        A Service that already has the address loses it only to another Service that also has it in its
        status. That conflict is won by the Service that was written earlier (the lower resourceVersion).
        """
        text = str(address)
        has_address = address in ingress_addresses(service)
        for other in self._services.by_index(_BY_ADDRESS, text):
            is_earlier = int(other.metadata.resourceVersion) < int(service.metadata.resourceVersion)
            if other is not service and (
                not has_address or (is_earlier and address in ingress_addresses(other))
            ):
                return f"service {name_of(other)}"
        if has_address:
            return ""
        reserved_for = self._reserved.get(address, key_of(service))
        if reserved_for != key_of(service):
            return f"service {'/'.join(reserved_for)}"
        if nodes := self._nodes.by_index(_BY_ADDRESS, text):
            return f"node {name_of(nodes[0])}"
        return "an IPAddress object" if self._ip_addresses.get(namespace="", name=text) is not None else ""

    def _is_requested(self, address: Address) -> bool:
        """Whether a Service has the address as its loadBalancerIP. `plan` then does not count it as free."""
        return bool(self._services.by_index(_BY_REQUESTED_ADDRESS, str(address)))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Writes the Service's addresses to its status, or records an event about why it has none."""
        if key == _POOL_KEY:
            await self._forget_former_pool()
            return DONE
        service = self._services.get(*key)
        if service is None or not needs_pool_address(service) or not service.spec.ipFamilies:
            return DONE
        if not self._spans or has_foreign_ingress(service, [*self._spans, *self._former_spans]):
            # There is no pool, or another controller has assigned the Service's address.
            self._set_pending_reason(service, "" if service.status.loadBalancer.ingress else _NO_POOL)
            return DONE
        pool = PoolObserved(
            spans=self._spans,
            other_user_of=partial(self._other_user_of, service),
            is_requested=self._is_requested,
            last_assigned=self._last_assigned,
        )
        addresses, why = plan(service, pool)
        self._set_pending_reason(service, why)
        current = ingress_addresses(service)
        if addresses != current:
            status = copy_of(service.status)
            status.ClearField("loadBalancer")
            for address in addresses:
                status.loadBalancer.ingress.add(ip=str(address), ipMode="VIP")
            await self._write(service, status, [each for each in addresses if each not in current])
        return DONE

    async def _forget_former_pool(self) -> None:
        """Removes the annotation FORMER_POOL, unless a Service still has to move to the current pool."""
        default_cidr = self._cidrs.get(*_POOL_KEY)
        if default_cidr is None or FORMER_POOL not in default_cidr.metadata.annotations:
            return
        if self._spans and any(map(self._has_to_move, self._services.list())):
            return
        wanted = copy_of(default_cidr)
        del wanted.metadata.annotations[FORMER_POOL]
        await self._objects.update(wanted)

    def _has_to_move(self, service: core.Service) -> bool:
        if not needs_pool_address(service) or has_foreign_ingress(
            service, [*self._spans, *self._former_spans]
        ):
            return False
        return not all(is_within(each, self._spans) for each in ingress_addresses(service))

    async def _write(self, service: core.Service, status: core.ServiceStatus, new: Sequence[Address]) -> None:
        """Writes a Service's status. The `new` addresses stay reserved until the cache shows the write."""
        self._reserved.update(dict.fromkeys(new, key_of(service)))
        try:
            # The write is conditional on the resourceVersion, because the Service's type may have changed.
            wanted = core.Service(metadata=service.metadata, status=status)
            written = await self._objects.update(wanted, subresource="status")
            for address in new:
                self._last_assigned[address.version] = address
                self._recorder.record(service, "Normal", "IPAllocated", f"Assigned the address {address}")
            await self._services.wait_revision(int(written.metadata.resourceVersion))
        except ApiError:
            # Another Service may have been refused these addresses while they were reserved.
            self._retry_pending()
            raise
        finally:
            for address in new:
                del self._reserved[address]

    def _set_pending_reason(self, service: core.Service, why: str) -> None:
        """Records why a Service lacks an address, with an event if the reason is new. "" clears it."""
        key = key_of(service)
        if not why:
            self._pending.pop(key, None)
        elif self._pending.get(key) != why:
            self._pending[key] = why
            self._recorder.record(service, "Warning", "AllocationFailed", why)

"""The load balancer controller: gives Services of type LoadBalancer addresses of the cluster's pool.

An address is taken while a Service has it in its status, so none can leak. The agents announce it.
A Service that another controller has given an address, such as MetalLB or a cloud's, is left alone.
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
from orchestra.control.controllers.network.plans.load_balancers import (
    PoolObserved,
    has_foreign_ingress,
    ingress_of,
    is_ours,
    is_within,
    parsed,
    plan,
)
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import IP_ADDRESS, NODE, SERVICE, SERVICE_CIDR, ApiObject, name_of
from orchestra.objects.network.ranges import FORMER_POOL, KUBERNETES, Address, Span, parse_pool, ranges_of
from orchestra.pb import core, networking

_BY_ADDRESS = "outer address"
_BY_WISH = "wished address"
# The key under which the former pool is forgotten. No Service has it, because it has no namespace.
_POOL_KEY = ("", KUBERNETES)
_NO_POOL = "The cluster has no addresses for load balancers: start a master with --load-balancer-pool"


def _outer(service: core.Service) -> list[str]:
    return [str(each) for each in (*ingress_of(service), *parsed(service.spec.externalIPs))]


def _wished(service: core.Service) -> list[str]:
    return [str(each) for each in parsed([service.spec.loadBalancerIP]) if is_ours(service)]


def _mentioned(service: core.Service | None) -> set[str]:
    return set() if service is None else {*_outer(service), *_wished(service)}


class LoadBalancersReconciler:
    """Assigns pool addresses to Services. None is given twice, because a chosen one is held at once."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.objects.rng)
        self._objects = context.objects
        # The Service of each address that is chosen, until the cache shows the write or that has failed.
        self._chosen: dict[Address, Key] = {}
        self._recorder = context.recorder("service-controller")
        self._services = context.informers.of(SERVICE)
        self._nodes = context.informers.of(NODE)
        self._records = context.informers.of(IP_ADDRESS)
        self._cidrs = context.informers.of(SERVICE_CIDR)
        self.informers = (self._services, self._nodes, self._records, self._cidrs)
        self._spans: list[Span] = []
        # The addresses that were in the pool, and that Services may still have.
        self._former_spans: list[Span] = []
        self._last: dict[int, Address] = {}
        # Why each Service lacks an address, as its last event says.
        self._pending: dict[Key, str] = {}
        self._services.add_index(_BY_ADDRESS, _outer)
        self._services.add_index(_BY_WISH, _wished)
        self._nodes.add_index(_BY_ADDRESS, lambda node: [each.address for each in node.status.addresses])
        self._services.subscribe(self._service_changed)
        self._nodes.subscribe(self._user_changed)
        self._records.subscribe(self._user_changed)
        self._cidrs.subscribe(self._pool_changed)

    def all_keys(self) -> list[Key]:
        """Every Service that is to have an address, and the former pool if there is one."""
        keys = [key_of(service) for service in self._services.list() if is_ours(service)]
        return [*keys, _POOL_KEY] if self._former_spans else keys

    def _pool_changed(self, old: networking.ServiceCIDR | None, new: networking.ServiceCIDR | None) -> None:
        if new is not None and new.metadata.name == KUBERNETES:
            self._spans = parse_pool(ranges_of(new).pool)
            self._former_spans = parse_pool(new.metadata.annotations.get(FORMER_POOL, ""))
            for key in self.all_keys():
                self.queue.add(key)

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        if new is not None and is_ours(new):
            self.queue.add(key_of(new))
        elif old is not None:
            self._pending.pop(key_of(old), None)
        if _mentioned(old) - _mentioned(new):
            self._retry_pending()
            if self._former_spans:
                self.queue.add(_POOL_KEY)

    def _user_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if new is None:
            self._retry_pending()

    def _retry_pending(self) -> None:
        for key in self._pending if self._spans else ():
            self.queue.add(key)

    def _user_of(self, service: core.Service, address: Address) -> str:
        """Returns a description of what else uses an address, or "" if the Service may have it.

        A Service that has the address already loses it only to another Service that has it in its status too.
        Of those two, the one that was written later gives way.
        """
        text = str(address)
        has_it = address in ingress_of(service)
        for other in self._services.by_index(_BY_ADDRESS, text):
            is_earlier = int(other.metadata.resourceVersion) < int(service.metadata.resourceVersion)
            if other is not service and (not has_it or (is_earlier and address in ingress_of(other))):
                return f"service {name_of(other)}"
        if has_it:
            return ""
        if (chosen_for := self._chosen.get(address, key_of(service))) != key_of(service):
            return f"service {'/'.join(chosen_for)}"
        if nodes := self._nodes.by_index(_BY_ADDRESS, text):
            return f"node {name_of(nodes[0])}"
        return "an IPAddress object" if self._records.get("", text) is not None else ""

    def _is_wished(self, address: Address) -> bool:
        return bool(self._services.by_index(_BY_WISH, str(address)))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Writes the Service's addresses to its status, or says why it has none."""
        if key == _POOL_KEY:
            await self._forget_former_pool()
            return DONE
        service = self._services.get(*key)
        if service is None or not is_ours(service) or not service.spec.ipFamilies:
            return DONE
        if not self._spans or has_foreign_ingress(service, [*self._spans, *self._former_spans]):
            self._explain(service, "" if service.status.loadBalancer.ingress else _NO_POOL)
            return DONE
        pool = PoolObserved(self._spans, partial(self._user_of, service), self._is_wished, self._last)
        addresses, why = plan(service, pool)
        self._explain(service, why)
        if addresses != (held := ingress_of(service)):
            status = copy_of(service.status)
            status.ClearField("loadBalancer")
            for address in addresses:
                status.loadBalancer.ingress.add(ip=str(address), ipMode="VIP")
            await self._write(service, status, [each for each in addresses if each not in held])
        return DONE

    async def _forget_former_pool(self) -> None:
        """Removes the record of the former pool, unless a Service has yet to be moved out of it."""
        default = self._cidrs.get(*_POOL_KEY)
        if default is None or FORMER_POOL not in default.metadata.annotations:
            return
        if self._spans and any(map(self._has_to_move, self._services.list())):
            return
        wanted = copy_of(default)
        del wanted.metadata.annotations[FORMER_POOL]
        await self._objects.update(wanted)

    def _has_to_move(self, service: core.Service) -> bool:
        if not is_ours(service) or has_foreign_ingress(service, [*self._spans, *self._former_spans]):
            return False
        return not all(is_within(each, self._spans) for each in ingress_of(service))

    async def _write(self, service: core.Service, status: core.ServiceStatus, new: Sequence[Address]) -> None:
        self._chosen.update(dict.fromkeys(new, key_of(service)))
        try:
            # The write carries the resourceVersion, because the Service may have another type by now.
            wanted = core.Service(metadata=service.metadata, status=status)
            written = await self._objects.update(wanted, subresource="status")
            for address in new:
                self._last[address.version] = address
                self._recorder.record(service, "Normal", "IPAllocated", f"Assigned the address {address}")
            await self._services.wait_revision(int(written.metadata.resourceVersion))
        except ApiError:
            # Another Service may have been turned away from these addresses.
            self._retry_pending()
            raise
        finally:
            for address in new:
                del self._chosen[address]

    def _explain(self, service: core.Service, why: str) -> None:
        key = key_of(service)
        if not why:
            self._pending.pop(key, None)
        elif self._pending.get(key) != why:
            self._pending[key] = why
            self._recorder.record(service, "Warning", "AllocationFailed", why)

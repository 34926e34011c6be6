"""The cluster IP repair controller: makes Services and their IPAddress objects consistent.

An IPAddress object is the *record* that a cluster IP is allocated, and its parentRef names the Service that
*holds* the address. Normally the write of a Service also writes its records. They become inconsistent when a
user deletes an IPAddress.
"""

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import Forbidden
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    key_of,
)
from orchestra.control.controllers.framework.writes import delete_options, unless_gone
from orchestra.informers import latest
from orchestra.objects.kinds import IP_ADDRESS, SERVICE, SERVICE_CIDR
from orchestra.objects.network.cluster_ips import (
    addresses_of,
    is_complete,
    is_created_by_allocator,
    owning_service,
)
from orchestra.objects.network.ranges import KUBERNETES
from orchestra.pb import networking

# The index of IPAddresses by `NAMESPACE/NAME` of their Service.
_BY_HOLDER = "holder"
# The delay before another attempt when no address could be allocated, as when the range is full.
_ALLOCATION_RETRY_NS = 60 * NS_PER_SECOND


def _holder(record: networking.IPAddress) -> list[str]:
    key = owning_service(record)
    return ["/".join(key)] if key is not None else []


class ClusterIpsReconciler:
    """Repairs Services' cluster IPs and IPAddress objects. A `Key` is a Service's (namespace, name)."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._recorder = context.recorder("ipallocator-repair-controller")
        self._services = context.informers.of(SERVICE)
        self._records = context.informers.of(IP_ADDRESS)
        self._cidrs = context.informers.of(SERVICE_CIDR)
        self._records.add_index(_BY_HOLDER, _holder)
        self._services.subscribe(lambda old, new: self.queue.add(key_of(latest(old, new))))
        self._records.subscribe(self._record_changed)
        self._cidrs.subscribe(self._ranges_changed)
        self.informers = (self._services, self._records, self._cidrs)

    def all_keys(self) -> list[Key]:
        return [key_of(service) for service in self._services.list()]

    def _record_changed(self, old: networking.IPAddress | None, new: networking.IPAddress | None) -> None:
        key = owning_service(latest(old, new))
        # A parentRef that a user wrote may lack the namespace or the name.
        if key is not None and all(key):
            self.queue.add(key)

    def _ranges_changed(self, old: networking.ServiceCIDR | None, new: networking.ServiceCIDR | None) -> None:
        for key in self.all_keys():
            self.queue.add(key)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Allocates the cluster IPs that the Service lacks, and frees the records that it does not use."""
        service = self._services.get(*key)
        records = self._records.by_index(_BY_HOLDER, "/".join(key))
        # A record's name is its address in canonical notation.
        ips_before = addresses_of(service)
        is_consistent = set(ips_before) == {record.metadata.name for record in records}
        if is_consistent and (service is None or is_complete(service)):
            return DONE
        if self._cidrs.get(namespace="", name=KUBERNETES) is None:
            # The default ServiceCIDR, "kubernetes", does not exist yet. Its creation queues all Services.
            return DONE
        # The mismatch may not be real, since one informer can lag behind the other. So `repair_cluster_ips`
        # reads the Service from the store, and only then adds missing cluster IPs and records.
        try:
            repaired = await unless_gone(self._objects.repair_cluster_ips(*key))
        except Forbidden as error:
            # No address could be allocated.
            if service is not None:
                self._recorder.record(service, "Warning", "ClusterIPNotAllocated", error.message)
            return ReconcileResult(requeue_after_ns=_ALLOCATION_RETRY_NS)
        ips_after = addresses_of(repaired)
        for record in records:
            # A record that a user has created is never deleted. The uid precondition protects a newer record
            # of the same name.
            if is_created_by_allocator(record) and record.metadata.name not in ips_after:
                await unless_gone(
                    self._objects.delete(IP_ADDRESS, "", record.metadata.name, delete_options(record))
                )
        if (
            service
            and repaired
            and repaired.metadata.uid == service.metadata.uid
            and ips_before
            and ips_after
            and ips_before[0] != ips_after[0]
        ):
            message = (
                f"The cluster IP {ips_before[0]} is taken or reserved: "
                f"the service has {ips_after[0]} in its place"
            )
            self._recorder.record(repaired, "Warning", "ClusterIPReplaced", message)
        return DONE

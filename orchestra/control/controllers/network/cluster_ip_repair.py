"""The repair controller: makes Services and IPAddresses agree.

Normally the write of a Service keeps its IPAddresses in step. The two differ after a master of version 0.3.0
has written or deleted a Service, and after a user has deleted an IPAddress.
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
from orchestra.objects.kinds import IP_ADDRESS, SERVICE, SERVICE_CIDR
from orchestra.objects.network.cluster_ips import addresses_of, holder_of, is_allocated, is_complete
from orchestra.objects.network.ranges import KUBERNETES
from orchestra.pb import networking
from orchestra.store.informer import latest

_BY_HOLDER = "holder"
_FULL_RETRY_NS = 60 * NS_PER_SECOND


def _holder(record: networking.IPAddress) -> list[str]:
    key = holder_of(record)
    return ["/".join(key)] if key is not None else []


class ClusterIpsReconciler:
    """Repairs the cluster IPs of Services and their IPAddress objects. Its keys are those of Services."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.objects.rng)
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
        """Returns every Service. A deleted one is queued by the handler of its leftover IPAddresses."""
        return [key_of(service) for service in self._services.list()]

    def _record_changed(self, old: networking.IPAddress | None, new: networking.IPAddress | None) -> None:
        key = holder_of(latest(old, new))
        if key is not None and all(key):
            self.queue.add(key)

    def _ranges_changed(self, old: networking.ServiceCIDR | None, new: networking.ServiceCIDR | None) -> None:
        for key in self.all_keys():
            self.queue.add(key)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Gives the Service the addresses that it lacks, and frees those that it does not use."""
        service = self._services.get(*key)
        records = self._records.by_index(_BY_HOLDER, "/".join(key))
        before = addresses_of(service)
        agree = set(before) == {record.metadata.name for record in records}
        if (agree and (service is None or is_complete(service))) or self._cidrs.get("", KUBERNETES) is None:
            return DONE
        # The caches may differ only because one is ahead of the other, so the stored Service decides.
        try:
            live = await unless_gone(self._objects.repair_cluster_ips(*key))
        except Forbidden as error:
            if service is not None:
                self._recorder.record(service, "Warning", "ClusterIPNotAllocated", error.message)
            return ReconcileResult(_FULL_RETRY_NS)
        after = addresses_of(live)
        for record in records:
            if is_allocated(record) and record.metadata.name not in after:
                await unless_gone(
                    self._objects.delete(IP_ADDRESS, "", record.metadata.name, delete_options(record))
                )
        if (
            service
            and live
            and live.metadata.uid == service.metadata.uid
            and before
            and after
            and before[0] != after[0]
        ):
            message = (
                f"The cluster IP {before[0]} is taken or reserved: the service has {after[0]} in its place"
            )
            self._recorder.record(live, "Warning", "ClusterIPReplaced", message)
        return DONE

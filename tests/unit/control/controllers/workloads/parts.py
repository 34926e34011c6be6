"""The parts of workload controllers on a store in memory, without a controller."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from orchestra.aio.supervisor import Supervisor
from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.control.controllers.framework.contract import ControllerContext, Key, key_of
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.control.controllers.workloads.backoff import PodBackoff
from orchestra.control.controllers.workloads.dependents import Dependents
from orchestra.control.controllers.workloads.plans.replica_sets import wanted_replicas
from orchestra.control.controllers.workloads.pod_control import PodControl
from orchestra.informers import Informers
from orchestra.objects.kinds import POD, REPLICA_SET
from orchestra.pb import apps, core
from tests.memory_store import MemoryStore
from tests.unit.control.controllers.cluster import RecordedEvents, replica_set


class Parts:
    """The parts for ReplicaSets, and one ReplicaSet `owner`."""

    def __init__(self) -> None:
        self.store = MemoryStore()
        self.objects = ObjectStore(self.store, clock=SystemClock())
        self.informers = Informers(self.objects)
        self.events = RecordedEvents()
        context = ControllerContext(
            self.objects,
            self.informers,
            Liveness(),
            lambda component: self.events,
            SystemClock(),
            ControllerSettings(),
            PodLoads(SystemClock()),
        )
        self.queue: WorkQueue[Key] = WorkQueue()
        self.writes: OwnWrites[Key] = OwnWrites(self.objects)
        self.dependents = Dependents(context, REPLICA_SET, POD, self.queue, self.writes)
        self.backoff = PodBackoff(context, self.dependents, wanted_replicas, self.events)
        self.control = PodControl(context, self.dependents, self.writes, None, self.events)
        self.owner = apps.ReplicaSet()

    async def delete(self, obj: core.Pod | apps.ReplicaSet) -> None:
        """Deletes an object, and waits until the caches show it."""
        kind = POD if isinstance(obj, core.Pod) else REPLICA_SET
        await self.objects.delete(kind, *key_of(obj))
        await self.informers.of(kind).wait_revision(self.store.revision)


@asynccontextmanager
async def running_parts() -> AsyncIterator[Parts]:
    """Parts with running informers."""
    parts = Parts()
    async with Supervisor("test") as supervisor:
        supervisor.start("informers", parts.informers.run)
        await parts.objects.ensure_namespaces()
        parts.owner = await parts.objects.create(replica_set("web", 1))
        await parts.informers.wait_synced()
        yield parts
    await parts.store.close()

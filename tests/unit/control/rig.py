"""The controllers and the real scheduler on a store in memory. Pods run as soon as they are bound."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.scheduling.scheduler import Scheduler
from orchestra.objects.kinds import NODE, POD
from orchestra.pb import core, meta
from tests.conformance.place import message
from tests.unit.control.controllers.cluster import World, is_node_ready


class ScheduledWorld(World):
    def __init__(self) -> None:
        super().__init__(ControllerSettings())
        self.scheduler = Scheduler(self.objects, self.informers, self.notes, self.clock)

    async def _run_pod(self, namespace: str, name: str) -> None:
        if (await self.objects.get(POD, namespace, name)).spec.nodeName:
            await super()._run_pod(namespace, name)

    async def join(self, name: str, labels: dict[str, str] | None = None, **resources: str) -> None:
        node = core.Node(metadata=meta.ObjectMeta(name=name, labels=labels))
        node.metadata.labels["kubernetes.io/hostname"] = name
        for resource, quantity in {"cpu": "4", "memory": "4Gi", **resources}.items():
            node.status.capacity[resource.replace("_", "-")].string = quantity
        await self.objects.create(node)
        self.liveness.connected(name, name, self.clock.monotonic_ns())
        await self.until(NODE, "", name, is_node_ready)

    async def create(self, *manifests: dict) -> None:
        for manifest in manifests:
            obj = message(manifest)
            if manifest["kind"] not in ("StorageClass", "PersistentVolume", "CSIDriver"):
                obj.metadata.namespace = "default"
            await self.objects.create(obj)

    def said(self, reason: str) -> list[str]:
        return [message for _, each, message in self.notes.events if each == reason]


@asynccontextmanager
async def scheduled_world() -> AsyncIterator[ScheduledWorld]:
    world = ScheduledWorld()
    await world.start()
    world.scheduler.start(world.supervisor)
    try:
        yield world
    finally:
        await world.stop()

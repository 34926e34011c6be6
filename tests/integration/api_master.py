"""Runs a master's API on a store in memory, for tests of the API and of agents' sessions."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass

from orchestra.aio.rpc.limits import SESSION_KEEPALIVE, Keepalive
from orchestra.api.grpc.cluster_info import MasterInfo
from orchestra.api.grpc.server import GrpcApi
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.recorder import EventRecorder
from orchestra.base.clock import Clock, SystemClock
from orchestra.client import Client
from orchestra.control.agents.hub import AgentHub
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.scheduling.algorithm.fit_check import why_unplaced
from orchestra.features.maintenance.control.drains import Drainer
from orchestra.features.volume_copies.control.inputs import VolumeObserver
from orchestra.informers import Informers
from orchestra.master.services import FeatureServices
from orchestra.master.tree.control_plane import add_feeds
from orchestra.objects.custom import CustomDefinition
from orchestra.objects.pods.fencing import LEASE_MS
from tests.memory_store import MemoryStore
from tests.waiting import DEADLINE_SECONDS

# Both ends of a session may be in the test's own process, which a busy machine stalls for seconds.
PATIENT_KEEPALIVE = SESSION_KEEPALIVE._replace(timeout_ms=DEADLINE_SECONDS * 1000)


@dataclass(slots=True)
class Master:
    """The running master and its parts."""

    store: MemoryStore
    objects: ObjectStore
    informers: Informers
    liveness: Liveness
    recorder: EventRecorder
    server: GrpcApi
    port: int
    client: Client
    hub: AgentHub
    services: FeatureServices

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"


@asynccontextmanager
async def serving(
    store: MemoryStore | None = None,
    port: int = 0,
    keepalive: Keepalive = PATIENT_KEEPALIVE,
    lease_ms: int = LEASE_MS,
    clock: Clock | None = None,
    node_ping_timeout_ms: int = 0,
    bundled_definitions: Sequence[CustomDefinition] = (),
) -> AsyncIterator[Master]:
    """Runs a master while the block runs."""
    store = store or MemoryStore()
    objects = ObjectStore(store, clock=clock or SystemClock(), bundled_definitions=bundled_definitions)
    await objects.ensure_namespaces()
    informers, liveness = Informers(objects), Liveness()
    recorder = EventRecorder(objects, "kubelet")
    server = GrpcApi(
        objects, MasterInfo("m1"), keepalive=keepalive, node_ping_timeout_ms=node_ping_timeout_ms
    )
    services = FeatureServices(server)
    hub = AgentHub(objects, informers, liveness, recorder, master="m1", lease_ms=lease_ms)
    add_feeds(hub)
    server.serve_agents(hub)
    port = await server.start(f"127.0.0.1:{port}")
    tasks = [asyncio.create_task(informers.run()), asyncio.create_task(recorder.run())]

    async def drainer() -> Drainer:
        settings, loads = ControllerSettings(), PodLoads(objects.clock)
        context = ControllerContext(
            objects, informers, liveness, recorder.for_component, objects.clock, settings, loads
        )
        return Drainer(context, VolumeObserver(context, why_unplaced), why_unplaced)

    tasks.append(asyncio.create_task(services.drains.lead(drainer)))
    try:
        async with Client(f"127.0.0.1:{port}", deadline_seconds=DEADLINE_SECONDS) as client:
            yield Master(store, objects, informers, liveness, recorder, server, port, client, hub, services)
    finally:
        await server.stop(0)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

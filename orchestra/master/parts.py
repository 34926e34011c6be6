"""The parts of one process of a master, as `run.assemble` has put them together."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.supervisor import ActorStatus, Supervisor
from orchestra.api.grpc.server import ApiServer
from orchestra.base.live_settings import LiveSettings
from orchestra.images.registry.service import RegistryService
from orchestra.master.backend import StoreBackend
from orchestra.master.networking.cluster_ranges import MasterNetwork
from orchestra.master.settings import MasterSettings
from orchestra.master.web import WebDoors
from orchestra.security.access.encryption.encrypted_store import EncryptedStore
from orchestra.store.objects import ObjectStore

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics
    from orchestra.master.control_plane import LeaderRunner


class MasterParts:
    """What a process starts of these depends on its role. A master that is one process starts all."""

    objects: ObjectStore
    network: MasterNetwork
    registry: RegistryService
    web: WebDoors
    server: ApiServer
    secrets: EncryptedStore

    def __init__(
        self, backend: StoreBackend, live: LiveSettings[MasterSettings], supervisor: Supervisor
    ) -> None:
        self.backend = backend
        self.live = live
        self.supervisor = supervisor
        # The Unix time at which the master's first process has started.
        self.started_seconds = 0
        # The port of the master's API, once it listens.
        self.port = 0
        # See PlannedStop.ends.
        self.ends_planned_stop: Callable[[], bool] = bool
        # The tasks of this process that run under other supervisors, and those of the first process.
        self.more_actors: Callable[[], Sequence[ActorStatus]] = tuple
        self.first_actors: Callable[[], Sequence[ActorStatus]] = tuple
        # It stops the master's other processes, if there are any.
        self.stop_others: Callable[[], Awaitable[None]] = partial(asyncio.sleep, 0)
        # None until this process is to run the control plane.
        self.runner: LeaderRunner | None = None

    def actors(self) -> Sequence[ActorStatus]:
        """Returns the status of all tasks of this process."""
        control_plane = self.runner.actors() if self.runner is not None else ()
        return (*self.supervisor.status(), *control_plane, *self.more_actors())

    async def own_metrics(self) -> "Metrics":
        """Returns the metrics of this process, with those of its REST API."""
        figures = await self.server.own_metrics()
        self.web.add_metrics(figures)
        return figures

"""Holds the components of one process of a master, after `run.assemble` has created them.

A master is a server like a Kubernetes control plane node, and is one process by default. In this file,
"control plane" means only the components that run on the elected leader among the masters, such as the
controllers. A master can also split into a parent process, which has the store, and child processes for the
control plane and the API (see `processes/`). Each process has its own `MasterParts`.
"""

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
from orchestra.master.web import HttpDispatcher
from orchestra.security.access.encryption.encrypted_store import EncryptedStore
from orchestra.store.objects import ObjectStore

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics
    from orchestra.master.control_plane import LeaderRunner


class MasterParts:
    """The components of a process. A master that is split starts only some of them in each process.

    `backend` is the open key-value store, with the leader election among the masters that share it. `live`
    holds the current settings, which change when the configuration is reloaded. An actor is a task that runs
    under a `Supervisor`, which restarts it after a crash.
    """

    # Reads and writes the API objects.
    objects: ObjectStore
    # The cluster's pod and Service address ranges.
    network: MasterNetwork
    # The built-in image registry.
    registry: RegistryService
    # Dispatches the HTTP requests on the API port that are not gRPC, such as those of the REST API.
    web: HttpDispatcher
    # The gRPC server on the API port.
    server: ApiServer
    # The layer below `objects` that encrypts Secrets at rest.
    secrets: EncryptedStore

    def __init__(
        self, backend: StoreBackend, live: LiveSettings[MasterSettings], supervisor: Supervisor
    ) -> None:
        self.backend = backend
        self.live = live
        self.supervisor = supervisor
        # The Unix time at which the master (its parent process, if it has several) started.
        self.started_seconds = 0
        # The port of the master's API, once it listens.
        self.port = 0
        # Called when this master becomes the leader. Returns whether the whole cluster was probably shut down
        # on purpose: this master's previous run ended gracefully, and no master is known to have led since.
        # Nodes that have not reconnected then count as shut down, not as crashed. Only the first call can
        # return True.
        self.consume_planned_stop: Callable[[], bool] = lambda: False
        # Returns this process's actors that run under other supervisors. Only a parent process has any: they
        # run the child processes and, while this master leads, the store's tasks, such as scheduled backups.
        self.extra_actors: Callable[[], Sequence[ActorStatus]] = lambda: ()
        # In a child process, this returns the status of the parent process's actors.
        self.parent_actors: Callable[[], Sequence[ActorStatus]] = lambda: ()
        # Stops the master's child processes. The default does nothing.
        self.stop_children: Callable[[], Awaitable[None]] = partial(asyncio.sleep, 0)
        # Writes the dashboard's history to the data directory, at an orderly stop. It does nothing in a
        # process that does not run the control plane.
        self.save_history: Callable[[], Awaitable[None]] = partial(asyncio.sleep, 0)
        # Takes part in the leader election, and runs the control plane while this master leads. It is None
        # until this process has imported the control plane's modules.
        self.runner: LeaderRunner | None = None
        # Each adds metrics to a scrape of this process. The control plane adds one for as long as it exists.
        self.metrics_sources: list[Callable[[Metrics], None]] = [backend.add_metrics]

    def actors(self) -> Sequence[ActorStatus]:
        """Returns the status of all actors of this process."""
        control_plane = self.runner.actors() if self.runner is not None else ()
        return (*self.supervisor.status(), *control_plane, *self.extra_actors())

    def add_metrics(self, metrics: "Metrics") -> None:
        """Adds the metrics of the store and the control plane to a scrape."""
        for add in self.metrics_sources:
            add(metrics)

    async def own_metrics(self) -> "Metrics":
        """Returns the metrics of this process, with those of its REST API."""
        metrics = await self.server.own_metrics()
        self.web.add_metrics(metrics)
        return metrics

"""Holds the components of a master."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.supervisor import Supervisor
from orchestra.api.grpc.server import GrpcApi
from orchestra.apiserver import ObjectStore
from orchestra.base.live_settings import LiveSettings
from orchestra.features.backups.setup import MasterBackups
from orchestra.features.diagnosis.control.history.changes import ChangeRecorder
from orchestra.features.registry.api.service import RegistryService
from orchestra.master.backend import StoreBackend
from orchestra.master.networking.cluster_ranges import MasterNetwork
from orchestra.master.planned_stop import PlannedStop
from orchestra.master.services import FeatureServices
from orchestra.master.settings import MasterSettings
from orchestra.master.web import HttpDispatcher
from orchestra.security.access.encryption.encrypted_store import EncryptedStore

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics


class MasterParts:
    """The components of a master. `live` holds the current settings, which change when the configuration is
    reloaded.
    """

    objects: ObjectStore
    network: MasterNetwork
    registry: RegistryService
    # Dispatches the HTTP requests on the API port that are not gRPC, such as those of the REST API.
    web: HttpDispatcher
    # The gRPC server on the API port.
    server: GrpcApi
    services: FeatureServices
    backups: MasterBackups
    # The layer below `objects` that encrypts Secrets at rest.
    secrets: EncryptedStore
    changes: ChangeRecorder
    planned_stop: PlannedStop

    def __init__(
        self, backend: StoreBackend, live: LiveSettings[MasterSettings], supervisor: Supervisor
    ) -> None:
        self.backend = backend
        self.live = live
        self.supervisor = supervisor
        # The port of the master's API, once it listens.
        self.port = 0
        # Writes the dashboard's history to the data directory, at an orderly stop.
        self.save_history: Callable[[], Awaitable[None]] = partial(asyncio.sleep, 0)
        # Each adds metrics to a scrape of this process.
        self.metrics_sources: list[Callable[[Metrics], None]] = [backend.add_metrics]

    def add_metrics(self, metrics: "Metrics") -> None:
        """Adds the metrics of the store and the control plane to a scrape."""
        for add in self.metrics_sources:
            add(metrics)

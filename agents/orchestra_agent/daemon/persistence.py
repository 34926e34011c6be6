"""Restores the node's pods, ConfigMaps and volumes from its disk at start, and stores their later changes.

With this copy (`local_store.py`), a node that boots without reaching a master (a server of the control plane)
still runs its pods and serves its Services. `agent.py` calls `Persistence.start` once.
"""

import asyncio
from typing import Final

from orchestra.aio.supervisor import Supervisor
from orchestra.base.records import dataclass
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.daemon.local_store import NodeStateStore, StoredState
from orchestra_agent.daemon.updates import UpdateHandler
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.pod_model.lifecycle.unknown_exits import REBOOTED, SPAWNER_LOST
from orchestra_agent.pod_model.spec.configs import ConfigCache
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog

# The shortest interval between writes of the Services and endpoints. A crash-looping pod changes its endpoint
# again and again, and writing each change would wear out a disk such as an SD card.
_SERVICES_INTERVAL_S: Final = 30.0


@dataclass(frozen=True, slots=True)
class Persistence:
    """Connects the local store to the components whose state it holds.

    Each of the store's `save_*` methods takes a component's `dump` function, and calls it when it writes.

    updates: starts and stops pods.
    configs: the ConfigMaps and Secrets that the node's pods use.
    volumes: the node's PersistentVolumes and their claims.
    catalog: the Services and their endpoints.
    session: the connection to a master. Its event `synced` is set once a master has sent the node's objects.
    master_wait_seconds: how long to wait for a master before stored pods start without one.
    """

    store: NodeStateStore
    updates: UpdateHandler
    configs: ConfigCache
    volumes: VolumeCatalog
    catalog: ServiceCatalog
    session: MasterSession
    master_wait_seconds: float

    def start(self, stored: StoredState, supervisor: Supervisor) -> None:
        """Restores `stored`, then starts the tasks that store changes. `supervisor` runs these tasks."""
        # The second argument explains why the stored pods' containers no longer run: the machine has
        # rebooted, or their parent process (the spawner) has died.
        self.updates.restore(stored.pods, REBOOTED if stored.rebooted else SPAWNER_LOST)
        if stored.configs:
            self.configs.load(stored.configs)
        self.configs.subscribe(lambda _: self.store.save_configs(self.configs.dump))
        # The volumes are stored as a serialized `Orders`, the message in which a master sends its updates.
        self.volumes.handle(wire.Orders.FromString(stored.volumes))
        self.volumes.subscribe(lambda: self.store.save_volumes(self.volumes.dump))
        supervisor.start("store", self.store.run)
        supervisor.start("store-services", self._store_services)
        supervisor.start("start-without-master", self._start_without_master)

    async def _store_services(self) -> None:
        changed = asyncio.Event()
        self.catalog.subscribe(lambda _: changed.set())
        # Also write once at start: the stored file may have been damaged, and the Services may not change for
        # months.
        self.store.save_services(self.catalog.dump)
        while True:
            await changed.wait()
            changed.clear()
            self.store.save_services(self.catalog.dump)
            await asyncio.sleep(_SERVICES_INTERVAL_S)

    async def _start_without_master(self) -> None:
        """Starts the stored pods if no master has sent the node's pods within `master_wait_seconds`.

        If a master is connected at that time, or has recently reported that another agent uses this node's
        name, it waits that long again.
        """
        session = self.session
        while not session.synced.is_set():
            try:
                async with asyncio.timeout(self.master_wait_seconds):
                    await session.synced.wait()
            except TimeoutError:
                # While another agent with this node's name may be alive, its pods must not run here too.
                if not session.connected and not session.registration.is_name_contested:
                    self.updates.start_stored()
                    return

"""Restores the API objects that the node needs from its disk at start, and stores their later changes.

With this copy, a node that boots without reaching a master still runs its pods and serves its Services.
"""

import asyncio
from dataclasses import dataclass, field
from typing import Final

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

    master_wait_seconds: how long to wait for a master before stored pods start without one.
    """

    store: NodeStateStore
    updates: UpdateHandler
    configs: ConfigCache
    volumes: VolumeCatalog
    catalog: ServiceCatalog
    session: MasterSession
    master_wait_seconds: float
    _services_changed: asyncio.Event = field(default_factory=asyncio.Event)

    def restore(self, stored: StoredState) -> None:
        """Restores `stored`, except for the Services, and subscribes to the changes that must be stored."""
        exit_reason = REBOOTED if stored.rebooted else SPAWNER_LOST
        # This only remembers the pods and reserves their IP addresses. It starts none of them.
        self.updates.restore(stored.pods, exit_reason)
        if stored.configs:
            self.configs.load(stored.configs)
        self.configs.subscribe(lambda _: self.store.save_configs(self.configs.dump))
        self.volumes.load(stored.volumes)
        self.volumes.subscribe(lambda: self.store.save_volumes(self.volumes.dump))
        self.catalog.subscribe(lambda _: self._services_changed.set())

    async def store_services(self) -> None:
        changed = self._services_changed
        changed.clear()
        # Also write once at start: the stored file may have been damaged, and the Services may not change for
        # months.
        self.store.save_services(self.catalog.dump)
        while True:
            await changed.wait()
            changed.clear()
            self.store.save_services(self.catalog.dump)
            await asyncio.sleep(_SERVICES_INTERVAL_S)

    async def start_without_master(self) -> None:
        """Starts the stored pods if no master has sent the node's pods within `master_wait_seconds`.

        The wait is repeated as long as a master is connected, or the node's name is contested: a master has
        reported within the last minute that another agent is registered under the same name.
        """
        session = self.session
        while not session.synced.is_set():
            try:
                async with asyncio.timeout(self.master_wait_seconds):
                    await session.synced.wait()
            except TimeoutError:
                # If the name is contested, the other agent may be running these pods.
                if not session.connected and not session.registration.is_name_contested:
                    self.updates.start_stored()
                    return

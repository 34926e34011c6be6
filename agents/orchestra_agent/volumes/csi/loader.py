"""Imports the CSI code when a driver registers, a pod needs one, or the previous agent left a mount.

The rest of the agent calls only `CsiLoader`. Its methods are those of `manager.CsiManager`, and do nothing
on a node that has never used CSI.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable, Container
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.supervisor import Supervisor
from orchestra.base.clock import Clock
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, storage
from orchestra_agent.masters.identity.node_identity import NodeIdentity
from orchestra_agent.node.kubelet_root import KubeletRoot
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog

if TYPE_CHECKING:
    from orchestra.client import Client
    from orchestra_agent.plugins.contract import PluginHandler
    from orchestra_agent.volumes.csi.manager import CsiManager
    from orchestra_agent.volumes.stats import VolumeStats

# The folder in the agent's data directory that has a record of each volume that may be mounted.
RECORDS_FOLDER: Final = "csi"


@dataclass(frozen=True, slots=True)
class CsiDependencies:
    """The agent's components that the CSI code uses. `daemon/parts.py` supplies them."""

    # The node's name.
    node: str
    root: KubeletRoot
    # The folder for the files of `records.py`.
    records_folder: Path
    # The PersistentVolumes, claims, CSIDrivers and VolumeAttachments that the master has sent.
    catalog: VolumeCatalog
    supervisor: Supervisor
    clock: Clock
    # Has the stub with which the agent requests ServiceAccount tokens.
    identity: NodeIdentity
    # Returns a client of the API with the node's credentials.
    api: Callable[[], Awaitable["Client"]]
    # Whether the agent has a session with the leading master.
    is_connected: Callable[[], bool]
    send_volumes_in_use: Callable[[wire.VolumesInUse], None]
    # Records an Event about an object, given the Event's type, reason and message.
    record: Callable[[core.Pod | storage.PersistentVolumeClaim, str, str, str], None]


class CsiLoader:
    """Holds the node's `CsiManager`, once there is one."""

    def __init__(self, agent: CsiDependencies) -> None:
        self._agent = agent
        self._manager: CsiManager | None = None
        self._loading = asyncio.Lock()

    async def start(self) -> None:
        """Takes over the previous agent's volumes. Call it before any pod's worker or the session starts."""
        folder = self._agent.records_folder
        if folder.is_dir() and os.listdir(folder):
            await self.manager()

    async def manager(self) -> "CsiManager":
        """Returns the manager, and loads it first if necessary."""
        async with self._loading:
            if self._manager is None:
                await import_in_thread("orchestra_agent.volumes.csi.manager")
                from orchestra_agent.volumes.csi.manager import CsiManager

                manager = CsiManager(self._agent)
                await manager.start()
                self._manager = manager
            return self._manager

    async def plugin_handler(self) -> "PluginHandler":
        """Returns the handler for the registration of CSI drivers. Raises: OSError."""
        # For a driver that runs outside of pods, no pod has done this. Done later, the bind mount would cover
        # the driver's mounts, which then could not be unmounted.
        await asyncio.to_thread(self._agent.root.share)
        return (await self.manager()).registry

    def start_session(self) -> wire.VolumesInUse:
        """Prepares for a new session with the leading master. Returns the volumes in use."""
        return wire.VolumesInUse() if self._manager is None else self._manager.start_session()

    def resume(self, pod: core.Pod) -> None:
        """Claims the volumes of a pod whose containers were started before the agent restarted."""
        if self._manager is not None:
            self._manager.resume(pod)

    def release(self, pod: core.Pod) -> None:
        """Begins to unpublish the volumes of a pod whose processes are gone."""
        if self._manager is not None:
            self._manager.release(pod)

    def release_others(self, uids: Container[str]) -> None:
        """Begins to unpublish the volumes of all pods but these."""
        if self._manager is not None:
            self._manager.release_others(uids)

    def has_volumes(self, uid: str) -> bool:
        """Whether a volume is, or may be, published for the pod with this uid."""
        return self._manager is not None and self._manager.has_volumes(uid)

    async def wait_until_unpublished(self, uid: str) -> None:
        """Waits until all volumes of a released pod are unpublished."""
        if self._manager is not None:
            await self._manager.wait_until_unpublished(uid)

    async def finish(self, seconds: float) -> None:
        """Gives the drivers `seconds` to unstage the unused volumes, before the agent stops their pods."""
        if self._manager is not None:
            await self._manager.finish(seconds)

    async def volume_stats(self, pod: core.Pod) -> "dict[str, VolumeStats]":
        """Returns the usage of a pod's CSI volumes, by their names in its spec. It takes a second at most."""
        return {} if self._manager is None else await self._manager.volume_stats(pod)

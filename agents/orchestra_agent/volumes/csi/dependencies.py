"""What the CSI code needs from the rest of the agent."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.base.clock import Clock
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, storage
from orchestra_agent.masters.identity.node_identity import NodeIdentity
from orchestra_agent.node.kubelet_root import KubeletRoot
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog

if TYPE_CHECKING:
    from orchestra.client import Client

# The folder in the agent's data directory that has a record of each volume that may be mounted.
RECORDS_FOLDER: Final = "csi"


@dataclass(frozen=True, slots=True)
class CsiDependencies:
    """The agent's components that the CSI code uses."""

    node: str
    root: KubeletRoot
    records_folder: Path
    # The PersistentVolumes, claims, CSIDrivers and VolumeAttachments that the master has sent.
    catalog: VolumeCatalog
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

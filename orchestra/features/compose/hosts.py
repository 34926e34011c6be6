"""Lets a Compose project find its volumes again after Orchestra was uninstalled and installed again.

`orchestra compose down` keeps a project's "data objects": its PersistentVolumeClaims, whose annotations say
which volume of the Compose file each one holds, and the ConfigMap that says where its bind mounts are. The
Compose file alone does not determine them. So before a cluster is deleted, `read_data_objects` fetches them.
They are saved with each host's volumes, and created in the next cluster.

The conversion is imported lazily, because most commands of `orchestra fleet` do not need it.
"""

from collections.abc import Callable, Iterable

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.cluster_client import SshClusterClient
from orchestra.hosts.fleet.kept.data_objects import DataObject, DataOwner
from orchestra.objects import volumes
from orchestra.objects.kinds import CONFIG_MAP, PERSISTENT_VOLUME_CLAIM
from orchestra.pb import core, storage


async def read_data_objects(cluster: SshClusterClient, warn: Callable[[str], None]) -> list[DataObject]:
    """Returns the data objects of all projects, or none, after a warning, if no master responds."""
    from orchestra.features.compose.conversion.labels import DATA_LABEL

    if not cluster.master_hosts():
        return []
    arguments = "--all-namespaces", f"--selector={DATA_LABEL}"
    try:
        return [
            *await cluster.get_objects(CONFIG_MAP, *arguments),
            *await cluster.get_objects(PERSISTENT_VOLUME_CLAIM, *arguments),
        ]
    except OrchestraError as error:
        warn(f"warning: Compose projects will find their volumes only by the claims' names: {error}")
        return []


def follow_renamed_node(objects: Iterable[DataObject], volume: storage.PersistentVolume, node: str) -> None:
    """Makes the ConfigMaps name `node` in place of the node on which `volume` was kept."""
    former = volumes.node_of(volume)
    for each in objects:
        if former != node and isinstance(each, core.ConfigMap):
            from orchestra.features.compose.conversion.locations import rename_node

            rename_node(each, former, node)


DATA_OWNER = DataOwner(read_data_objects, follow_renamed_node)

"""Lets a Compose project find its volumes again after Orchestra was uninstalled and installed again.

`orchestra compose down` keeps a project's "data objects": its PersistentVolumeClaims, whose annotations say
which volume of the Compose file each one holds, and the ConfigMap that says where its bind mounts are. The
Compose file alone does not determine them. So before a cluster is deleted, `read_data_objects` fetches them.
They are saved with each host's volumes, and created in the next cluster.

The package `orchestra.features.compose` is imported lazily, because most commands of `orchestra fleet` do not
need it.
"""

from collections.abc import Callable, Iterable, Sequence

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.cluster_client import SshClusterClient
from orchestra.objects import volumes
from orchestra.objects.kinds import CONFIG_MAP, PERSISTENT_VOLUME_CLAIM
from orchestra.pb import core, meta, storage

DataObject = storage.PersistentVolumeClaim | core.ConfigMap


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


def data_objects_for(
    kept: Sequence[storage.PersistentVolume], candidates: Iterable[DataObject]
) -> list[DataObject]:
    """Returns the claims that are bound to these volumes and the ConfigMaps beside them, fit for creation.

    Of two candidates with the same kind, namespace and name, the later one takes precedence.
    """
    latest = {(type(each), each.metadata.namespace, each.metadata.name): each for each in candidates}.values()
    volume_names = {each.metadata.name for each in kept}
    claims = [
        each
        for each in latest
        if isinstance(each, storage.PersistentVolumeClaim)
        and each.spec.volumeName in volume_names
        and not each.metadata.HasField("deletionTimestamp")
    ]
    namespaces = {each.metadata.namespace for each in claims}
    config_maps = [
        core.ConfigMap(metadata=_reusable_metadata(each.metadata), data=each.data)
        for each in latest
        if isinstance(each, core.ConfigMap) and each.metadata.namespace in namespaces
    ]
    return [
        *config_maps,
        *(
            storage.PersistentVolumeClaim(metadata=_reusable_metadata(each.metadata), spec=each.spec)
            for each in claims
        ),
    ]


def _reusable_metadata(stored: meta.ObjectMeta) -> meta.ObjectMeta:
    # Kubernetes' own annotations describe how the former cluster has bound a claim.
    annotations = {key: value for key, value in stored.annotations.items() if "kubernetes.io/" not in key}
    return meta.ObjectMeta(
        name=stored.name, namespace=stored.namespace, labels=stored.labels, annotations=annotations
    )


def follow_renamed_node(objects: Iterable[DataObject], volume: storage.PersistentVolume, node: str) -> None:
    """Makes the ConfigMaps name `node` in place of the node on which `volume` was kept."""
    former = volumes.node_of(volume)
    for each in objects:
        if former != node and isinstance(each, core.ConfigMap):
            from orchestra.features.compose.conversion.locations import rename_node

            rename_node(each, former, node)

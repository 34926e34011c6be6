"""The claims and ConfigMaps by which an application finds its kept volumes in the next cluster."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import NamedTuple

from orchestra.hosts.fleet.cluster_client import SshClusterClient
from orchestra.pb import core, meta, storage

DataObject = storage.PersistentVolumeClaim | core.ConfigMap


class DataOwner(NamedTuple):
    """The functions of the feature whose data objects are kept."""

    read: Callable[[SshClusterClient, Callable[[str], None]], Awaitable[list[DataObject]]]
    follow_renamed_node: Callable[[Iterable[DataObject], storage.PersistentVolume, str], None]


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

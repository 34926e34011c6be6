"""Decides which PersistentVolumes a cluster backup includes, and names their data in its archive.

An archive consists of named items. A volume's item is `volumes/NAMESPACE/CLAIM/VOLUME`. The control plane
uses this module when it writes a backup, and the command line when it reads volumes from one.
"""

from typing import Final, NamedTuple

from orchestra.objects import volumes
from orchestra.pb import storage

VOLUMES_PREFIX: Final = "volumes/"


class SavedVolume(NamedTuple):
    """A volume in a backup: the namespace and name of its PersistentVolumeClaim, and its own name."""

    namespace: str
    claim: str
    volume: str

    @property
    def item(self) -> str:
        """The name of the archive item that holds the volume's data."""
        return VOLUMES_PREFIX + "/".join(self)


def backup_entry_for(volume: storage.PersistentVolume) -> SavedVolume | None:
    """Returns the SavedVolume under which a backup includes a volume, or None if the volume is left out.

    It is left out if Orchestra does not store its data. It is also left out if it is marked for erasure:
    a user has deleted the volume or its claim, and the reclaim policy is Delete.
    """
    # Orchestra's built-in provisioner keeps a volume's data in a folder on one node, which `node_of` names.
    # The annotation PROVIDED is set once that node has created the folder.
    exists_on_node = volumes.node_of(volume) and volumes.PROVIDED in volume.metadata.annotations
    if not exists_on_node or volumes.is_marked_for_erasure(volume):
        return None
    return SavedVolume(volume.spec.claimRef.namespace, volume.spec.claimRef.name, volume.metadata.name)


def parse_volume_item(item: str) -> SavedVolume | None:
    """Parses the name of an archive item. Returns None if the item is not a volume."""
    words = item.removeprefix(VOLUMES_PREFIX).split("/")
    return (
        SavedVolume(*words)
        if item.startswith(VOLUMES_PREFIX) and len(words) == len(SavedVolume._fields)
        else None
    )

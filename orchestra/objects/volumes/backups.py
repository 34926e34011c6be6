"""Which volumes a backup holds, and the names that they have in it."""

from typing import Final, NamedTuple

from orchestra.objects import volumes
from orchestra.pb import storage

VOLUMES: Final = "volumes/"


class SavedVolume(NamedTuple):
    """A volume in a backup, with the claim that it had."""

    namespace: str
    claim: str
    volume: str

    @property
    def item(self) -> str:
        """The name of its data in the backup."""
        return VOLUMES + "/".join(self)


def saved_as(volume: storage.PersistentVolume) -> SavedVolume | None:
    """Names a volume for a backup. It returns None for one whose data Orchestra does not keep."""
    is_made = volumes.node_of(volume) and volumes.PROVIDED in volume.metadata.annotations
    if not is_made or volumes.is_to_erase(volume):
        return None
    return SavedVolume(volume.spec.claimRef.namespace, volume.spec.claimRef.name, volume.metadata.name)


def saved_volume(item: str) -> SavedVolume | None:
    """Returns the volume that an item of a backup holds, or None if it holds something else."""
    words = item.removeprefix(VOLUMES).split("/")
    return (
        SavedVolume(*words) if item.startswith(VOLUMES) and len(words) == len(SavedVolume._fields) else None
    )

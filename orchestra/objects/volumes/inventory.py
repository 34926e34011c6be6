"""Lists a cluster's persistent data, and decides which of it backups include."""

from collections.abc import Mapping, Sequence
from typing import Final, Literal, NamedTuple

from google.protobuf.message import Message

from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME
from orchestra.objects.volumes.backups import SavedVolume, backup_entry_for
from orchestra.pb import storage

# The kinds whose objects `data_sources` needs, from all namespaces.
INVENTORY_KINDS: Final = (PERSISTENT_VOLUME,)


class DataSource(NamedTuple):
    """A piece of persistent data: a volume, a folder of a host, or the output of a dump command."""

    # Its name in a backup. `namespace` and `claim` are the same each night, and name its repository.
    saved: SavedVolume
    type: Literal["volume", "folder", "dump"]
    # How messages name it, as in "the volume of claim shop/data-db-0".
    description: str
    node: str
    # Why backups leave it out, or "".
    left_out: str = ""


def data_sources(objects: Mapping[str, Sequence[Message]]) -> list[DataSource]:
    """Returns all persistent data. `objects` has those of each of INVENTORY_KINDS, by `Kind.resource`."""
    return [
        DataSource(
            saved, "volume", f"the volume of claim {saved.namespace}/{saved.claim}", volumes.node_of(volume)
        )
        for volume in objects[PERSISTENT_VOLUME.resource]
        if isinstance(volume, storage.PersistentVolume) and (saved := backup_entry_for(volume))
    ]

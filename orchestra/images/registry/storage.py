"""The parts of the registry that hold its data."""

from typing import NamedTuple

from orchestra.images.registry.disk import RegistryDisk
from orchestra.images.registry.pieces import ReplicatedPieces
from orchestra.images.registry.records import ImageRecords
from orchestra.images.registry.uploads import Uploads


class RegistryStorage(NamedTuple):
    """What a request reads and writes."""

    disk: RegistryDisk
    records: ImageRecords
    pieces: ReplicatedPieces
    uploads: Uploads

"""The parts of the registry that hold its data."""

from typing import NamedTuple

from orchestra.features.registry.api.disk import RegistryDisk
from orchestra.features.registry.api.pieces import ReplicatedPieces
from orchestra.features.registry.api.records import ImageRecords
from orchestra.features.registry.api.uploads import Uploads


class RegistryStorage(NamedTuple):
    """What a request reads and writes."""

    disk: RegistryDisk
    records: ImageRecords
    pieces: ReplicatedPieces
    uploads: Uploads

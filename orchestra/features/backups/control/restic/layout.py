"""Names the restic repositories in the backups' destination, and reads and writes the references to them.

The repositories of a series are in these folders of the destination:

    orchestra-SERIES-restic/keys                        the cluster's keys, as the file KEYS_FILE
    orchestra-SERIES-restic/volumes/NAMESPACE/CLAIM     a volume's files, in the folder `data`

Host folders and dumps are stored like volumes, with a generated name as CLAIM.

In a backup's data archive, the item
`restic/NAMESPACE/CLAIM/VOLUME` has a `SnapshotReference` as JSON, and KEYS_ITEM has the path of the keys'
repository. An item with a `problem` has no content: the problem says why its data could not be saved.
"""

import json
import re
from typing import Final, NamedTuple

from google.protobuf.message import DecodeError

from orchestra.base.errors import OrchestraError
from orchestra.objects.volumes.backups import VOLUMES_PREFIX, SavedVolume, parse_volume_item
from orchestra.pb import PARSE_ERRORS
from orchestra.pb.copies_v1_pb2 import CopyResult, HostFolder
from orchestra.store.persistence.backup_archive import DataArchive

KEYS_ITEM: Final = "restic-keys"
KEYS_FILE: Final = "cluster.keys"
DUMP_FILE: Final = "dump"
_REFERENCES_PREFIX: Final = "restic/"
_NAME: Final = r"[a-z0-9][a-z0-9._-]{0,252}"
_REPOSITORY: Final = re.compile(rf"orchestra-[0-9a-f]{{12}}-restic/(keys|volumes/({_NAME}|_)/{_NAME})")


class SnapshotReference(NamedTuple):
    """Where a volume's data is. The fields are the keys of the JSON."""

    # The repository's path in the destination.
    repository: str
    # The ID of the restic snapshot.
    snapshot: str
    # The total size of the volume's files, in bytes.
    size: int
    # As in `CopyResult`.
    inconsistency: str = ""
    unreadable: str = ""
    # The serialized `CopyResult.host_folder` in hex, without which a folder cannot be restored.
    host_folder: str = ""


def reference_to(repository: str, snapshot: str, result: CopyResult) -> SnapshotReference:
    """Returns the reference for what `save_source` has returned."""
    folder = result.host_folder.SerializeToString().hex()
    return SnapshotReference(
        repository, snapshot, result.size, result.inconsistency, result.unreadable, folder
    )


class VolumeInBackup(NamedTuple):
    """The data of one volume in a backup."""

    # In bytes.
    size: int
    # Why the data could not be saved, or "".
    problem: str
    # None if the data archive has the data itself, as the item `SavedVolume.item`, or if there is a problem.
    reference: SnapshotReference | None = None
    # As in `CopyResult`.
    inconsistency: str = ""
    unreadable: str = ""
    folder: HostFolder | None = None

    @property
    def flaws(self) -> list[str]:
        """What is wrong with data that was saved. Each text follows the source's description."""
        texts = {"may be inconsistent": self.inconsistency, "is incomplete": self.unreadable}
        return [f"{flaw}: {why}" for flaw, why in texts.items() if why]


def keys_repository(series: str) -> str:
    """Returns the path of the repository with a cluster's keys."""
    return f"orchestra-{series}-restic/keys"


def volumes_folder(series: str) -> str:
    """Returns the folder that has a folder for each namespace, with the repositories of its claims."""
    return f"orchestra-{series}-restic/volumes"


def volume_repository(series: str, saved: SavedVolume) -> str:
    """Returns the path of a volume's repository. A volume without a claim has the namespace "_"."""
    has_claim = re.fullmatch(_NAME, saved.namespace) and re.fullmatch(_NAME, saved.claim)
    name = f"{saved.namespace}/{saved.claim}" if has_claim else f"_/{saved.volume}"
    return f"{volumes_folder(series)}/{name}"


def reference_item(saved: SavedVolume) -> str:
    """Returns the name of the item that refers to a volume's restic snapshot."""
    return _REFERENCES_PREFIX + "/".join(saved)


def encode_reference(reference: SnapshotReference) -> bytes:
    return json.dumps(reference._asdict()).encode()


def decode_reference(content: bytes) -> SnapshotReference:
    """Parses the content of a reference's item. Raises: OrchestraError."""
    try:
        fields = json.loads(content)
        reference = SnapshotReference(
            fields["repository"],
            fields["snapshot"],
            fields["size"],
            str(fields.get("inconsistency", "")),
            str(fields.get("unreadable", "")),
            fields.get("host_folder", ""),
        )
        HostFolder.FromString(bytes.fromhex(reference.host_folder))
        is_valid = (
            _REPOSITORY.fullmatch(reference.repository)
            and re.fullmatch("[0-9a-f]{64}", reference.snapshot)
            and isinstance(reference.size, int)
        )
    except (ValueError, KeyError, TypeError, RecursionError, DecodeError):
        is_valid = False
    if not is_valid:
        raise OrchestraError("the backup has a damaged reference to a restic snapshot")
    return reference


def volumes_in(archive: DataArchive) -> dict[SavedVolume, VolumeInBackup]:
    """Returns a backup's volumes, whether their data is in restic or the archive. Raises: OrchestraError."""
    found = {}
    names = {item.name for item in archive.items()}
    for item in archive.items(VOLUMES_PREFIX):
        if saved := parse_volume_item(item.name):
            result = _read_result(archive, saved) if saved.result_item in names else CopyResult()
            folder = result.host_folder if result.host_folder.path else None
            size = 0 if item.problem else item.size
            found[saved] = VolumeInBackup(
                size, item.problem, None, result.inconsistency, result.unreadable, folder
            )
    for item in archive.items(_REFERENCES_PREFIX):
        saved = parse_volume_item(VOLUMES_PREFIX + item.name.removeprefix(_REFERENCES_PREFIX))
        if saved and item.problem:
            found[saved] = VolumeInBackup(0, item.problem)
        elif saved:
            reference = decode_reference(next(archive.chunks(item.name), b""))
            encoded = bytes.fromhex(reference.host_folder)
            folder = HostFolder.FromString(encoded) if encoded else None
            found[saved] = VolumeInBackup(
                reference.size, "", reference, reference.inconsistency, reference.unreadable, folder
            )
    return found


def _read_result(archive: DataArchive, saved: SavedVolume) -> CopyResult:
    try:
        return CopyResult.FromString(next(archive.chunks(saved.result_item), b""))
    except PARSE_ERRORS:
        raise OrchestraError(f"the backup's item {saved.result_item} is damaged") from None


def keys_repository_in(archive: DataArchive) -> str:
    """Returns the path of the repository with a backup's keys, or "" if the backup names none.

    The path is returned even if the keys could not be saved this time, since an earlier backup may have
    saved the same keys.
    """
    path = next(archive.chunks(KEYS_ITEM), b"").decode(errors="replace") if archive.items(KEYS_ITEM) else ""
    return path if _REPOSITORY.fullmatch(path) else ""

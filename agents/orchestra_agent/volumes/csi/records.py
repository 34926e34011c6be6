"""Keeps a file for each CSI volume that may be mounted, so that a restarted agent can still unmount it.

The file is on disk before the first call to the driver, and is removed after the last. The kubelet rebuilds
this knowledge from the folders of the mounts. Separate files also work for a pod whose folder is gone, and
reading them never touches a mount whose server does not answer. The functions block.
"""

import json
import os
from dataclasses import asdict
from pathlib import Path

from orchestra.base.log import get_logger
from orchestra.base.system.portability import sync_directory
from orchestra_agent.volumes.csi.specs import Target, sha256
from orchestra_agent.volumes.csi.state import Mount, NodeVolume, Publication

log = get_logger("agent.csi")


def encode(volume: NodeVolume, *, is_in_use: bool) -> bytes:
    """Returns the content of a volume's file. `is_in_use` is whether Node.status.volumesInUse lists it."""
    record = {
        "driver": volume.driver,
        "handle": volume.handle,
        "staging_path": volume.staging_path,
        "attachment_uid": volume.attachment_uid,
        "is_in_use": is_in_use,
        "targets": [asdict(target) for target in volume.publications],
    }
    return json.dumps(record, indent=1).encode()


def decode(content: bytes) -> tuple[NodeVolume, bool]:
    """Returns a volume whose mounts are all uncertain, and `is_in_use`.

    Raises: ValueError, KeyError or TypeError if the content is damaged.
    """
    record = json.loads(content)
    volume = NodeVolume(record["driver"], record["handle"], record["staging_path"], saved_record=content)
    volume.attachment_uid = record["attachment_uid"]
    if volume.staging_path:
        volume.staging = Mount.from_earlier_agent()
    for entry in record["targets"]:
        target = Target(entry["pod_uid"], entry["name"], entry["is_inline"], entry["is_block"])
        volume.publications[target] = Publication(target, Mount.from_earlier_agent())
    return volume, record["is_in_use"]


def _path(folder: Path, name: str) -> Path:
    return folder / f"{sha256(name)}.json"


def write(folder: Path, name: str, content: bytes) -> None:
    """Durably replaces the file of the volume with this unique name. Raises: OSError."""
    if not folder.is_dir():
        folder.mkdir(0o700, exist_ok=True)
        sync_directory(folder.parent)
    path = _path(folder, name)
    temporary = path.with_suffix(".new")
    with temporary.open("wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)
    sync_directory(folder)


def remove(folder: Path, name: str) -> None:
    """Removes a volume's file. If a power failure brings it back, the volume is merely unmounted again."""
    _path(folder, name).unlink(missing_ok=True)


def read_all(folder: Path) -> list[tuple[NodeVolume, bool]]:
    """Returns what `decode` returns for each file. A damaged file is renamed, and logged."""
    found = []
    for path in sorted(folder.glob("*.json")):
        try:
            found.append(decode(path.read_bytes()))
        except (OSError, ValueError, KeyError, TypeError) as error:
            log.error(
                "the record of a CSI volume is damaged, so the volume may stay mounted", path=path, why=error
            )
            path.replace(path.with_suffix(".damaged"))
    return found

"""Completes the metadata of unpacked layers, which lacks keys if a release before 0.7.0 wrote it."""

import json
from pathlib import Path
from typing import Final

from orchestra.store.persistence.disk import SystemDisk, replace_file

_DEFAULTS: Final[dict[str, object]] = {"with_whiteouts": [], "has_stand_ins": False}


def migrate(data_dir: Path) -> None:
    disk = SystemDisk()
    for path in filter(Path.is_file, sorted(data_dir.glob("images/layers/*/facts.json"))):
        try:
            metadata = json.loads(path.read_bytes())
        except ValueError:
            # A power cut came before the layer was synced. The image store discards it.
            continue
        if isinstance(metadata, dict) and _DEFAULTS.keys() - metadata.keys():
            replace_file(disk, path, json.dumps(_DEFAULTS | metadata).encode(), sync_directory=False)
        disk.sync_directory(path.parent)

"""Releases the loop devices that the specs of `--csi` leave behind.

The hostpath driver makes a loop device for each block volume. Loop devices belong to the whole machine, so those of
a failed spec would outlast the cluster.
"""

import json
import os
import subprocess
from collections.abc import Iterable
from pathlib import Path


def release(files: Iterable[Path]) -> None:
    """Detaches the loop devices of these files, and the loop devices that are stacked on those."""
    # A device's backing path is the one inside the driver's container, so only the inode identifies the file.
    columns = "--output=NAME,BACK-MAJ:MIN,BACK-INO"
    listing = subprocess.run(["losetup", "--json", "--list", columns], capture_output=True, check=True).stdout
    if not listing:
        return
    devices: dict[tuple[str, int], list[Path]] = {}
    for device in json.loads(listing)["loopdevices"]:
        backing_file = (device["back-maj:min"].strip(), int(device["back-ino"]))
        devices.setdefault(backing_file, []).append(Path(device["name"]))
    left = list(files)
    while left:
        status = left.pop().stat()
        file_system = f"{os.major(status.st_dev)}:{os.minor(status.st_dev)}"
        for device in devices.pop((file_system, status.st_ino), []):
            # The kernel releases a device that is in use when its last user has closed it.
            subprocess.run(["losetup", "--detach", device], check=False)
            left.append(device)

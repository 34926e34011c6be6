"""Reads the state of the databases' volumes: their records from a master, and DRBD's counters from the nodes."""

import re
from typing import NamedTuple

from orchestra.objects import volumes
from orchestra.objects.codec import from_json
from orchestra.objects.volumes import drbd
from orchestra.pb import storage
from scripts.virtual.machine import Machine
from scripts.virtual.mirror_cluster import MirrorCluster
from scripts.virtual.node_machine import DATA_DIR

_IN_SYNC = re.compile(
    r"^ *(\d+): cs:Connected ro:\S+ ds:UpToDate/UpToDate C r.*\n *ns:\d+ nr:(\d+) dw:(\d+) dr:(\d+) .* oos:0$",
    re.MULTILINE,
)


class Volume(NamedTuple):
    """A mirrored volume, as the master has it."""

    primary: str
    mirror: drbd.Mirror
    # Why the volume is not redundant, or "".
    problem: str
    # The volume's home folder on each node.
    home: str

    @property
    def mount_point(self) -> str:
        """Where the primary mounts the file system."""
        return f"{self.home}/{drbd.MOUNT_FOLDER}"

    @property
    def image(self) -> str:
        """The file with a node's copy."""
        return f"{self.home}/{drbd.MIRROR_FOLDER}/image"

    def minor(self, node: str) -> int:
        """Returns the number of a node's DRBD device, which is its port. Raises: KeyError without a link."""
        return int(self.mirror.endpoints[node].rpartition(":")[2])


class Counters(NamedTuple):
    """The amounts of data that a DRBD device has handled, in KiB."""

    # From the other node, since the connection was made.
    received: int
    # To and from the local disk, since the disk was attached.
    written: int
    read: int


def read_volumes(cluster: MirrorCluster) -> dict[str, Volume]:
    """Returns the mirrored volumes, by the names of their claims."""
    found = {}
    for item in cluster.control.read("persistentvolumes")["items"]:
        volume, _ = from_json(storage.PersistentVolume, item, strict=False)
        if volumes.is_mirrored(volume):
            found[volume.spec.claimRef.name] = Volume(
                primary=volumes.node_of(volume),
                mirror=drbd.read_mirror(volume),
                problem=drbd.why_not_redundant(volume),
                home=f"{DATA_DIR}/{volumes.home_of(volume)}",
            )
    return found


def read_counters(machine: Machine) -> dict[int, Counters]:
    """Returns the counters of the devices that are connected and in sync, by their minor numbers."""
    status = machine.run("cat /proc/drbd", check=False)
    return {int(minor): Counters(*map(int, amounts)) for minor, *amounts in _IN_SYNC.findall(status)}


def running_apps(cluster: MirrorCluster, node: str) -> set[str]:
    """Returns the labels `app` of the pods that run on a node."""
    return {
        pod["metadata"]["labels"]["app"]
        for pod in cluster.control.read("pods")["items"]
        if pod["spec"].get("nodeName") == node and pod["status"].get("phase") == "Running"
    }


class Console:
    """Follows what a machine prints from now on. That includes the kernel's log, and costs the guest nothing."""

    def __init__(self, machine: Machine) -> None:
        self._path = machine.folder / "console"
        self._start = self._path.stat().st_size

    def text(self) -> str:
        """Returns the output so far."""
        with self._path.open("rb") as file:
            file.seek(self._start)
            return file.read().decode(errors="replace")

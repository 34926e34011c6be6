"""Parses /proc/drbd, in which DRBD 8.4, the version in the mainline kernel, shows the state of its devices.

Source: drivers/block/drbd/drbd_proc.c and drbd_strings.c in Linux.
"""

import re
from dataclasses import dataclass
from typing import Final

STATUS_FILE: Final = "/proc/drbd"

# The states of a disk that matter here. CONSISTENT is a complete copy whose age DRBD does not know, as after
# a reboot. INCONSISTENT is a new copy, one that is being resynchronized, or one with a failed write.
UP_TO_DATE: Final = "UpToDate"
CONSISTENT: Final = "Consistent"
OUTDATED: Final = "Outdated"
INCONSISTENT: Final = "Inconsistent"
DISKLESS: Final = "Diskless"

# The states of a connection that matter here. In STAND_ALONE, DRBD does not try to connect.
STAND_ALONE: Final = "StandAlone"
CONNECTED: Final = "Connected"
_VERIFYING: Final = ("VerifyS", "VerifyT")
_RESYNCING: Final = (
    "StartingSyncS", "StartingSyncT", "WFBitMapS", "WFBitMapT", "WFSyncUUID", "SyncSource", "SyncTarget",
    "PausedSyncS", "PausedSyncT",
)  # fmt: skip

_DEVICE: Final = re.compile(
    r"^ *(?P<minor>\d{1,7}): cs:(?P<connection>\w+)"
    r"(?: ro:(?P<role>\w+)/\w+ ds:(?P<disk>\w+)/(?P<peer_disk>\w+) . (?P<io>[rs]).*\n"
    r".* oos:(?P<out_of_sync_kib>\d{1,20}))?",
    re.MULTILINE | re.ASCII,
)


@dataclass(frozen=True, slots=True)
class Device:
    """The state of one DRBD device. The defaults are those of a device that has no disk yet."""

    connection: str = STAND_ALONE
    # DRBD's role. Only a primary can be opened, also for reading.
    is_primary: bool = False
    disk: str = DISKLESS
    peer_disk: str = "DUnknown"
    # Whether DRBD blocks all reads and writes.
    is_suspended: bool = False
    # How much data is known to differ from the other copy.
    out_of_sync_bytes: int = 0

    @property
    def is_verifying(self) -> bool:
        """Whether the two copies are being compared."""
        return self.connection in _VERIFYING

    @property
    def is_resyncing(self) -> bool:
        """Whether one copy is receiving the blocks that it lacks."""
        return self.connection in _RESYNCING

    @property
    def is_connected(self) -> bool:
        """Whether the other node is connected."""
        return self.connection == CONNECTED or self.is_verifying or self.is_resyncing

    @property
    def is_consistent(self) -> bool:
        """Whether the local copy is complete and readable."""
        return self.disk in (UP_TO_DATE, CONSISTENT)

    @property
    def is_synced(self) -> bool:
        """Whether both copies are equal, and each write goes to both.

        A comparison counts its differences in `out_of_sync_bytes`. They matter once it has ended.
        """
        is_equal = self.is_verifying or (self.connection == CONNECTED and not self.out_of_sync_bytes)
        return is_equal and self.disk == self.peer_disk == UP_TO_DATE


def parse_devices(text: str) -> dict[int, Device]:
    """Returns the devices in the text of STATUS_FILE, by their minor numbers."""
    devices = {}
    for found in _DEVICE.finditer(text):
        # A device without a disk and without a connection has only "cs:Unconfigured".
        device = Device()
        if found["role"]:
            device = Device(
                connection=found["connection"],
                is_primary=found["role"] == "Primary",
                disk=found["disk"],
                peer_disk=found["peer_disk"],
                is_suspended=found["io"] == "s",
                out_of_sync_bytes=int(found["out_of_sync_kib"]) * 1024,
            )
        devices[int(found["minor"])] = device
    return devices

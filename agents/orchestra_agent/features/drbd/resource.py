"""Configures one DRBD resource for a mirrored volume's copy, with drbdsetup, drbdmeta and losetup.

It writes no file in /etc/drbd.d, because the agent builds the resource again after each boot. The copy's
files become block devices through the loop driver. All functions raise VolumeFailure and OSError.

DRBD 8.4 comes with Linux. DRBD 9 has more copies and its own quorum, but must be compiled for each kernel.

Source: drbdsetup-8.4(8), and drivers/block/drbd in Linux.
"""

import asyncio
import contextlib
import hashlib
import os
import re
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.addresses import MIRROR_PORTS
from orchestra_agent.features.drbd import netlink
from orchestra_agent.features.drbd.copy_files import CopyFiles
from orchestra_agent.features.drbd.programs import run
from orchestra_agent.features.drbd.status import STAND_ALONE, STATUS_FILE, Device, parse_devices
from orchestra_agent.runtime.spawner.linux import mountinfo
from orchestra_agent.volumes.failures import VolumeFailure

# A device's minor number is also its TCP port, so the two are unique together.
PORTS: Final = MIRROR_PORTS
RESOURCE_PREFIX: Final = "orchestra-"
# With this policy, DRBD blocks writes when the connection is lost, until `Resource.resume` is called.
_BLOCK_WITHOUT_PEER: Final = "--fencing=resource-and-stonith"
# DRBD ignores that policy if the primary's own disk has had an error, and would acknowledge the writes that
# were waiting for the peer. This option blocks them.
_BLOCK_WITHOUT_DATA: Final = "--on-no-data-accessible=suspend-io"
DISK_OPTIONS: Final = (
    _BLOCK_WITHOUT_PEER,
    # After a failed write, DRBD marks the copy as inconsistent in its metadata. With `detach` it would not.
    "--on-io-error=pass_on",
    # A resynchronization keeps 1 MiB in flight, and slows down to 8 MiB/s while pods use the same disk.
    "--c-fill-target=1M",
    "--c-min-rate=8M",
)
# The kernel calls this program on certain events, and drbdadm, the default, fails for a resource that has no
# configuration file. DRBD then refuses to resynchronize. It ignores a program that does not exist.
_HELPER_SETTING: Final = Path("/sys/module/drbd/parameters/usermode_helper")
_NO_HELPER: Final = "disabled"
# Held while a minor number is chosen and taken.
_ALLOCATING: Final = asyncio.Lock()


async def load_driver() -> None:
    """Loads and prepares the kernel's driver."""
    if not os.path.exists(STATUS_FILE):
        await run("modprobe", "drbd")
    if not Path(STATUS_FILE).read_text().startswith("version: 8.4."):
        raise VolumeFailure("the kernel module drbd is not version 8.4, which comes with Linux")
    if _HELPER_SETTING.read_text().strip() != _NO_HELPER:
        if any(Path("/etc/drbd.d").glob("*.res")):
            raise VolumeFailure(
                "this machine has other DRBD resources in /etc/drbd.d, which need drbdadm's hooks"
            )
        _HELPER_SETTING.write_text(_NO_HELPER)


def read_devices() -> dict[int, Device]:
    """Returns the state of all DRBD devices of this machine, by their minor numbers."""
    try:
        return parse_devices(Path(STATUS_FILE).read_text())
    except FileNotFoundError:
        return {}


def _is_linux_6_or_newer() -> bool:
    return int(os.uname().release.partition(".")[0]) >= 6


def are_flushes_redundant(image: Path) -> bool:
    """Whether everything that a loop device writes to a synchronous image is known to be durable at once.

    Older kernels zero blocks with fallocate, which ignores the image's attribute. Another file system, such
    as one in FUSE, may accept the attribute without honoring it.
    """
    number = image.stat().st_dev
    device = f"{os.major(number)}:{os.minor(number)}"
    types = {each.type for each in mountinfo.read(mountinfo.SELF_MOUNTINFO) if each.device == device}
    return _is_linux_6_or_newer() and bool(types & {"ext4", "xfs"})


async def _loop_devices(file: Path) -> list[str]:
    return (await run("losetup", "--noheadings", "--output=NAME", "--associated", str(file))).split()


async def _attach_loop_device(file: Path) -> str:
    device = (await run("losetup", "--find", "--show", str(file))).strip()
    # Direct I/O keeps the data out of a second page cache, and lets writes overlap. Before Linux 6.0, it
    # ignores the attribute that `CopyFiles.make_writes_durable` sets.
    if _is_linux_6_or_newer():
        # Some file systems do not support it.
        with contextlib.suppress(VolumeFailure):
            await run("losetup", "--direct-io=on", device)
    # Otherwise fstrim would punch holes into the file, and a full disk could then fail a write.
    Path("/sys/block", Path(device).name, "queue/discard_max_bytes").write_text("0")
    return device


class Resource:
    """The DRBD resource of one copy. Call `find` first."""

    def __init__(self, files: CopyFiles) -> None:
        self._files = files
        # The name depends on the path, since several agents may share a machine.
        self.name = RESOURCE_PREFIX + hashlib.sha256(os.fsencode(files.home)).hexdigest()[:16]
        # The number of the device, or None if the kernel does not have the resource.
        self.minor: int | None = None
        # The argument of the last `set_error_policy`, or None for a resource of an earlier agent process.
        self.detaches_on_error: bool | None = None

    @property
    def path(self) -> str:
        """The path of the block device."""
        return f"/dev/drbd{self.minor}"

    async def find(self) -> None:
        """Looks for a resource that an earlier agent has left in the kernel."""
        self.minor = None
        if os.path.exists(STATUS_FILE):
            listing = await run("drbdsetup", "events2", "all", "--now")
            found = re.search(rf"^exists device name:{self.name} .*\bminor:(\d+)", listing, re.MULTILINE)
            self.minor = int(found[1]) if found else None

    def device(self) -> Device | None:
        """Returns the device's state, or None if the kernel does not have it."""
        return None if self.minor is None else read_devices().get(self.minor)

    def size(self) -> int:
        """Returns the device's size in bytes."""
        return int(Path(f"/sys/block/drbd{self.minor}/size").read_text()) * 512

    async def _setup(self, verb: str, *arguments: str) -> None:
        await run("drbdsetup", verb, str(self.minor), *arguments)

    async def _edit_metadata(self, minor: int, device: str, verb: str) -> None:
        await run("drbdmeta", "--force", str(minor), "v08", device, "flex-external", verb)

    async def create_metadata(self) -> None:
        """Writes the metadata of a new copy."""
        await load_driver()
        await self._release_loop_devices()
        device = await _attach_loop_device(self._files.metadata)
        try:
            # drbdmeta only checks that the device with this number is not in use, and this one never exists.
            await self._edit_metadata(PORTS.stop, device, "create-md")
        finally:
            await self._release_loop_devices()

    async def attach(self) -> None:
        """Creates the resource, as a secondary without a connection."""
        await load_driver()
        await self._release_loop_devices()
        # This is repeated at each attach, because the attribute is lost if a user copies the file.
        await asyncio.to_thread(self._files.make_writes_durable)
        async with _ALLOCATING:
            used = read_devices()
            minor = next((each for each in PORTS if each not in used), None)
            if minor is None:
                raise VolumeFailure(f"this machine has {len(PORTS)} copies of mirrored volumes already")
            await run("drbdsetup", "new-resource", self.name, _BLOCK_WITHOUT_DATA)
            await run("drbdsetup", "new-minor", self.name, str(minor), "0")
            self.minor = minor
        try:
            image = await _attach_loop_device(self._files.image)
            metadata = await _attach_loop_device(self._files.metadata)
            # After a crash of a primary, this marks the areas that it was writing to as out of sync.
            await self._edit_metadata(minor, metadata, "apply-al")
            options = list(DISK_OPTIONS)
            if await asyncio.to_thread(are_flushes_redundant, self._files.image):
                # Each fsync would flush both disks a second time. This option stops that on the peer, and
                # `disable_flushes` on the primary. DRBD still flushes its metadata.
                options.append("--disk-flushes=no")
            await self._setup("attach", image, metadata, "flexible", *options)
            self.detaches_on_error = False
        except (VolumeFailure, OSError):
            await self.remove()
            raise

    async def disable_flushes(self) -> bool:
        """Makes the kernel drop the device's flush requests if they are redundant. Returns whether they are.

        This also avoids a bug of DRBD 8.4. It holds back each request that ends while I/O is suspended, and
        later completes those in its transfer log. A flush without data is not in that log, and hangs forever.

        Linux 6.12 resets the setting whenever DRBD attaches or connects. So it only covers mkfs and e2fsck,
        and the caller must also mount the file system without flushes.
        """
        # All threads of the shared pool may be waiting for another volume that is blocked.
        if not await in_daemon_thread(lambda: are_flushes_redundant(self._files.image)):
            return False
        setting = Path(f"/sys/block/drbd{self.minor}/queue/write_cache")
        # The kernel first waits for the device's requests, which block while DRBD is suspended.
        await in_daemon_thread(lambda: setting.write_text("write through"))
        return True

    async def remove(self) -> None:
        """Removes the resource, which must be disconnected and not open."""
        await run("drbdsetup", "down", self.name)
        self.minor = None
        await self._release_loop_devices()

    async def _release_loop_devices(self) -> None:
        for file in (self._files.image, self._files.metadata):
            for device in await _loop_devices(file):
                await run("losetup", "--detach", device)

    async def connect(self, own_endpoint: str, other_endpoint: str, secret: str, *, is_peer: bool) -> None:
        """Makes DRBD connect, and reconnect after interruptions. An endpoint is "ADDRESS:PORT"."""
        # This also undoes the change of `promote_alone`.
        await self._setup("disk-options", _BLOCK_WITHOUT_PEER)
        # If both copies have changed, as after a forced promotion, the peer's changes are overwritten.
        request = netlink.connect_request(
            self.name, own_endpoint, other_endpoint, secret, discards_data=is_peer
        )
        await in_daemon_thread(lambda: netlink.connect(request))

    async def disconnect(self) -> None:
        """Drops the connection as if the network had failed, which blocks the primary's writes.

        After an orderly disconnection, the primary would continue without asking the master.
        """
        if (self.device() or Device()).connection == STAND_ALONE:
            return
        shown = await run("drbdsetup", "show", self.name)
        # DRBD identifies a connection by its two addresses, which `show` prints in this order.
        found = re.findall(r"^\s*address\s+(ipv[46]) (\S+);", shown, re.MULTILINE)
        if len(found) == 2:
            other, own = (f"{family}:{address}" for family, address in found)
            await run("drbdsetup", "disconnect", own, other, "--force=yes")

    async def initialize(self) -> None:
        """Declares two new, connected copies to be equal."""
        await self._setup("new-current-uuid", "--clear-bitmap=yes")

    async def promote(self) -> None:
        """Makes a connected copy the primary. DRBD refuses if the other node still is."""
        await self._setup("primary")

    async def promote_alone(self, *, by_force: bool = False) -> None:
        """Makes a disconnected copy the primary. Without force, DRBD refuses an inconsistent copy."""
        # The option --force would also work, but makes DRBD forget which blocks the peer lacks.
        await self._setup("disk-options", "--fencing=dont-care")
        await self._setup("primary", *(["--force=yes"] if by_force else []))

    async def demote(self) -> None:
        """Makes the copy a secondary. DRBD refuses while the device is open."""
        await self._setup("secondary")

    async def suspend(self) -> None:
        """Blocks all reads and writes."""
        await self._setup("suspend-io")

    async def resume(self) -> None:
        """Lets blocked writes complete. DRBD acknowledges those that are on the local disk."""
        await self._setup("resume-io")

    async def detach(self) -> None:
        """Takes the disk away, so that all new reads and writes fail. The device must be suspended.

        DRBD would abort the requests that the disk has not completed, and panic the kernel if one of them
        succeeds later (drbd_request_endio). The option --disk-timeout has the same effect.
        """
        for counters in Path(f"/sys/block/drbd{self.minor}/slaves").glob("*/inflight"):
            if any(map(int, counters.read_text().split())):
                raise VolumeFailure("the disk has not completed its requests yet")
        await self._setup("detach", "--force=yes")

    async def set_error_policy(self, *, detaches: bool) -> None:
        """Chooses whether a failed write makes DRBD give up the disk, or mark the copy as inconsistent."""
        await self._setup("disk-options", f"--on-io-error={'detach' if detaches else 'pass_on'}")
        self.detaches_on_error = detaches

    async def verify(self) -> None:
        """Begins to compare the copies."""
        await self._setup("verify", "--start=0")

    async def reread_image_size(self) -> None:
        """Shows DRBD that the image has grown."""
        for device in await _loop_devices(self._files.image):
            await run("losetup", "--set-capacity", device)

    async def resize(self) -> None:
        """Grows the device to the size that both images have. Their new parts contain only zeros."""
        await self._setup("resize", "--assume-clean=yes")

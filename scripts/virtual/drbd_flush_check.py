"""A program that checks that no `fsync` on a mirrored volume hangs after DRBD has been suspended.

`mirror_model.py` runs it in the virtual machine. It exits with 1 if a call does not return.
`Resource.disable_flushes` describes the kernel's bug that would cause this.
"""

import asyncio
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from orchestra_agent.features.drbd import resource as drbd
from orchestra_agent.features.drbd.copy_files import CopyFiles
from orchestra_agent.features.drbd.mounter import Mounter

_IMAGE_BYTES = 32 << 20
_PRIMARY_ENDPOINT = "127.0.0.1:7999"
_PEER_ENDPOINT = "127.0.0.2:7999"
_SUSPENSIONS = 20
_WAIT_SECONDS = 60
# The file does not change, so each call sends the device at most a flush without data.
_SYNC_FOREVER = """
import os, sys
with open(sys.argv[1], "w") as file:
    while True:
        os.fsync(file)
"""


async def _wait_until(holds: Callable[[], bool], problem: str) -> None:
    deadline = time.monotonic() + _WAIT_SECONDS
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(problem)
        await asyncio.sleep(0.1)


async def _attached_copy() -> tuple[CopyFiles, drbd.Resource]:
    files = CopyFiles(Path(tempfile.mkdtemp(dir="/var/tmp")), {})
    files.create(_IMAGE_BYTES)
    resource = drbd.Resource(files)
    await resource.create_metadata()
    await resource.attach()
    return files, resource


async def _main() -> None:
    files, primary = await _attached_copy()
    await primary.promote_alone(by_force=True)
    mounter = Mounter(files, primary, changed=lambda: None)
    mounter.start_mount(may_format=True)
    await _wait_until(lambda: mounter.is_mounted, "the volume is not mounted")

    # A connection makes the kernel reset the settings of the device's queue.
    _, peer = await _attached_copy()
    await primary.connect(_PRIMARY_ENDPOINT, _PEER_ENDPOINT, "secret", is_peer=False)
    await peer.connect(_PEER_ENDPOINT, _PRIMARY_ENDPOINT, "secret", is_peer=True)
    minor = primary.minor
    assert minor is not None
    await _wait_until(lambda: drbd.read_devices()[minor].is_connected, "the copies do not connect")

    file = files.mount_point / "file"
    # If this process hangs, it must not keep the SSH session open.
    nothing = subprocess.DEVNULL
    syncer = await asyncio.create_subprocess_exec(
        sys.executable, "-c", _SYNC_FOREVER, file, stdin=nothing, stdout=nothing, stderr=nothing
    )
    await _wait_until(file.exists, "the file is not created")
    await primary.disconnect()
    await primary.resume()
    for _ in range(_SUSPENSIONS):
        await primary.suspend()
        await primary.resume()
    syncer.kill()
    await _wait_until(lambda: syncer.returncode is not None, "an fsync hangs, although DRBD has resumed")


if __name__ == "__main__":
    asyncio.run(_main())

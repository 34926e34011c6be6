"""A node whose data disk can hang, and loses all unflushed writes in a power cut.

nbdkit serves the disk on the router's address. A disk of User-Mode Linux would not do, because one thread
serves all of those, so the system's disk would hang too.
"""

import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from scripts.harness.tour import expect
from scripts.virtual import image
from scripts.virtual.machine import start_child
from scripts.virtual.node_machine import DATA_DIR, NodeMachine

# The guest's name for the disk.
DEVICE = "nbd0"
_FIRST_PORT = 10800


class VolatileDiskNode(NodeMachine):
    """A node with the agent's data directory on such a disk."""

    def __init__(self, folder: Path, address: str, code: Path) -> None:
        super().__init__(folder, address, code)
        self._port = _FIRST_PORT + int(address.rpartition(".")[2])
        self._disk_server: subprocess.Popen[bytes] | None = None
        self.boot_commands += [
            f"nbd-client {self.router} {self._port} /dev/{DEVICE}",
            f"mount --mkdir -o noinit_itable /dev/{DEVICE} {DATA_DIR}",
        ]
        image.run("mke2fs", "-q", "-t", "ext4", str(folder / "data"), "4G")

    def start(self) -> None:
        """Starts the disk and the machine."""
        (self.folder / "data.pid").unlink(missing_ok=True)
        # The filter `cache` is the disk's volatile write cache: it writes to the file only at a flush. The
        # filter `fua` saves this machine from syncing that file.
        words = [
            *self.enter_network, "nbdkit", "--foreground", f"--ipaddr={self.router}", f"--port={self._port}",
            "--pidfile=data.pid", "--filter=cache", "--filter=fua", "file", "data", "cache=writeback",
            "fuamode=discard",
        ]  # fmt: skip
        server = self._disk_server = start_child(words, self.folder)
        while not (self.folder / "data.pid").exists():
            expect(server.poll() is None, "nbdkit has ended")
            time.sleep(0.02)
        super().start()

    @contextmanager
    def hung_disk(self) -> Iterator[None]:
        """Makes the data disk complete no request during the block."""
        assert self._disk_server is not None
        self._disk_server.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._disk_server.send_signal(signal.SIGCONT)

    def close(self) -> None:
        """Pulls the plug of the machine and of its disk."""
        super().close()
        if self._disk_server is not None:
            self._disk_server.kill()
            self._disk_server.wait()

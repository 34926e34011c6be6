"""A node's virtual machine that reboots within seconds, and whose power cut loses all unflushed writes.

`mirror_cluster.py` uses it where a scenario kills many machines. An emulated boot takes a minute, so each
start resumes one saved state: a system that has just booted, and has never run an agent. Its system disk is
reset with it. Only a further disk, with the agent's data directory, keeps its contents. The saved kernel has
never mounted that disk, so the agent finds what it would find after a real boot.
"""

import os
import shutil
import signal
import socket
import subprocess
import threading
import time
import uuid
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

from scripts.harness.own_network import own_network
from scripts.harness.tour import expect
from scripts.virtual import image, node_image, node_machine
from scripts.virtual.machine import HOST, WAIT_SECONDS, Machine, has_kvm

_MEMORY = "2G"
_DATA_DISK_BYTES = 4 << 30
_UNIT = "/etc/systemd/system/orchestra-agent.service"
# nbdkit 1.32 shuts down when the thread that has started it ends.
_LASTING_THREAD = ThreadPoolExecutor(1)
# This runs once, before the state is saved. Loading the modules saves time at each start.
_PREPARE = f"""{node_machine.LOG_TO_CONSOLE}
modprobe -a drbd loop overlay nf_tables nf_conntrack nf_nat bridge veth vxlan
mkdir -p {node_machine.DATA_DIR}
sync"""


def _devices(tap: str, code: Path, data_disk: str) -> list[str]:
    return [*node_machine.devices(tap, 0, code), "-drive", f"file={data_disk},format=raw,if=virtio"]


def saved_state() -> Path:
    """Returns the folder with the saved memory, the system's disk and the SSH key. It is built once."""
    version = image.run("qemu-system-x86_64", "--version")
    recipe = (node_image.system_image().name, version, has_kvm(), _MEMORY, _DATA_DISK_BYTES, _PREPARE)
    return image.cached("booted-node", recipe, _boot_and_save)


def _boot_and_save(work: Path) -> Path:
    system = node_image.system_image()
    folder = work / "machine"
    folder.mkdir()
    # The guest remembers only the sizes of these disks.
    for name, size in (("code", node_image.CODE_DISK_BYTES), ("data", _DATA_DISK_BYTES)):
        (work / name).touch()
        os.truncate(work / name, size)
    devices = [
        *_devices("saved", work / "code", str(work / "data")),
        "-monitor",
        "unix:monitor,server,nowait",
    ]
    with own_network(), closing(Machine(system, folder, devices, _MEMORY)) as machine:
        machine.power_on()
        machine.run(f"systemctl is-system-running --wait; set -e\n{_PREPARE}")
        with socket.socket(socket.AF_UNIX) as monitor:
            monitor.settimeout(WAIT_SECONDS)
            monitor.connect(str(folder / "monitor"))
            monitor.sendall(
                b'migrate_set_parameter max-bandwidth 4G\nmigrate "exec:cat >memory"\ninfo migrate\n'
            )
            with monitor.makefile(errors="replace") as answers:
                status = next((line for line in answers if "status:" in line.lower()), "")
        expect("completed" in status, f"qemu has not saved the machine: {status}")
    for name in ("kernel", "initrd"):
        shutil.copy(system / name, folder)
    return folder


class ResumingNode(Machine):
    """A machine like that of `node_machine.new_machine`. `code` is the result of `node_image.make_code_disk`."""

    def __init__(self, folder: Path, number: int, code: Path) -> None:
        node_machine.add_tap(folder.name)
        folder.mkdir()
        saved = saved_state()
        devices = _devices(folder.name, code, "nbd+unix:///?socket=data.socket")
        super().__init__(saved, folder, [*devices, "-incoming", f"exec:cat '{saved}/memory'"], _MEMORY)
        self._mac_address = node_machine.mac_address(number)
        self._disk_server: subprocess.Popen[bytes] | None = None
        # The commands that make the resumed system this node.
        self._boot_script: list[str] = []

    def _make_files(self) -> None:
        for name in ("key", "key.pub"):
            shutil.copy(self._image / name, self.folder)
        image.run("mke2fs", "-q", "-t", "ext4", str(self.folder / "data"), f"{_DATA_DISK_BYTES >> 10}k")

    def _system_disk(self) -> str:
        return f"file={self._image}/disk,snapshot=on"

    def start_agent(self, address: str, gateway: str, settings: Mapping[str, str]) -> None:
        """Does what `node_machine.start_agent` does."""
        self._boot_script = [
            f"ip link set eth1 address {self._mac_address} up",
            f"ip address add {address}/24 dev eth1",
            f"ip route replace default via {gateway}",
            f"mount -o ro /dev/vdb {node_image.CODE}",
            f"mount -o noinit_itable /dev/vdc {node_machine.DATA_DIR}",
            *node_machine.configuration_script(self.folder.name, settings, {}),
        ]
        self._resume()
        self._run_boot_script()
        unit = self.run(f"orchestra service install agent >&2 && cat {_UNIT}")
        start = "systemctl start --no-block orchestra-agent"
        self.run(start)
        self._boot_script += [node_machine.write_command(_UNIT, f"{unit}\n"), start]

    def start(self) -> None:
        """Starts the machine and its agent, and returns at once."""
        self._resume()
        threading.Thread(target=self._run_boot_script, daemon=True).start()

    def _resume(self) -> None:
        for name in ("data.socket", "data.pid"):
            (self.folder / name).unlink(missing_ok=True)
        # The filter `cache` is the disk's volatile write cache: it writes to the file only at a flush. The
        # filter `fua` saves this machine from syncing that file.
        words = [
            "nbdkit", "--foreground", "--unix=data.socket", "--pidfile=data.pid", "--filter=cache", "--filter=fua",
            "file", "data", "cache=writeback", "fuamode=discard",
        ]  # fmt: skip
        server = _LASTING_THREAD.submit(
            subprocess.Popen, words, cwd=self.folder, stdin=subprocess.DEVNULL, start_new_session=True
        ).result()
        self._disk_server = server
        while not (self.folder / "data.pid").exists():
            expect(server.poll() is None, "nbdkit has ended")
            time.sleep(0.02)
        super().start()

    def _run_boot_script(self) -> None:
        """Returns early if the machine is killed meanwhile."""
        qemu = self._qemu
        assert qemu is not None
        words = [
            "ssh",
            "-F",
            str(self.ssh_config),
            "-oBatchMode=yes",
            HOST,
            "echo; exec sh -e 2>/dev/console",
        ]
        pipe = subprocess.PIPE
        while qemu.poll() is None:
            with subprocess.Popen(words, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL) as ssh:
                assert ssh.stdout is not None
                # The login takes seconds, so the time is taken after it.
                if ssh.stdout.readline():
                    script = [
                        f"date -s @{time.time()}",
                        f"echo {uuid.uuid4()} >/run/boot_id",
                        "mount --bind /run/boot_id /proc/sys/kernel/random/boot_id",
                        *self._boot_script,
                    ]
                    ssh.communicate("\n".join([*script, ""]).encode())
                    # ssh itself ends with 255, when the machine is killed.
                    expect(ssh.returncode in (0, 255), f"the boot has failed: see {self.folder}/console")
                    return
            time.sleep(0.5)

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

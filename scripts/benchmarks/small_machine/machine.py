"""Emulates a machine like a Raspberry Pi Zero 2: 512 MB, a quarter of one core, and an SD card.

It needs root and cgroup v1. Control groups limit the memory and the CPU. They cannot limit the disk, because
cgroup v1 does not throttle writeback. So the disk is ext4 on a loop device, whose requests nbdkit serves
slowly and one at a time. Python and Orchestra are on that disk too, so that code which the kernel has dropped
from memory has to be read from it again.
"""

import contextlib
import fcntl
import os
import shlex
import signal
import subprocess
import sys
import sysconfig
import threading
from collections.abc import Iterator
from pathlib import Path

from orchestra_agent.runtime.spawner.control_groups import cgroupfs
from tests.waiting import until_blocking

MEMORY_BYTES = 512 << 20
_CGROUP_SETTINGS = {
    # With the highest weight, the machine gets its quarter of a core even while the host is busy.
    "cpu": {"cpu.cfs_period_us": 100_000, "cpu.cfs_quota_us": 25_000, "cpu.shares": 262_144},
    "memory": {"memory.limit_in_bytes": MEMORY_BYTES, "memory.swappiness": 0},
}
# 10 MB/s, which nbdkit counts in bits, and at most 1,000 reads or 250 writes per second. Flushes do not reach
# the host's disk, whose speed must not matter.
_NBDKIT = (
    "nbdkit", "--single", "--filter=noparallel", "--filter=rate", "--filter=delay", "--filter=fua", "file",
    "rate=80M", "burstiness=0.1", "delay-read=1ms", "delay-write=4ms", "fuamode=discard",
)  # fmt: skip
_DEVICE_SETTINGS = (
    ("queue/max_sectors_kb", 512),
    ("queue/read_ahead_kb", 128),
    # As with an SD card, the device takes few requests at a time, and many wait in the I/O scheduler.
    ("queue/scheduler", "none"),
    ("queue/nr_requests", 4),
    ("queue/scheduler", "mq-deadline"),
    ("queue/nr_requests", 128),
    # The kernel's limit on dirty pages is a fifth of the available memory, but it counts the host's.
    ("bdi/strict_limit", 1),
    ("bdi/max_bytes", 64 << 20),
)
_DISK_SIZE = "4G"
# Source: loop(4).
_LOOP_CTL_ADD = 0x4C80
_LOOP_CTL_REMOVE = 0x4C81
# Prints by how many seconds each of its sleeps has overrun.
_SLEEPER = """
import time
while True:
    began = time.monotonic()
    time.sleep(0.05)
    print(time.monotonic() - began - 0.05, flush=True)
"""
_ROOT = Path(__file__).parents[3]
_PROGRAM = (
    Path(sys.executable).resolve(),
    Path(sysconfig.get_path("stdlib")),
    Path(sysconfig.get_path("purelib")),
    _ROOT / "orchestra",
    _ROOT / "agents",
)


class SmallMachine:
    """Creates the machine in `folder`. Closing `stack` kills its processes and removes it."""

    def __init__(self, folder: Path, stack: contextlib.ExitStack) -> None:
        hierarchies = cgroupfs.own_groups("/proc/self")
        if os.geteuid() or not hierarchies.keys() >= _CGROUP_SETTINGS.keys():
            raise RuntimeError("the small machine needs root and cgroup v1")
        self._folder = folder
        self._stack = stack
        # The slow disk's mount point, which only the machine's processes see.
        self.disk = folder / "disk"
        self._groups = {
            name: Path(hierarchies[name][0], f"orchestra-small-{os.getpid()}") for name in _CGROUP_SETTINGS
        }
        # This process holds the machine's mount namespace until its input ends.
        holder = stack.enter_context(
            subprocess.Popen(
                ["unshare", "--mount", "sh", "-c", "echo; exec cat"],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
            )
        )
        assert holder.stdout is not None
        if not holder.stdout.readline():
            raise RuntimeError("cannot create a mount namespace")
        self._root = f"/proc/{holder.pid}/root"
        self._enter = ["nsenter", "--mount", f"--target={holder.pid}"]
        self._make_disk()
        for name, group in self._groups.items():
            group.mkdir()
            stack.callback(cgroupfs.remove, str(group), 10)
            for file, value in _CGROUP_SETTINGS[name].items():
                (group / file).write_text(str(value))
        stack.enter_context(self._own_meminfo())
        overruns = folder / "overruns"
        with overruns.open("w") as output:
            stack.enter_context(
                subprocess.Popen([*self.prefix, sys.executable, "-Sc", _SLEEPER], stdout=output)
            )
        self._overruns = stack.enter_context(overruns.open())
        stack.callback(until_blocking, self._kill_processes, lambda count: not count)

    @property
    def prefix(self) -> list[str]:
        """The words that run the command after them on this machine."""
        joins = "".join(f"echo 0 > {shlex.quote(str(group))}/tasks; " for group in self._groups.values())
        core = max(os.sched_getaffinity(0))
        return [*self._enter, "taskset", "--cpu-list", str(core), "sh", "-ec", joins + 'exec "$@"', "sh"]

    def disk_bytes(self) -> tuple[int, int]:
        """Returns how much has been read from the disk, and how much has been written to it."""
        fields = (self._block / "stat").read_text().split()
        return int(fields[2]) * 512, int(fields[6]) * 512

    def throttled_seconds(self) -> float:
        """Returns the total length of the periods in which the machine has used up its CPU time."""
        periods = cgroupfs.read_field(f"{self._groups['cpu']}/cpu.stat", "nr_throttled")
        return periods * _CGROUP_SETTINGS["cpu"]["cpu.cfs_period_us"] / 1e6

    def longest_pause_ms(self) -> float:
        """Returns the longest time since the last call for which even a trivial program could not run."""
        return max(map(float, self._overruns.readlines()), default=0.0) * 1000

    def _run(self, *words: str | Path) -> None:
        subprocess.run([*self._enter, *words], check=True, stdout=subprocess.DEVNULL)

    def _mount(self, *words: str | Path) -> None:
        self._run("mount", *words)
        self._stack.callback(self._run, "umount", "--recursive", words[-1])

    def _make_disk(self) -> None:
        image = self._folder / "image"
        served = self._folder / "served" / "nbd"
        served.parent.mkdir()
        self.disk.mkdir()
        self._run("mkfs.ext4", "-q", "-Elazy_itable_init=0", image, _DISK_SIZE)
        self._run("mount", "-oloop", image, self.disk)
        self._run("cp", "--archive", "--parents", *_PROGRAM, self.disk)
        self._run("umount", self.disk)
        words = [*self._enter, "nbdfuse", str(served), "--command", *_NBDKIT, f"file={image}"]
        server = self._stack.enter_context(subprocess.Popen(words))
        self._stack.callback(server.kill)
        until_blocking(Path(f"{self._root}{served}").exists)
        device = self._stack.enter_context(_new_loop_device())
        self._run("losetup", "--direct-io=on", device, served)
        self._stack.callback(self._run, "losetup", "--detach", device)
        self._block = Path("/sys/block", device.name)
        for file, value in _DEVICE_SETTINGS:
            (self._block / file).write_text(str(value))
        # Raspberry Pi OS mounts its card with this option too.
        self._mount("-onoatime", device, self.disk)
        for path in _PROGRAM:
            self._mount("--bind", f"{self.disk}{path}", path)

    @contextlib.contextmanager
    def _own_meminfo(self) -> Iterator[None]:
        """Shows the control group's memory in the machine's /proc/meminfo, as LXCFS does for a container."""
        path = self._folder / "meminfo"
        group = self._groups["memory"]
        ended = threading.Event()

        def update() -> None:
            free = max(0, MEMORY_BYTES - cgroupfs.read_number(f"{group}/memory.usage_in_bytes"))
            cached = sum(
                cgroupfs.read_field(f"{group}/memory.stat", name)
                for name in ("total_inactive_file", "total_active_file")
            )
            sizes = {"MemTotal": MEMORY_BYTES, "MemFree": free, "MemAvailable": free + cached}
            # The text has a fixed length and is overwritten in place, so that no reader finds it empty.
            cgroupfs.write(str(path), "".join(f"{name}: {size >> 10:9} kB\n" for name, size in sizes.items()))

        def follow() -> None:
            while not ended.wait(0.25):
                update()

        path.touch()
        update()
        self._mount("--bind", path, "/proc/meminfo")
        thread = threading.Thread(target=follow)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()

    def _kill_processes(self) -> int:
        """Kills the machine's processes, and returns how many there were."""
        files = self._groups["cpu"].rglob("cgroup.procs")
        pids = [int(word) for file in files for word in cgroupfs.read(str(file)).split()]
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        return len(pids)


@contextlib.contextmanager
def _new_loop_device() -> Iterator[Path]:
    """Creates a loop device. An existing one would keep the settings of its queue afterwards."""
    with open("/dev/loop-control", "rb") as control:
        number = fcntl.ioctl(control, _LOOP_CTL_ADD, -1)
        try:
            yield Path(f"/dev/loop{number}")
        finally:
            until_blocking(lambda: fcntl.ioctl(control, _LOOP_CTL_REMOVE, number) >= 0, retry_on=(OSError,))

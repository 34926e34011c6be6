"""A program that runs sequences of commands and faults on the kernel's DRBD, and prints what it observes.

`mirror_model.py` runs it in the virtual machine. It reads a JSON object with the sequences by their names,
and prints a line of JSON for each step. `tests/simulation/mirrors/sequences.py` defines the formats.
Each sequence gets two resources that are connected over loopback. The model is never consulted.
"""

import asyncio
import fcntl
import json
import mmap
import os
import re
import struct
import sys
import tempfile
import time
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from orchestra_agent.features.drbd import resource
from orchestra_agent.features.drbd.copy_files import CopyFiles
from orchestra_agent.features.drbd.programs import run
from orchestra_agent.features.drbd.status import CONNECTED, DISKLESS, STAND_ALONE, Device
from orchestra_agent.volumes.failures import VolumeFailure
from tests.simulation.mirrors.engine import CONNECTING
from tests.simulation.mirrors.sequences import ROTTEN, SIDES, USED_BLOCKS, describe

_AT_ONCE = 2
_BLOCK_BYTES = 4096
# Each block is in an extent of its own in DRBD's activity log.
_BLOCK_DISTANCE = 4 << 20
_IMAGE_BYTES = (USED_BLOCKS - 1) * _BLOCK_DISTANCE + (64 << 10)
_METADATA_BYTES = 1 << 20
# A step has ended when nothing has changed for this long, and no state is a transitional one.
_QUIET_SECONDS = 2.0
_STEP_SECONDS_MAX = 600
# The ioctls FS_IOC_GETFLAGS and FS_IOC_SETFLAGS, and the flag that makes ext4 fail each write to a file.
_GET_FLAGS = 0x80086601
_SET_FLAGS = 0x40086602
_IMMUTABLE = 0x10
_WRITERS = ThreadPoolExecutor(_AT_ONCE * 2 * USED_BLOCKS)


def _set_failing(path: Path, is_failing: bool) -> None:
    with path.open("rb") as file:
        flags = struct.unpack("i4x", fcntl.ioctl(file, _GET_FLAGS, bytes(8)))[0]
        flags = flags | _IMMUTABLE if is_failing else flags & ~_IMMUTABLE
        fcntl.ioctl(file, _SET_FLAGS, struct.pack("i4x", flags))


def _write_block(path: str, block: int, value: int) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_DIRECT)
    try:
        with mmap.mmap(-1, _BLOCK_BYTES) as aligned:
            aligned.write(bytes([value]) * _BLOCK_BYTES)
            os.pwrite(descriptor, aligned, block * _BLOCK_DISTANCE)
    finally:
        os.close(descriptor)


class _KernelLog:
    """Shows which devices have been the source of a resynchronization, which may be too short to see."""

    def __init__(self) -> None:
        self._descriptor = os.open("/dev/kmsg", os.O_RDONLY | os.O_NONBLOCK)
        os.lseek(self._descriptor, 0, os.SEEK_END)
        self._sources: set[int] = set()

    def take_source(self, minor: int | None) -> bool:
        """Whether the device has begun a resynchronization as the source since the last call."""
        while True:
            try:
                line = os.read(self._descriptor, 8192).decode(errors="replace")
            except BlockingIOError:
                break
            if found := re.search(r"drbd(\d+).*Began resync as SyncSource", line):
                self._sources.add(int(found[1]))
        was_source = minor in self._sources
        self._sources -= {minor}
        return was_source


class _Side:
    """One copy with its resource."""

    def __init__(self, home: Path, endpoint: str) -> None:
        self.files = CopyFiles(home, {})
        self.files.image.parent.mkdir(parents=True)
        self.resource = resource.Resource(self.files)
        self.endpoint = endpoint
        # The unfinished writes, by their values.
        self.writes: dict[int, Future[None]] = {}

    def device(self) -> Device | None:
        return None if self.resource.minor is None else resource.read_devices()[self.resource.minor]

    def blocks(self) -> list[int]:
        with self.files.image.open("rb", buffering=0) as file:
            return [os.pread(file.fileno(), 1, block * _BLOCK_DISTANCE)[0] for block in range(USED_BLOCKS)]

    async def create(self) -> None:
        for path, size in ((self.files.image, _IMAGE_BYTES), (self.files.metadata, _METADATA_BYTES)):
            path.unlink(missing_ok=True)
            path.touch()
            os.truncate(path, size)
        await self.resource.create_metadata()

    async def take_down(self) -> None:
        """Uses the commands of the worker's TAKE_DOWN."""
        device = self.device()
        if device is None:
            return
        await self.resource.disconnect()
        if device.is_primary:
            if device.disk != DISKLESS:
                await self.resource.suspend()
                await self.resource.detach()
            await self.resource.resume()
            await asyncio.gather(*map(asyncio.wrap_future, self.writes.values()), return_exceptions=True)
            self.writes.clear()
            await self.resource.demote()
        await self.resource.remove()

    async def crash(self) -> None:
        """Removes the resource, and puts the files back as they were while it was running."""
        contents = {path: path.read_bytes() for path in (self.files.image, self.files.metadata)}
        await self.take_down()
        for path, content in contents.items():
            path.unlink()
            path.write_bytes(content)


class _RealPair:
    """Runs the steps of one sequence."""

    def __init__(self, folder: Path, port: int, log: _KernelLog) -> None:
        self._port = port
        self._log = log
        self.sides = {
            side: _Side(folder / side, f"127.0.0.{number}:{port}") for number, side in enumerate(SIDES, 1)
        }
        self._is_cut = False
        # The sides that have been told to connect, and that no command has disconnected since.
        self._told_to_connect: set[str] = set()
        self._failing: list[Path] = []
        self._number = 0

    async def run(self, step: str) -> str:
        """Returns the observation after a step."""
        self._number += 1
        results = []
        is_during_comparison = step.startswith("verify") and "+" in step
        if is_during_comparison:
            await self._limit_rate("250k")
        for part in step.split("+"):
            try:
                await self._carry_out(*part.split())
            except VolumeFailure as failure:
                print(f"{step}: {failure}", file=sys.stderr)
                results.append("refused")
        if is_during_comparison:
            await asyncio.sleep(_QUIET_SECONDS)
            await self._limit_rate("100M")
        await self._settle()
        results += [f"{name}-is-source" for name, side in self.sides.items() if self._was_source(side)]
        if self._was_refused():
            # Whether the second side gives up as well is a race.
            for name in SIDES:
                await self._carry_out("disconnect", name)
            await self._settle()
            results.append("no-connection")
        while self._failing:
            _set_failing(self._failing.pop(), False)
        devices = {name: side.device() for name, side in self.sides.items()}
        blocks = {name: side.blocks() for name, side in self.sides.items()}
        return describe(results, devices, blocks, self._collect_writes())

    async def _limit_rate(self, rate: str) -> None:
        for side in self.sides.values():
            if (side.device() or Device()).disk != DISKLESS:
                await run("drbdsetup", "disk-options", str(side.resource.minor), f"--c-max-rate={rate}")

    def _was_source(self, side: _Side) -> bool:
        return self._log.take_source(side.resource.minor)

    def _was_refused(self) -> bool:
        devices = [self.sides[name].device() for name in self._told_to_connect]
        return any(device is not None and device.connection == STAND_ALONE for device in devices)

    def _collect_writes(self) -> dict[int, str]:
        states = {}
        for side in self.sides.values():
            for value, write in list(side.writes.items()):
                states[value] = "blocked"
                if write.done():
                    states[value] = "failed" if side.writes.pop(value).exception() else "ok"
        return states

    async def set_cut(self, is_cut: bool) -> None:
        """Drops all packets between the two resources, or lets them pass again."""
        if is_cut != self._is_cut:
            await run("nft", "add" if is_cut else "delete", f"element ip check cut {{ {self._port} }}")
            self._is_cut = is_cut

    async def _carry_out(self, verb: str, name: str = "", argument: str = "") -> None:
        if verb in ("cut", "heal"):
            await self.set_cut(verb == "cut")
            return
        side = self.sides[name]
        if verb in ("disconnect", "down", "crash", "wipe"):
            self._told_to_connect.discard(name)
        match verb:
            case "write":
                arguments = side.resource.path, int(argument), self._number
                side.writes[self._number] = _WRITERS.submit(_write_block, *arguments)
            case "rot":
                _write_block(str(side.files.image), int(argument), ROTTEN)
            case "fail":
                self._failing = [side.files.image, *([side.files.metadata] if argument == "disk" else [])]
                for path in self._failing:
                    _set_failing(path, True)
            case "connect" | "follow":
                other = self.sides[SIDES.replace(name, "")]
                await side.resource.connect(side.endpoint, other.endpoint, argument, is_peer=verb == "follow")
                self._told_to_connect.add(name)
            case "on_error":
                await side.resource.set_error_policy(detaches=argument == "detach")
            case "down":
                await side.take_down()
            case "crash":
                await side.crash()
            case "wipe":
                await side.take_down()
                await side.create()
            case _:
                await getattr(side.resource, verb)()

    async def _settle(self) -> None:
        deadline = time.monotonic() + _STEP_SECONDS_MAX
        last_state: object = None
        quiet_since = 0.0
        while time.monotonic() < deadline:
            devices = [side.device() for side in self.sides.values()]
            state = devices, [write.done() for side in self.sides.values() for write in side.writes.values()]
            if state != last_state or not self._is_final([each.connection for each in devices if each]):
                last_state = state
                quiet_since = time.monotonic()
            elif time.monotonic() - quiet_since >= _QUIET_SECONDS:
                return
            await asyncio.sleep(0.7)
        raise TimeoutError(f"DRBD has not come to rest in {_STEP_SECONDS_MAX} s: {last_state}")

    def _is_final(self, connections: list[str]) -> bool:
        if connections == [CONNECTED, CONNECTED]:
            return not self._is_cut
        if connections == [CONNECTING, CONNECTING]:
            return self._is_cut
        return set(connections) <= {STAND_ALONE, CONNECTING}


async def _observe(name: str, steps: list[str], port: int, log: _KernelLog, slots: asyncio.Semaphore) -> None:
    async with slots:
        with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
            pair = _RealPair(Path(folder), port, log)
            for side in pair.sides.values():
                await side.create()
            for step in steps:
                print(json.dumps([name, step, await pair.run(step)]), flush=True)
            for side in pair.sides.values():
                await side.take_down()
            await pair.set_cut(False)


async def _main(sequences: dict[str, list[str]]) -> None:
    await resource.load_driver()
    rules = """
        table ip check {
            set cut { type inet_service; }
            chain input { type filter hook input priority 0; tcp dport @cut drop; tcp sport @cut drop; }
        }
    """
    await run("nft", rules)
    log = _KernelLog()
    slots = asyncio.Semaphore(_AT_ONCE)
    async with asyncio.TaskGroup() as tasks:
        for port, (name, steps) in enumerate(sequences.items(), 8000):
            tasks.create_task(_observe(name, steps, port, log, slots))


if __name__ == "__main__":
    asyncio.run(_main(json.load(sys.stdin)))

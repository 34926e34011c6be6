"""Agents that are killed while they pull an image."""

import asyncio
import hashlib
import socket
from contextlib import suppress
from pathlib import Path

from orchestra.client import Client
from orchestra.objects.kinds import POD
from orchestra.pb import core
from scripts.chaos_scenarios.trial import Scenario, Trial
from scripts.chaos_scenarios.waiting import POLL_SECONDS, READY_SECONDS, retry
from tests.faulty_registry import FaultyRegistry, gzipped
from tests.images import PATH, busybox, layer

_FILES = 2000


async def interrupt_pulls(trial: Trial) -> None:
    """kill -9 of an agent within a download, and again around its end. Two pods check every file."""
    name = trial.cluster.nodes[0]
    machine = trial.cluster.machine(name)
    # On its own loopback a node takes plain HTTP.
    with machine.network():
        listener = socket.create_server(("127.0.0.1", 0))
    async with FaultyRegistry().serving(listener) as registry, trial.client() as client:
        for number in trial.rounds():
            shared = _checkable_layer(trial)
            size = len(gzipped(shared))
            registry.stall_at = stall = trial.rng.randrange(size // 2, size)
            registry.go_on.clear()
            names = [f"puller-{number}-{letter}" for letter in "ab"]
            for each in names:
                registry.push(f"{each}:1", [busybox(), shared, layer({"name": each})], {"Env": [PATH]})
                await _create(client, each, name, f"{registry.address}/{each}:1")
            await _until_arrived(machine.data_dir, stall)
            kill = await trial.cluster.kill(name)
            trial.fault(f"kill -9 of {name} after {stall} of {size} bytes")
            await kill.undo(wait=False)
            async with asyncio.timeout(READY_SECONDS):
                while len(registry.offsets(shared)) < 2:  # noqa: ASYNC110
                    await asyncio.sleep(POLL_SECONDS)
            registry.go_on.set()
            await trial.pause(0.0, 0.4)
            kill = await trial.cluster.kill(name)
            trial.fault(f"kill -9 of {name} while it unpacks, or just after")
            await kill.undo(wait=False)
            for each in names:
                if (phase := await _last_phase(client, each)) != "Succeeded":
                    trial.findings.violations.append(f"{each} has checked its files, and has {phase}")
            if min(registry.offsets(shared)[1:]) < stall:
                trial.findings.violations.append(f"bytes were fetched twice: from {registry.offsets(shared)}")
            registry.contents.clear()
    trial.findings.seen.append(f"{_FILES} files in each image")


def _checkable_layer(trial: Trial) -> bytes:
    files = {f"/data/{n % 50}/{n}": trial.rng.randbytes(2000).hex() for n in range(_FILES)}
    sums = "".join(f"{hashlib.sha256(text.encode()).hexdigest()}  {path}\n" for path, text in files.items())
    return layer(files | {"/sums": sums})


async def _create(client: Client, name: str, node: str, image: str) -> None:
    container = {"name": "check", "image": image, "command": ["sha256sum", "-cs", "/sums"]}
    spec = {"nodeName": node, "restartPolicy": "Never", "containers": [container]}
    await retry(lambda: client.apply(core.Pod(metadata={"name": name, "namespace": "default"}, spec=spec)))


async def _until_arrived(data_dir: Path, count: int) -> None:
    async with asyncio.timeout(READY_SECONDS):
        while True:
            # Other downloads end meanwhile.
            with suppress(FileNotFoundError):
                if any(each.stat().st_size == count for each in data_dir.glob("images/partial/*")):
                    return
            await asyncio.sleep(POLL_SECONDS)


async def _last_phase(client: Client, name: str) -> str:
    """Waits for the pod's end, and deletes it."""
    async with asyncio.timeout(READY_SECONDS):
        while True:
            phase = (await retry(lambda: client.get(POD, "default", name))).status.phase
            if phase in ("Succeeded", "Failed"):
                await retry(lambda: client.delete(POD, "default", name))
                return phase
            await asyncio.sleep(POLL_SECONDS)


SCENARIOS = (
    Scenario(
        "pull-interrupted", "kill -9 of an agent while it pulls images", interrupt_pulls, pods_only=True
    ),
)

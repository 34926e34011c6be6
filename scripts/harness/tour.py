"""The cluster, commands and checks that the steps of the demo use."""

import asyncio
import os
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from orchestra.client import Client
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.kinds import DEPLOYMENT, NODE, POD, REPLICA_SET, SERVICE
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.temporary_replicas import is_silent_original

NODE_PORT = 30080
WAIT_SECONDS = 30.0


class Failed(Exception):
    """A step of the tour has failed."""


def expect(condition: object, message: str) -> None:
    """Raises Failed with the message unless the condition is true."""
    if not condition:
        raise Failed(message)


class Tour:
    """The cluster of the tour, a client of it, and a folder for files."""

    def __init__(self, cluster: LocalCluster, client: Client, folder: Path) -> None:
        self.cluster = cluster
        self.client = client
        self.folder = folder

    async def orchestra(self, *words: str, code: int = 0) -> str:
        """Runs `orchestra …` and returns its output. Raises: Failed unless it exits with `code`."""
        process = await asyncio.create_subprocess_exec(
            str(Path(sys.executable).parent / "orchestra"),
            *words,
            env={**os.environ, "ORCHESTRA_SERVER": self.cluster.server},
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        out, err = await asyncio.wait_for(process.communicate(), WAIT_SECONDS)
        output = out.decode() + err.decode()
        expect(
            process.returncode == code,
            f"orchestra {' '.join(words)} ended with {process.returncode}: {output}",
        )
        expect("Traceback" not in output, f"orchestra {' '.join(words)} printed a traceback: {output}")
        return output

    async def pods(self, labels: str) -> list[Any]:
        """Pods that are not being deleted."""
        found = await self.client.list(POD, "default", labels=labels)
        return [pod for pod in found.items if not pod.metadata.HasField("deletionTimestamp")]

    async def ready_pods(self, labels: str, count: int) -> list[Any]:
        """Waits until there are exactly `count` pods and all are ready."""
        found: list[Any] = []
        key, _, value = labels.partition("=")

        def enough(pods: object) -> bool:
            assert isinstance(pods, dict)
            found[:] = [
                pod
                for pod in pods.values()
                if pod.metadata.labels.get(key) == value
                and not pod.metadata.HasField("deletionTimestamp")
                and not is_silent_original(pod)
            ]
            return len(found) == count and all(is_ready(pod) for pod in found)

        try:
            await watch_objects_until(self.client, POD, "default", enough, WAIT_SECONDS)
        except TimeoutError:
            states = [f"{pod.metadata.name}: {pod.status.phase}" for pod in found]
            raise Failed(f"not {count} ready pods with {labels} in {WAIT_SECONDS:g} s: {states}") from None
        return found

    async def deployment(self, name: str = "web") -> Any:
        """The present state of a Deployment."""
        return await self.client.get(DEPLOYMENT, "default", name)

    def targets(self) -> list[tuple[str, int]]:
        """The Service's node port on every node."""
        return [(self.cluster.address(name), NODE_PORT) for name in self.cluster.agents]

    @asynccontextmanager
    async def availability(self, name: str) -> AsyncIterator[list[int]]:
        """Collects the number of ready pods of an app after each change, while the block runs."""
        seen: list[int] = []
        pods: dict[str, Any] = {}
        first = asyncio.Event()

        async def watch() -> None:
            async for event in self.client.watch(POD, "default", labels=f"app={name}", bookmarks=True):
                if event.obj is not None:
                    if event.type == "DELETED":
                        pods.pop(event.obj.metadata.uid, None)
                    else:
                        pods[event.obj.metadata.uid] = event.obj
                if event.revision:
                    first.set()
                if first.is_set():
                    ready = [
                        p
                        for p in pods.values()
                        if is_ready(p) and not p.metadata.HasField("deletionTimestamp")
                    ]
                    seen.append(len(ready))

        task = asyncio.create_task(watch())
        try:
            async with asyncio.timeout(WAIT_SECONDS):
                await first.wait()
            yield seen
        finally:
            task.cancel()
            await asyncio.wait([task])


async def until_old_pods_are_gone(client: Client) -> None:
    """A rollout is complete when its last old pod is deleted. Nodes route to that pod for a moment longer."""
    await watch_objects_until(
        client, POD, "default", lambda pods: not any(map(is_deleting, pods.values())), WAIT_SECONDS
    )


async def snapshot(client: Client, *, but: str = "") -> dict[str, tuple[str, ...]]:
    """The uids of all objects, with the restarts of containers. but: an app to leave out."""
    seen: dict[str, tuple[str, ...]] = {}
    for kind in (NODE, SERVICE, DEPLOYMENT, REPLICA_SET):
        for obj in (await client.list(kind, labels=f"app!={but}")).items:
            if obj.metadata.name != but:
                seen[f"{kind.kind}/{obj.metadata.name}"] = (obj.metadata.uid,)
    for pod in (await client.list(POD, labels=f"app!={but}")).items:
        runs = [f"{s.name}:{s.restartCount}:{s.containerID}" for s in pod.status.containerStatuses]
        seen[f"Pod/{pod.metadata.name}"] = (pod.metadata.uid, pod.spec.nodeName, *runs)
    return seen


def expect_same(before: dict[str, tuple[str, ...]], after: dict[str, tuple[str, ...]]) -> None:
    """Raises Failed unless both snapshots are equal."""
    changed = {name for name in before.keys() | after.keys() if before.get(name) != after.get(name)}
    expect(not changed, f"changed: { {name: (before.get(name), after.get(name)) for name in changed} }")

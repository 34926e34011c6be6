"""One node that runs an image, beside real Kubernetes with containerd: a pod's start, and `exec`.

The two clusters run one after the other, so that neither takes processor time from the other. The same client
creates and watches pods through the REST API of each. `one_node.py` and `csi_volumes.py` use that client too.
"""

import asyncio
import contextlib
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median

import aiohttp

from orchestra.client.context_writing import save_config
from orchestra.client.contexts import Config, Context
from scripts.benchmarks.figures import Figure, latency
from scripts.benchmarks.pods import cluster_of, need_pod_network
from scripts.benchmarks.tools import install
from scripts.installer.programs import search_path
from tests.images import Registry, busybox, registry
from tests.integration.kubernetes.kubectl import Kubectl
from tests.integration.kubernetes.real_kubernetes import PAUSE, real_kubernetes
from tests.integration.own_cgroups import has_cgroup_v1

STARTS = 30
COMMANDS = 30
IMAGE = "library/sleeper:1"
# The image's command. It differs from the sandbox image's, so that the pods' processes can be told apart.
COMMAND = ["sleep", "1d"]
_PODS = "/api/v1/namespaces/default/pods"
POD_SPEC = {"containers": [{"name": "c", "image": IMAGE}], "terminationGracePeriodSeconds": 1}
# Each measurement begins on a node that has finished the work of the one before.
_PAUSE_SECONDS = 0.2
WAIT_SECONDS = 300.0
# A server closes a connection that is idle for much longer.
_KEEP_SECONDS = 10.0


class Pods:
    """Creates and deletes pods in the namespace `default`, and notes when a watch shows them Running."""

    def __init__(self, session: aiohttp.ClientSession) -> None:
        self.session = session
        # The time at which each pod that exists was first seen Running, by its name.
        self._running: dict[str, float] = {}
        self._existing: set[str] = set()
        self._changed = asyncio.Event()
        self.watching = asyncio.create_task(self._watch())
        self.watching.add_done_callback(lambda _: self._changed.set())

    async def _watch(self) -> None:
        """Follows the pods until it is cancelled. kube-apiserver ends a watch that falls behind."""
        query = {"watch": "true"}
        while True:
            async with self.session.get(_PODS, params=query) as answer:
                async for line in answer.content:
                    now = time.perf_counter()
                    event = json.loads(line)
                    if event["type"] == "ERROR":
                        raise RuntimeError(f"the watch of pods has failed: {event['object']['message']}")
                    metadata = event["object"]["metadata"]
                    query["resourceVersion"] = metadata["resourceVersion"]
                    self._existing.add(metadata["name"])
                    if event["type"] == "DELETED":
                        self._existing.remove(metadata["name"])
                        self._running.pop(metadata["name"], None)
                    elif event["object"]["status"]["phase"] == "Running":
                        self._running.setdefault(metadata["name"], now)
                    self._changed.set()

    async def start(self, name: str, spec: Mapping[str, object] = POD_SPEC) -> float:
        """Creates a pod. Returns the seconds until it is seen Running."""
        return await self.create(_PODS, {"metadata": {"name": name}, "spec": spec}, 1)

    async def remove_all(self) -> None:
        """Deletes all pods, and waits until their node has ended them."""
        async with self.session.delete(_PODS) as answer:
            await answer.read()
        await self.until_exactly(0)

    async def until_exactly(self, count: int) -> None:
        """Waits until this many pods exist, in any phase."""
        await self._until(lambda: len(self._existing) == count)

    async def create(self, path: str, body: object, pods: int) -> float:
        """Creates an object. Returns the seconds until `pods` more pods are seen Running."""
        began = time.perf_counter()
        before = len(self._running)
        async with self.session.post(path, json=body) as answer:
            await answer.read()
        await self._until(lambda: len(self._running) == before + pods)
        return max(self._running.values()) - began

    async def _until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(WAIT_SECONDS):
            while not condition():
                if self.watching.done():
                    self.watching.result()
                self._changed.clear()
                await self._changed.wait()


@contextlib.asynccontextmanager
async def pods_of(user: Kubectl) -> AsyncIterator[Pods]:
    """Connects to a cluster's REST API, and watches its pods."""
    async with aiohttp.ClientSession(
        user.url,
        headers={"Authorization": f"Bearer {user.token}"},
        connector=aiohttp.TCPConnector(ssl=user.tls, keepalive_timeout=_KEEP_SECONDS),
        timeout=aiohttp.ClientTimeout(),
        raise_for_status=True,
    ) as session:
        pods = Pods(session)
        try:
            yield pods
        finally:
            pods.watching.cancel()
            await asyncio.wait([pods.watching])


@dataclass(frozen=True, slots=True)
class _Times:
    """What one cluster took: milliseconds of single starts and of commands."""

    starts: list[float]
    commands: list[float]


async def _measure(user: Kubectl, program: str, environment: Mapping[str, str]) -> _Times:
    """Runs both measurements. `program` is the cluster's command line."""
    times = _Times([], [])
    async with pods_of(user) as pods:
        # This pod pulls the image.
        await pods.start("box")
        for _ in range(COMMANDS):
            words = [program, "exec", "box", "--", "true"]
            times.commands.append(await asyncio.to_thread(_command_ms, words, environment))
        for number in range(STARTS):
            await asyncio.sleep(_PAUSE_SECONDS)
            times.starts.append(await pods.start(f"one-{number}") * 1000)
    return times


def _command_ms(words: Sequence[str], environment: Mapping[str, str]) -> float:
    began = time.perf_counter()
    subprocess.run(words, env=environment, stdin=subprocess.DEVNULL, check=True)
    return (time.perf_counter() - began) * 1000


@contextlib.contextmanager
def images(folder: Path) -> Iterator[Registry]:
    """Runs a registry with the image of the pods, and with the one of Kubernetes' sandboxes."""
    with registry(folder) as served:
        served.push(IMAGE, [busybox()], {"Cmd": COMMAND})
        served.push(PAUSE, [busybox()], {"Cmd": ["sleep", "2d"]})
        yield served


async def ours(folder: Path, served: Registry) -> _Times:
    """Measures Orchestra. Its command line has a context with a token and calls over TLS, as kubectl does."""
    async with cluster_of(1, agent_flags=[f"--registries={served.mirrors}"]) as (cluster, client):
        await need_pod_network(client)
        user = await Kubectl.of_new_user(client, cluster.server, folder)
        context = Context(cluster.server, authorities=(folder / "ca.crt").read_bytes(), token=user.token)
        config = Config(str(folder / "config.yaml"), "bench", {"bench": context})
        save_config(config)
        program = str(Path(sys.executable).with_name("orchestra"))
        return await _measure(user, program, user.environment | {"ORCHESTRA_CONFIG": config.path})


async def _theirs(folder: Path, served: Registry) -> _Times:
    async with real_kubernetes(folder, served.address) as user:
        return await _measure(user, "kubectl", user.environment)


def install_kubernetes() -> None:
    """Installs the programs of real Kubernetes and of the registry, and puts them on PATH."""
    if os.geteuid() != 0 or not has_cgroup_v1():
        raise RuntimeError("the node of real Kubernetes needs root and cgroup v1")
    for name in ("images", "network", "etcd", "kubelet", "kubectl", "kube-apiserver"):
        install(name)
    os.environ["PATH"] = search_path()


async def real_node() -> list[Figure]:
    """A pod from its creation until a watcher sees Running, and the whole command `exec`."""
    install_kubernetes()
    with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as name, images(Path(name)) as served:
        own = await ours(Path(name, "ours"), served)
        real = await _theirs(Path(name, "real"), served)
    return [
        latency("image_pod_start_ms", own.starts, anchor="kubernetes_ms", anchor_value=median(real.starts)),
        latency("exec_command_ms", own.commands, anchor="kubectl_ms", anchor_value=median(real.commands)),
    ]

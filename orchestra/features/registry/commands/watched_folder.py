"""Implements `orchestra up --watch FOLDER`, a development loop on a cluster that runs on this machine.

Whenever a file in the folder is saved, it builds an image of the program in the folder, pushes that to the
registry, and updates a Deployment. It prints the pod's state and output, and the program's URL. A "version"
of the program is the result of one build.
"""

import asyncio
import codecs
import json
import re
import shlex
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

import watchfiles

from orchestra.aio.waiting import first_of, spawn
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.client import Client
from orchestra.client.waiting.unready import unready_reason
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.features.registry.building.build import Recipe, build_and_check
from orchestra.features.registry.building.folders import IGNORED_BY_DEFAULT
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.images.oci.references import Reference
from orchestra.images.trees import ImageTree
from orchestra.images.workspace import open_workspace
from orchestra.objects.kinds import POD
from orchestra.objects.manifests import load_documents

if TYPE_CHECKING:
    from orchestra.pb import core

# Gives a Service a host name, and returns a line with its URL or a warning.
_Publish = Callable[["core.Service"], Awaitable[list[str]]]

# Changes are collected until there has been none for this long, because an editor saves in several steps.
_QUIET_MS: Final = 50
# Matches the texts of `unready_reason` that are normal while a pod starts, such as "waits for the scheduler"
# and "is not started yet". They are not printed.
_STARTING: Final = re.compile(r"ContainerCreating($|: pulling)|(scheduler|is not ready|yet)$")
_NAMESPACE: Final = "default"


class WatchedApp(NamedTuple):
    """The program in a watched folder."""

    folder: Path
    # The name of its image, its Deployment and its Service.
    name: str
    # Paths in the folder that are watched even if a build excludes such files by default, as it does .env.
    include: Sequence[str]
    # Its containerPort. Orchestra sets the environment variable PORT to the port on which it must listen.
    port: int


class WatchCallbacks(NamedTuple):
    """The callbacks that show the user what happens."""

    # Receives a line about the program's state.
    report: Callable[[str], None]
    # Receives what the program prints.
    write: Callable[[str], None]
    # Receives the error that keeps a version of the program from being built or deployed.
    failed: Callable[[Exception], None]


class Shipper(Protocol):
    """Decides how an image is built, and pushes it to the cluster. The command line implements it."""

    async def recipe(self, source: Path) -> Recipe:
        """Returns the instructions for building the folder's image."""
        ...

    async def send(self, image: ImageTree, name: Reference) -> str:
        """Pushes the image, and returns a phrase for the user that says how much was uploaded."""
        ...


class WatchedFolder:
    """Builds a folder's image whenever a file is saved, and runs it as a Deployment behind a Service."""

    def __init__(
        self,
        app: WatchedApp,
        cluster: LocalCluster,
        client: Client,
        open_shipper: Callable[[], AbstractAsyncContextManager[Shipper]],
        output: WatchCallbacks,
    ) -> None:
        self._folder, self._name, self._include, self._port = app
        self._cluster = cluster
        self._client = client
        self._open_shipper = open_shipper
        self._say, self._write, self._failed = output
        # Is set when a file has been saved since the last build began.
        self._saved = asyncio.Event()
        # Is set whenever a pod of the newest version is seen to be ready.
        self._is_ready = asyncio.Event()
        # The image of the newest version, as NAME@DIGEST.
        self._image = ""
        # The URL of the Service's NodePort.
        self._address = ""
        # The last line that was printed about the newest version's state.
        self._state = ""
        # The tasks that print pods' logs, by the pod's name and its restart count.
        self._log_tasks: dict[tuple[str, int], asyncio.Task[None]] = {}

    async def run(self, publish: _Publish | None = None) -> None:
        """Runs until it is cancelled. With `publish`, it also creates an Ingress for http://NAME.localhost.

        Raises: OrchestraError if it cannot create the Service or watch the folder.
        """
        ports = [{"name": "http", "port": 80, "targetPort": "http"}]
        spec = {"type": "NodePort", "selector": {"app": self._name}, "ports": ports}
        service = await self._apply("v1", "Service", spec)
        first_node = next(iter(self._cluster.agents))
        host = self._cluster.address(first_node)
        self._address = f"http://{host}:{service.spec.ports[0].nodePort}"
        try:
            # The watch starts before the first build, so that no save is missed. All four run concurrently,
            # and when one of them ends or fails, the others are cancelled.
            await first_of(
                self._watch_files(),
                self._run_versions(),
                self._announce(publish, service),
                watch_objects_until(self._client, POD, _NAMESPACE, self._report, seconds=None),
            )
        finally:
            for task in self._log_tasks.values():
                task.cancel()
            if self._log_tasks:
                await asyncio.wait(self._log_tasks.values())

    async def _announce(self, publish: _Publish | None, service: "core.Service") -> None:
        """Creates the Ingress for NAME.localhost, and prints its URL once that works. It never returns.

        If that fails, it prints warnings, and tries again the next time that a pod is seen to be ready.
        """
        printed: list[str] = []
        while publish and all(line.startswith("warning") for line in printed):
            await self._is_ready.wait()
            self._is_ready.clear()
            try:
                lines = await publish(service)
            except OrchestraError as error:
                lines = [f"warning: cannot give {self._name} a name under localhost: {error}"]
            if lines != printed:
                printed = lines
                for line in lines:
                    self._say(line)
        await asyncio.Event().wait()

    async def _watch_files(self) -> None:
        """Sets `_saved` whenever a relevant file changes. It never returns."""
        included = [self._folder / each for each in self._include]

        def is_relevant(_: object, name: str) -> bool:
            parts = Path(name).parts[len(self._folder.parts) :]
            # A build skips files such as .git and editors' temporary files, unless they are in `included`.
            is_skipped = any(map(IGNORED_BY_DEFAULT.fullmatch, parts))
            return not is_skipped or any(map(Path(name).is_relative_to, included))

        try:
            async for _ in watchfiles.awatch(
                self._folder, watch_filter=is_relevant, step=_QUIET_MS, ignore_permission_denied=True
            ):
                self._saved.set()
        except (OSError, ExceptionGroup) as error:
            raise OrchestraError(f"cannot watch {self._folder}: {error!r}") from error

    async def _run_versions(self) -> None:
        """Builds and deploys the folder now, and again after each save. It never returns."""
        async with self._open_shipper() as shipper:
            recipe = await shipper.recipe(self._folder)
            while True:
                try:
                    await self._run_version(shipper, recipe)
                except (OrchestraError, OSError) as error:
                    self._failed(error)
                    self._say(f"save a file in {self._folder} to try again")
                await self._saved.wait()
                self._saved.clear()

    async def _run_version(self, shipper: Shipper, recipe: Recipe) -> None:
        """Builds the folder's image, and deploys it unless it equals the one that runs."""
        with open_workspace(self._say) as workspace:
            build = await build_and_check(recipe, workspace)
            pinned_image = f"{self._name}@{build.image.descriptor.digest}"
            if pinned_image == self._image:
                return
            # An image name without a host refers to the built-in registry.
            sent = await shipper.send(build.image, Reference(host="", repository=self._name, tag="latest"))
        for warning in build.warnings:
            self._say(warning)
        self._say(f"{self._name}: {sent}, starting `{shlex.join(build.command)}`")
        port = {"name": "http", "containerPort": self._port}
        labels = {"app": self._name}
        pod = {
            "terminationGracePeriodSeconds": 1,
            "containers": [{"name": self._name, "image": pinned_image, "ports": [port]}],
        }
        spec = {
            "selector": {"matchLabels": labels},
            # An old version that still answers would hide that the new one fails.
            "strategy": {"type": "Recreate"},
            "revisionHistoryLimit": 2,
            "template": {"metadata": {"labels": labels}, "spec": pod},
        }
        self._image = pinned_image
        self._state = ""
        try:
            await self._apply("apps/v1", "Deployment", spec)
        except OrchestraError:
            self._image = ""
            raise

    async def _apply(self, version: str, kind: str, spec: Mapping[str, Any]) -> Any:
        metadata = {"name": self._name, "namespace": _NAMESPACE}
        text = json.dumps({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec})
        loaded = load_documents(text.encode(), source="--watch")
        if loaded.problems:
            raise UsageError(str(loaded.problems[0]))
        applied, _outcome = await self._client.apply(loaded.objects[0].obj)
        return applied

    def _report(self, pods: "Mapping[str, core.Pod]") -> bool:
        """Prints the state of the newest version's pods, and starts to print their logs.

        It returns False, which makes `watch_objects_until` keep watching.
        """
        # The containers that have logs, each as its pod's name and its restart count.
        runs = set()
        state = self._state
        for pod in pods.values():
            if pod.spec.containers[0].image != self._image or pod.metadata.HasField("deletionTimestamp"):
                continue
            for status in pod.status.containerStatuses:
                if not status.state.HasField("waiting") or status.lastState.HasField("terminated"):
                    runs.add((pod.metadata.name, status.restartCount))
            why = unready_reason(pod)
            if not why:
                self._is_ready.set()
                state = f"{self._name} runs; its port {self._port} ($PORT) answers at  {self._address}"
            elif not _STARTING.search(why):
                state = f"{self._name}: {why}"
        if state != self._state:
            self._state = state
            self._say(state)
        self._log_tasks = {
            run: task for run, task in self._log_tasks.items() if run in runs or not task.done()
        }
        for run in runs - self._log_tasks.keys():
            self._log_tasks[run] = spawn(self._print_output(run[0]), "output")
        return False

    async def _print_output(self, pod: str) -> None:
        decoder = codecs.getincrementaldecoder("utf-8")("replace")
        try:
            async with self._client.logs(_NAMESPACE, pod, follow=True) as output:
                async for data in output:
                    self._write(decoder.decode(data))
        except OrchestraError as error:
            self._say(f"cannot show the output of {pod}: {error}")

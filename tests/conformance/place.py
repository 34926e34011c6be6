"""What the conformance tests are written in: manifests as Kubernetes has them, and waits that end with an event."""

import asyncio
import io
import shlex
import sys
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from orchestra.base.errors import Unavailable
from orchestra.cli.main import run
from orchestra.client import Client, WatchEvent
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.codec import from_manifest, to_manifest
from orchestra.objects.kinds import DEPLOYMENT, EVENT, NAMESPACE, POD, Kind, kind_of
from tests.integration.clusters import PATIENT_COMMAND
from tests.waiting import DEADLINE_SECONDS, Wait, until, until_heard, until_read

SERVER = str(Path(__file__).parent / "server.py")
SLEEP = ("sleep", "infinity")

Manifest = dict[str, Any]


def container(*command: str, name: str = "c", **fields: Any) -> Manifest:
    """A container that runs a program."""
    return {"name": name, "command": list(command), **fields}


def shell(script: str, name: str = "c", **fields: Any) -> Manifest:
    """A container that runs a shell script."""
    return container("/bin/sh", "-c", script, name=name, **fields)


def server(name: str = "server", port: int = 80, **fields: Any) -> Manifest:
    """A container that answers HTTP: see server.py."""
    ports = [{"name": "http", "containerPort": port}]
    return container(sys.executable, "-ISE", SERVER, name=name, ports=ports, **fields)


def pod_spec(*containers: Manifest, **spec: Any) -> Manifest:
    """A pod's spec that ends soon after it is told to."""
    return {"terminationGracePeriodSeconds": 1, "containers": list(containers or [container(*SLEEP)]), **spec}


def pod(name: str, *containers: Manifest, labels: Mapping[str, str] | None = None, **spec: Any) -> Manifest:
    """A pod."""
    metadata = {"name": name, "labels": dict(labels or {})}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod_spec(*containers, **spec)}


def template(app: str, *containers: Manifest, **spec: Any) -> Manifest:
    """A pod template whose pods are labelled `app`."""
    return {"metadata": {"labels": {"app": app}}, "spec": pod_spec(*containers, **spec)}


def workload_manifest(kind: str, name: str, replicas: int, *containers: Manifest, **spec: Any) -> Manifest:
    """A Deployment, ReplicaSet or ReplicationController of pods labelled `app: <name>`."""
    chosen: Manifest = {"app": name}
    return {
        "apiVersion": "v1" if kind == "ReplicationController" else "apps/v1",
        "kind": kind,
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {
            "replicas": replicas,
            "selector": chosen if kind == "ReplicationController" else {"matchLabels": chosen},
            "template": template(name, *containers),
            **spec,
        },
    }


def config_map(name: str, value: str = "", **labels: str) -> Manifest:
    """A ConfigMap: an object that nobody but its author changes."""
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name, "labels": labels},
        "data": {"value": value},
    }


def message(manifest: Manifest) -> Any:
    """The object that a manifest describes."""
    obj, violations = from_manifest(manifest)
    assert not violations, violations
    assert obj is not None
    return obj


def condition(obj: Any, kind: str) -> Any:
    """The object's condition of a type, or None."""
    return next((found for found in obj.status.conditions if found.type == kind), None)


def is_true(obj: Any, kind: str) -> bool:
    """Whether a condition is there and True."""
    found = condition(obj, kind)
    return found is not None and found.status == "True"


def is_ready(obj: Any) -> bool:
    """Whether it is Ready."""
    return is_true(obj, "Ready")


def is_running(obj: Any) -> bool:
    """Whether the pod runs."""
    return bool(obj.status.phase == "Running")


def is_over(obj: Any) -> bool:
    """Whether the pod has ended permanently."""
    return obj.status.phase in ("Succeeded", "Failed")


def is_deleting(obj: Any) -> bool:
    """Whether it is on its way out."""
    return bool(obj.metadata.HasField("deletionTimestamp"))


def controller(obj: Any) -> str:
    """The uid of the owner that controls it, "" if none does."""
    return next((owner.uid for owner in obj.metadata.ownerReferences if owner.controller), "")


def restarts(obj: Any) -> int:
    """How often the pod's first container was restarted."""
    return sum(status.restartCount for status in obj.status.containerStatuses[:1])


def names(objects: Sequence[Any]) -> set[str]:
    """Their names."""
    return {obj.metadata.name for obj in objects}


@dataclass(frozen=True, slots=True)
class Place:
    """One test's namespace on a cluster that other tests use too."""

    client: Client
    cluster: LocalCluster
    namespace: str

    async def create(self, *manifests: Manifest) -> Any:
        """Creates all at once; the first as created."""
        return (await self.create_all(*manifests))[0]

    async def create_all(self, *manifests: Manifest) -> list[Any]:
        """Creates all at once; as created, in this order."""
        objects = [self.message(manifest) for manifest in manifests]
        return list(await asyncio.gather(*(self.client.create(obj) for obj in objects)))

    def scope(self, kind: Kind) -> str:
        """This namespace, "" for a kind that is in none."""
        return self.namespace if kind.namespaced else ""

    def message(self, manifest: Manifest) -> Any:
        """The object that a manifest describes, in this namespace."""
        obj = message(manifest)
        if kind_of(obj).namespaced:
            obj.metadata.namespace = self.namespace
        return obj

    async def get(self, kind: Kind, name: str) -> Any:
        """One object."""
        return await self.client.get(kind, self.scope(kind), name)

    async def all(self, kind: Kind, labels: str = "") -> list[Any]:
        """The objects of a kind here."""
        return (await self.client.list(kind, self.scope(kind), labels=labels)).items

    async def revision(self, kind: Kind) -> int:
        """Up to where all that has happened has happened."""
        return (await self.client.list(kind, self.scope(kind), limit=1)).revision

    async def patch(self, kind: Kind, name: str, patch: Manifest, subresource: str = "") -> Any:
        """A strategic merge patch."""
        return await self.client.patch(kind, self.scope(kind), name, patch, subresource=subresource)

    async def replace(self, kind: Kind, name: str, change: Callable[[Any], object]) -> Any:
        """Reads, changes, and writes back."""
        obj = await self.get(kind, name)
        change(obj)
        obj.metadata.ClearField("resourceVersion")
        return await self.client.update(obj)

    async def delete(self, kind: Kind, name: str, **options: Any) -> None:
        """Asks for it to be deleted."""
        await self.client.delete(kind, self.scope(kind), name, **options)

    async def until(
        self, kind: Kind, name: str, holds: Callable[[Any], bool], *, seconds: float = DEADLINE_SECONDS
    ) -> Any:
        """The first state of an object that is as wanted."""
        return (await self.history(kind, name, holds, seconds=seconds))[-1]

    async def history(
        self, kind: Kind, name: str, holds: Callable[[Any], bool], *, seconds: float = DEADLINE_SECONDS
    ) -> list[Any]:
        """Every state of an object that is seen from now on, up to the first that is as wanted."""
        seen: list[Any] = []
        async with (
            Wait(holds, f"{kind.kind} {name}", seconds) as wait,
            self.client.watch(kind, self.scope(kind), fields=f"metadata.name={name}") as watch,
        ):
            async for event in watch:
                assert event.type != "DELETED", f"{kind.kind} {name} is gone"
                seen.append(event.obj)
                if wait.is_over(event.obj):
                    return seen
        raise wait.in_vain("watched to the end")

    async def until_all(
        self,
        kind: Kind,
        holds: Callable[[list[Any]], bool],
        *,
        labels: str = "",
        seconds: float = DEADLINE_SECONDS,
    ) -> list[Any]:
        """The first set of all objects of a kind that is as wanted."""
        objects: dict[str, Any] = {}
        async with (
            Wait(holds, kind.resource, seconds) as wait,
            self.client.watch(kind, self.scope(kind), labels=labels, bookmarks=True) as watch,
        ):
            async for event in watch:
                if event.obj is None:
                    if wait.is_over(list(objects.values())):
                        return list(objects.values())
                elif event.type == "DELETED":
                    objects.pop(event.obj.metadata.name, None)
                else:
                    objects[event.obj.metadata.name] = event.obj
        raise wait.in_vain("watched to the end")

    async def gone(self, kind: Kind, name: str, *, seconds: float = DEADLINE_SECONDS) -> None:
        """Waits until there is no such object."""
        await self.until_all(kind, lambda found: name not in names(found), seconds=seconds)

    async def unschedulable(self, name: str, why: str) -> None:
        """Waits until a pod stays Pending, with the reason in its condition and in an event."""

        def refused(found: Any) -> bool:
            said = condition(found, "PodScheduled")
            return said is not None and said.reason == "Unschedulable"

        found = await self.until(POD, name, refused)
        assert (found.status.phase, found.spec.nodeName) == ("Pending", "")
        assert why in condition(found, "PodScheduled").message

        def told(events: list[Any]) -> bool:
            return any(
                e.reason == "FailedScheduling" and e.involvedObject.name == name and why in e.message
                for e in events
            )

        await self.until_all(EVENT, told)

    async def get_namespace(self) -> Any:
        """The namespace itself."""
        return await self.client.get(NAMESPACE, "", self.namespace)

    async def namespace_gone(self) -> None:
        """Waits until the namespace is not there any more."""
        await self.gone(NAMESPACE, self.namespace)

    async def ready_pods(self, app: str, count: int, *, but: Sequence[str] = ()) -> list[Any]:
        """Waits for just so many pods of an app, all ready; those named by uid in `but` do not count."""

        def kept(pods: list[Any]) -> list[Any]:
            return [p for p in pods if not is_deleting(p) and p.metadata.uid not in but]

        found = await self.until_all(
            POD, lambda pods: len(kept(pods)) == count and all(map(is_ready, kept(pods))), labels=f"app={app}"
        )
        return kept(found)

    async def rolled_out(self, name: str) -> Any:
        """Waits until a Deployment has nothing but new pods, and all of them available."""

        def done(deployment: Any) -> bool:
            status, wanted = deployment.status, deployment.spec.replicas
            return bool(
                status.observedGeneration >= deployment.metadata.generation
                and status.updatedReplicas == status.availableReplicas == status.replicas == wanted
            )

        return await self.until(DEPLOYMENT, name, done)

    async def log(self, name: str, container: str = "", **options: Any) -> str:
        """A container's output up to now. It is read again if a busy machine has cost the agent its session."""

        async def read() -> str:
            pieces = self.client.logs(self.namespace, name, container, **options)
            return b"".join([piece async for piece in pieces]).decode()

        return await until(read, lambda _: True, what=f"the log of {name}", retry_on=Unavailable)

    async def log_until(self, name: str, wanted: str, container: str = "") -> str:
        """Follows a container's output, from its start, until it says something."""

        def has_begun(pod: Any) -> bool:
            # A pod runs as soon as one of its containers does.
            return any(
                status.name == (container or pod.spec.containers[0].name)
                and (status.restartCount or not status.state.HasField("waiting"))
                for status in pod.status.containerStatuses
            )

        await self.until(POD, name, has_begun)
        # The outer deadline is the later one, so that the report is that of the wait which has read the log.
        said = await until(
            lambda: until_heard(
                self.client.logs(self.namespace, name, container, follow=True), wanted.encode()
            ),
            seconds=2 * DEADLINE_SECONDS,
            retry_on=Unavailable,
        )
        return said.decode()

    async def output(self, manifest: Manifest) -> str:
        """Runs a pod to its end; what it said, having succeeded."""
        name = (await self.create(manifest)).metadata.name
        ended = await self.until(POD, name, is_over)
        said = await self.log(name)
        assert ended.status.phase == "Succeeded", (to_manifest(ended)["status"], said)
        return said

    @asynccontextmanager
    async def watching(
        self, kind: Kind, *, labels: str = "", revision: int | None = None
    ) -> AsyncIterator["Seen"]:
        """Notes every event of a kind here: from now on, or what comes after `revision`."""
        # A watch begins when it is first read: without a revision, what happens until then is no event.
        after = revision or await self.revision(kind)
        async with self.client.watch(kind, self.scope(kind), labels=labels, revision=after) as watch:
            yield Seen(watch)

    async def type(self, line: str) -> str:
        """Types a line as a person would; what is printed, having succeeded."""
        code, out, err = await self.try_to_type(line)
        assert code == 0, (line, err)
        return out

    async def try_to_type(self, line: str) -> tuple[int, str, str]:
        """Types a line; exit code, output, errors."""
        out, err = io.StringIO(), io.StringIO()
        given = ["--server", self.cluster.server, "-n", self.namespace]
        words = shlex.split(line)
        at = words.index("--") if "--" in words else len(words)
        code = await run([PATIENT_COMMAND, *words[:at], *given, *words[at:]], out=out, err=err)
        return code, out.getvalue(), err.getvalue()


class Seen:
    """The events of one watch, in order."""

    def __init__(self, watch: AsyncIterator[WatchEvent]) -> None:
        self._watch = watch
        self.events: list[WatchEvent] = []

    async def next(self) -> tuple[str, Any]:
        """The next event's type and object."""
        event = await self._until(lambda _: True, "an event")
        return event.type, event.obj

    async def until(self, type: str, holds: Callable[[Any], bool] = lambda _: True) -> Any:
        """The object of the next event of a type that is as wanted."""
        return (await self._until(lambda event: event.type == type and holds(event.obj), type)).obj

    async def _until(self, holds: Callable[[WatchEvent], bool], what: str) -> WatchEvent:
        events = self.events

        def note(event: WatchEvent) -> bool:
            events.append(event)
            return holds(event)

        return await until_read(self._watch, note, what=what)

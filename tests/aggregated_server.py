"""An aggregated server in memory, with the kind Thing. It is a Transport, so that it needs no socket."""

import asyncio
import json
from collections.abc import AsyncGenerator

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.extension_client import ExtensionResponse, FailureCause, RemoteError
from orchestra.pb import apiregistration, core, meta

NAME, ROOT = "v1.shop.example", "/apis/shop.example/v1"
ALL_VERBS = ["delete", "deletecollection", "get", "list", "patch", "watch"]


class Things:
    """`failure` is raised by every call, and with `hangs` none is answered."""

    def __init__(self) -> None:
        self.verbs = ALL_VERBS
        self.failure: RemoteError | None = None
        self.hangs = False
        # The metadata of each object by its name, which is also its uid.
        self.things: dict[str, dict] = {}
        self._events: list[dict] = []
        self._changed = asyncio.Event()

    def put(self, name: str, namespace: str = "default", **more) -> None:
        self.things[name] = {"name": name, "namespace": namespace, "uid": name, **more}
        self._tell("MODIFIED", self.things[name])

    def delete(self, name: str, finalizer: str = "") -> None:
        thing = self.things[name]
        thing["finalizers"] = [*(thing.get("finalizers") or ()), *[finalizer] * bool(finalizer)]
        thing["deletionTimestamp"] = "2030-01-01T00:00:00Z"
        self._settle(thing)

    def _settle(self, thing: dict) -> None:
        if is_gone := "deletionTimestamp" in thing and not thing.get("finalizers"):
            del self.things[thing["name"]]
        self._tell("DELETED" if is_gone else "MODIFIED", thing)

    def _tell(self, type_: str, thing: dict) -> None:
        thing["resourceVersion"] = str(len(self._events) + 1)
        self._events.append({"type": type_, "object": {"metadata": dict(thing)}})
        self._changed.set()

    async def send(self, server, method, target, headers, body, *, seconds, limit) -> ExtensionResponse:
        if self.hangs:
            await asyncio.sleep(seconds)
            raise RemoteError(FailureCause.TIMEOUT, "context deadline exceeded")
        if self.failure is not None:
            raise self.failure
        status, value = self._answer(method, target.partition("?")[0], body)
        return ExtensionResponse(status, json.dumps(value).encode())

    def _answer(self, method: str, path: str, body: bytes) -> tuple[int, object]:
        if path.startswith("/openapi"):
            return 404, {}
        if path.count("/") == 3:
            thing = {"name": "things", "kind": "Thing", "namespaced": True, "verbs": self.verbs}
            return 200, {"resources": [{**thing, "shortNames": ["th"]}, {**thing, "name": "things/status"}]}
        place, _, name = path.removeprefix(ROOT).partition("/things")
        namespace, name = place.rpartition("/")[2], name.lstrip("/")
        found = [each for each in self.things.values() if namespace in ("", each["namespace"])]
        found = [each for each in found if name in ("", each["name"])]
        if name and not found:
            return 404, {"kind": "Status", "details": {"name": name}}
        for thing in found:
            if method == "DELETE":
                self.delete(thing["name"])
            elif method == "PATCH":
                thing |= json.loads(body)["metadata"]
                self._settle(thing)
        items = [{"metadata": each} for each in found]
        return 200, items[0] if name else {
            "metadata": {"resourceVersion": str(len(self._events))},
            "items": items,
        }

    async def lines(self, server, target, headers, *, seconds) -> AsyncGenerator[bytes, None]:
        at = int(target.rpartition("=")[2])
        while self.failure is None:
            self._changed.clear()
            while at < len(self._events):
                yield json.dumps(self._events[at]).encode()
                at += 1
            await self._changed.wait()
        raise self.failure


async def add_service(objects: ObjectStore, namespace: str = "default") -> None:
    spec = core.ServiceSpec(type="ExternalName", externalName="shop.example")
    await objects.create(core.Service(metadata=meta.ObjectMeta(namespace=namespace, name="shop"), spec=spec))


def api_service(
    name: str = NAME, namespace: str = "default", priorities=(100, 100)
) -> apiregistration.APIService:
    version, _, group = name.partition(".")
    spec = apiregistration.APIServiceSpec(
        group=group,
        version=version,
        service={"namespace": namespace, "name": "shop"},
        groupPriorityMinimum=priorities[0],
        versionPriority=priorities[1],
    )
    return apiregistration.APIService(metadata=meta.ObjectMeta(name=name), spec=spec)

"""Reads, deletes and scales the objects of aggregated servers. It knows their metadata and scales only."""

import asyncio
import json
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Any, Final
from urllib.parse import quote, urlencode

from orchestra.base.errors import ApiError, Conflict, Expired, NotFound, PreconditionFailed, Unavailable
from orchestra.base.records import dataclass
from orchestra.objects.aggregation import DiscoveredResource, parse_json_object, parse_resources
from orchestra.objects.codec import to_json
from orchestra.objects.copying import copy_of
from orchestra.pb import apiregistration, autoscaling, meta
from orchestra.store.objects.extension_client import (
    AS_AGGREGATOR,
    DISCOVERY_BYTES_MAX,
    ExtensionClient,
    ExtensionResponse,
    ExtensionServer,
    FailureCause,
    RemoteError,
    aggregated_server,
    failure_message,
    parse_response,
)

_CHECK_SECONDS: Final = 5.0
_CALL_SECONDS: Final = 10.0
# After a time-out, calls to that server fail at once for this long, so that they hold up no controller.
_SPARED_SECONDS: Final = 30.0
# Of one kind. The leader keeps their metadata for the garbage collector.
OBJECTS_MAX: Final = 100_000
_PAGE_OBJECTS: Final = 500
_PAGE_BYTES_MAX: Final = 8 << 20
_WATCH_SECONDS: Final = 300
_JSON: Final = "application/json"
_METADATA: Final = f"{_JSON};as=PartialObjectMetadata%s;g=meta.k8s.io;v=v1,{_JSON}"


@dataclass(frozen=True, slots=True)
class RemoteKind:
    """A kind of an aggregated server whose objects can be listed and deleted."""

    server: ExtensionServer
    group: str
    version: str
    listed: DiscoveredResource

    @property
    def kind(self) -> str:
        return self.listed.kind

    @property
    def plural(self) -> str:
        return self.listed.name

    @property
    def namespaced(self) -> bool:
        return self.listed.namespaced

    def __repr__(self) -> str:
        return f"{self.plural}.{self.group}"

    def path(self, namespace: str, name: str = "") -> str:
        """Returns the path of an object, or of a collection."""
        within = ("namespaces", namespace) if namespace and self.namespaced else ()
        parts = ("apis", self.group, self.version, *within, self.plural, name)
        return "".join(f"/{quote(part, ':')}" for part in parts if part)


@dataclass(frozen=True, slots=True)
class RemoteObject:
    """What the garbage collector needs of an object."""

    kind: RemoteKind
    metadata: meta.ObjectMeta


class Client:
    """Has the verbs of ObjectStore that controllers use. Every method raises ApiError only."""

    def __init__(self, remote: ExtensionClient) -> None:
        self._remote = remote
        self._hanging: set[ExtensionServer] = set()

    async def kinds(self, api: apiregistration.APIService) -> tuple[RemoteKind, ...]:
        """Asks the server of an APIService for its kinds."""
        server = aggregated_server(api)
        group = api.spec.group
        version = api.spec.version
        path = f"/apis/{group}/{version}"
        headers = (*AS_AGGREGATOR, ("accept", _JSON))
        try:
            answer = await self._remote.send(
                server, "GET", path, headers, seconds=_CHECK_SECONDS, limit=DISCOVERY_BYTES_MAX
            )
        except RemoteError as error:
            raise Unavailable(str(error)) from None
        url = f"https://{server.address}{path}"
        if not 200 <= answer.status < 300:
            raise Unavailable(f"bad status from {url}: {answer.status}")
        try:
            listed = await parse_response(answer, parse_resources)
        except ValueError as error:
            raise Unavailable(f"{url} is no APIResourceList: {error}") from None
        return tuple(
            RemoteKind(server, group, version, each) for each in listed if each.supports("list", "delete")
        )

    async def get(self, kind: RemoteKind, namespace: str, name: str) -> RemoteObject:
        """Reads one object."""
        answer = await self._send(kind.server, "GET", kind.path(namespace, name), accept=_METADATA % "")
        return _object(kind, _json_of(kind, answer, name))

    async def list(self, kind: RemoteKind, namespace: str = "") -> tuple[list[RemoteObject], str]:
        """Returns the objects of a namespace or of all, and the version from which to watch them."""
        found = list[RemoteObject]()
        more = ""
        for _ in range(2 * OBJECTS_MAX // _PAGE_OBJECTS):
            target = f"{kind.path(namespace)}?{urlencode({'limit': _PAGE_OBJECTS, 'continue': more})}"
            page = _json_of(kind, await self._send(kind.server, "GET", target, accept=_METADATA % "List"))
            items = page.get("items") or []
            its = page.get("metadata") or {}
            if not isinstance(items, list) or not isinstance(its, dict):
                raise Unavailable(f"the server of {kind} has sent no list")
            if len(found) + len(items) > OBJECTS_MAX:
                break
            for at in range(0, len(items), _PAGE_OBJECTS):
                found += (_object(kind, each) for each in items[at : at + _PAGE_OBJECTS])
                await asyncio.sleep(0)
            if not (more := _text(its.get("continue"))):
                return found, _text(its.get("resourceVersion"))
        raise Unavailable(f"the server of {kind} has more than {OBJECTS_MAX} objects")

    async def watch(self, kind: RemoteKind, version: str) -> AsyncGenerator[tuple[str, RemoteObject], None]:
        """Yields the type and the object of each event after a version, for some minutes."""
        query = {"watch": 1, "allowWatchBookmarks": 1, "timeoutSeconds": _WATCH_SECONDS}
        target = f"{kind.path('')}?{urlencode(query | {'resourceVersion': version})}"
        headers = (*AS_AGGREGATOR, ("accept", _METADATA % ""))
        seconds = _WATCH_SECONDS + _CALL_SECONDS
        try:
            async with aclosing(self._remote.lines(kind.server, target, headers, seconds=seconds)) as lines:
                async for line in lines:
                    event = _json_of(kind, ExtensionResponse(200, line))
                    if event.get("type") == "ERROR":
                        raise Expired(f"the watch of {kind} has failed: {str(event.get('object'))[:200]}")
                    yield _text(event.get("type")), _object(kind, event.get("object"))
        except RemoteError as error:
            raise Unavailable(str(error)) from None

    async def delete(self, kind: RemoteKind, namespace: str, name: str, options: meta.DeleteOptions) -> None:
        """Deletes an object, or without a name all those of a namespace."""
        body = {"kind": "DeleteOptions", "apiVersion": "v1", **to_json(options)}
        _check(kind, await self._send(kind.server, "DELETE", kind.path(namespace, name), body), name)

    async def mutate(
        self, kind: RemoteKind, namespace: str, name: str, change: Callable[[Any], object], *, uid: str
    ) -> None:
        """Lets `change` alter the owners and the finalizers of an object, and writes them if it has."""
        live = await self.get(kind, namespace, name)
        if live.metadata.uid != uid:
            raise PreconditionFailed(f'{kind} "{name}" has been replaced')
        change(changed := RemoteObject(kind, copy_of(live.metadata)))
        if changed != live:
            wanted = to_json(changed.metadata)
            fields = ("uid", "resourceVersion", "ownerReferences", "finalizers")
            patch = {"metadata": {field: wanted.get(field) for field in fields}}
            _check(kind, await self._send(kind.server, "PATCH", kind.path(namespace, name), patch), name)

    async def scale(self, kind: RemoteKind, namespace: str, name: str) -> autoscaling.Scale:
        """Reads the subresource scale of an object."""
        found = _json_of(
            kind, await self._send(kind.server, "GET", f"{kind.path(namespace, name)}/scale"), name
        )
        try:
            spec, status = found.get("spec") or {}, found.get("status") or {}
            version = found["metadata"].get("resourceVersion")
            return autoscaling.Scale(
                metadata=meta.ObjectMeta(namespace=namespace, name=name, resourceVersion=version),
                spec=autoscaling.ScaleSpec(replicas=spec.get("replicas")),
                status=autoscaling.ScaleStatus(
                    replicas=status.get("replicas"), selector=status.get("selector")
                ),
            )
        except (TypeError, ValueError, KeyError, AttributeError):
            raise Unavailable(f"the server of {kind} has sent no valid Scale") from None

    async def update_scale(self, kind: RemoteKind, scale: autoscaling.Scale) -> None:
        """Writes the subresource scale of an object, unless that has changed since it was read."""
        namespace = scale.metadata.namespace
        name = scale.metadata.name
        body = {"kind": "Scale", "apiVersion": "autoscaling/v1", **to_json(scale)}
        _check(kind, await self._send(kind.server, "PUT", f"{kind.path(namespace, name)}/scale", body), name)

    async def _send(
        self, server: ExtensionServer, method: str, target: str, body: object = None, *, accept: str = _JSON
    ) -> ExtensionResponse:
        if server in self._hanging:
            raise Unavailable(f"{server.host} does not answer in time")
        headers = [*AS_AGGREGATOR, ("accept", accept)]
        sent = b""
        if body is not None:
            headers.append(("content-type", "application/merge-patch+json" if method == "PATCH" else _JSON))
            sent = json.dumps(body).encode()
        try:
            return await self._remote.send(
                server, method, target, headers, sent, seconds=_CALL_SECONDS, limit=_PAGE_BYTES_MAX
            )
        except RemoteError as error:
            if error.why is FailureCause.TIMEOUT:
                self._hanging.add(server)
                asyncio.get_running_loop().call_later(_SPARED_SECONDS, self._hanging.discard, server)
            raise Unavailable(str(error)) from None


def _check(kind: RemoteKind, answer: ExtensionResponse, name: str) -> None:
    if 200 <= answer.status < 300:
        return
    failure: type[ApiError] = {409: Conflict, 410: Expired}.get(answer.status, Unavailable)
    if answer.status == 404 and name and _names(answer.body) == name:
        # Any other 404 may mean that the server lacks the path, and would have dependents deleted wrongly.
        failure = NotFound
    raise failure(f"{kind}: {_text(failure_message(answer))}")


def _names(status: bytes) -> object:
    try:
        return parse_json_object(status)["details"]["name"]
    except (ValueError, KeyError, TypeError):
        return None


def _json_of(kind: RemoteKind, answer: ExtensionResponse, name: str = "") -> dict[str, Any]:
    _check(kind, answer, name)
    try:
        return parse_json_object(answer.body)
    except ValueError as error:
        raise Unavailable(f"the response about {kind} cannot be read: {error}") from None


def _text(value: object) -> str:
    return value.encode(errors="replace").decode() if isinstance(value, str) else ""


def _object(kind: RemoteKind, value: Any) -> RemoteObject:
    try:
        its = value["metadata"]
        names = {key: its.get(key) for key in ("name", "uid", "resourceVersion", "finalizers")}
        metadata = meta.ObjectMeta(**names, namespace=its.get("namespace") if kind.namespaced else None)
        for owner in its.get("ownerReferences") or ():
            fields = ("apiVersion", "kind", "name", "uid", "controller", "blockOwnerDeletion")
            metadata.ownerReferences.add(**{key: owner.get(key) for key in fields})
        if its.get("deletionTimestamp"):
            metadata.deletionTimestamp.SetInParent()
    except (TypeError, ValueError, KeyError, AttributeError):
        raise Unavailable(f"the server of {kind} has sent an object without valid metadata") from None
    return RemoteObject(kind, metadata)

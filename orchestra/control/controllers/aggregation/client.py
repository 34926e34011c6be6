"""The controllers' REST client for the objects of aggregated API servers, which APIServices register.

The objects' schemas are unknown here, so only their metadata and their scale subresource are parsed. Requests
identify the caller as system:kube-aggregator.
"""

import asyncio
import json
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import quote, urlencode

from orchestra.apiserver.extension_client import (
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
from orchestra.base.errors import ApiError, Conflict, Expired, NotFound, PreconditionFailed, Unavailable
from orchestra.objects.aggregation import DiscoveredResource, parse_json_object, parse_resources
from orchestra.objects.codec import to_json
from orchestra.objects.copying import copy_of
from orchestra.pb import apiregistration, autoscaling, meta

# The timeouts of a discovery request, and of any other request except a watch.
_DISCOVERY_TIMEOUT_SECONDS: Final = 5.0
_CALL_TIMEOUT_SECONDS: Final = 10.0
# After a request has timed out, further requests to that server fail at once for this long, so that they
# delay no controller. This does not apply to discovery requests and watches.
_FAIL_FAST_SECONDS: Final = 30.0
# The limit on the number of objects of one kind, since the garbage collector keeps their metadata in memory.
OBJECTS_MAX: Final = 100_000
_PAGE_OBJECTS: Final = 500
_RESPONSE_BYTES_MAX: Final = 8 << 20
_WATCH_SECONDS: Final = 300
_JSON: Final = "application/json"
# An Accept header that asks for metadata only. `%s` becomes "List" for a list, and "" otherwise.
_ACCEPT_METADATA: Final = f"{_JSON};as=PartialObjectMetadata%s;g=meta.k8s.io;v=v1,{_JSON}"


@dataclass(frozen=True, slots=True)
class RemoteKind:
    """A kind of an aggregated server whose objects can be listed and deleted."""

    server: ExtensionServer
    group: str
    version: str
    # The kind's entry in the server's discovery document.
    discovery_entry: DiscoveredResource

    @property
    def kind(self) -> str:
        return self.discovery_entry.kind

    @property
    def plural(self) -> str:
        return self.discovery_entry.name

    @property
    def namespaced(self) -> bool:
        return self.discovery_entry.namespaced

    def __repr__(self) -> str:
        return f"{self.plural}.{self.group}"

    def path(self, namespace: str, name: str = "") -> str:
        """Returns the URL path of an object, or of its collection if `name` is empty."""
        scope = ("namespaces", namespace) if namespace and self.namespaced else ()
        parts = ("apis", self.group, self.version, *scope, self.plural, name)
        return "".join(f"/{quote(part, ':')}" for part in parts if part)


@dataclass(frozen=True, slots=True)
class RemoteObject:
    """An object of an aggregated server, reduced to the metadata that the garbage collector needs."""

    kind: RemoteKind
    metadata: meta.ObjectMeta


class AggregatedApiClient:
    """Reads and writes the objects of aggregated API servers.

    Every method raises only ApiError.
    """

    def __init__(self, remote: ExtensionClient) -> None:
        self._remote = remote
        # Each server stays in this set for _FAIL_FAST_SECONDS.
        self._timed_out_servers: set[ExtensionServer] = set()

    async def kinds(self, api: apiregistration.APIService) -> tuple[RemoteKind, ...]:
        """Returns the kinds that the server of an APIService can list and delete, by a discovery request."""
        server = aggregated_server(api)
        group = api.spec.group
        version = api.spec.version
        path = f"/apis/{group}/{version}"
        headers = (*AS_AGGREGATOR, ("accept", _JSON))
        try:
            response = await self._remote.send(
                server, "GET", path, headers, seconds=_DISCOVERY_TIMEOUT_SECONDS, limit=DISCOVERY_BYTES_MAX
            )
        except RemoteError as error:
            raise Unavailable(str(error)) from None
        url = f"https://{server.address}{path}"
        if not 200 <= response.status < 300:
            raise Unavailable(f"bad status from {url}: {response.status}")
        try:
            listed = await parse_response(response, parse_resources)
        except ValueError as error:
            raise Unavailable(f"{url} is no APIResourceList: {error}") from None
        return tuple(
            RemoteKind(server, group, version, each) for each in listed if each.supports("list", "delete")
        )

    async def get(self, kind: RemoteKind, namespace: str, name: str) -> RemoteObject:
        """Reads one object."""
        response = await self._send(
            kind.server, "GET", kind.path(namespace, name), accept=_ACCEPT_METADATA % ""
        )
        return _parse_object(kind, _parse_body(kind, response, name))

    async def list(self, kind: RemoteKind, namespace: str = "") -> tuple[list[RemoteObject], str]:
        """Returns the objects of one namespace or of all, and the resourceVersion to watch them from."""
        found = list[RemoteObject]()
        continue_token = ""
        # The number of pages is bounded, in case a server never stops. The factor 2 allows for short pages.
        for _ in range(2 * OBJECTS_MAX // _PAGE_OBJECTS):
            query = urlencode({"limit": _PAGE_OBJECTS, "continue": continue_token})
            target = f"{kind.path(namespace)}?{query}"
            page = _parse_body(
                kind, await self._send(kind.server, "GET", target, accept=_ACCEPT_METADATA % "List")
            )
            items = page.get("items") or []
            list_metadata = page.get("metadata") or {}
            if not isinstance(items, list) or not isinstance(list_metadata, dict):
                raise Unavailable(f"the server of {kind} has sent no list")
            if len(found) + len(items) > OBJECTS_MAX:
                break
            # A server that ignores `limit` can send a huge page. Parse it in slices, and let other tasks run.
            for start in range(0, len(items), _PAGE_OBJECTS):
                found += (_parse_object(kind, each) for each in items[start : start + _PAGE_OBJECTS])
                await asyncio.sleep(0)
            continue_token = _safe_string(list_metadata.get("continue"))
            if not continue_token:
                return found, _safe_string(list_metadata.get("resourceVersion"))
        raise Unavailable(f"the server of {kind} has more than {OBJECTS_MAX} objects")

    async def watch(
        self, kind: RemoteKind, resource_version: str
    ) -> AsyncGenerator[tuple[str, RemoteObject], None]:
        """Yields the type and the object of each event after a resourceVersion, until the watch times out."""
        query = {"watch": 1, "allowWatchBookmarks": 1, "timeoutSeconds": _WATCH_SECONDS}
        target = f"{kind.path('')}?{urlencode(query | {'resourceVersion': resource_version})}"
        headers = (*AS_AGGREGATOR, ("accept", _ACCEPT_METADATA % ""))
        seconds = _WATCH_SECONDS + _CALL_TIMEOUT_SECONDS
        try:
            async with aclosing(self._remote.lines(kind.server, target, headers, seconds=seconds)) as lines:
                async for line in lines:
                    event = _parse_body(kind, ExtensionResponse(status=200, body=line))
                    if event.get("type") == "ERROR":
                        raise Expired(f"the watch of {kind} has failed: {str(event.get('object'))[:200]}")
                    yield _safe_string(event.get("type")), _parse_object(kind, event.get("object"))
        except RemoteError as error:
            raise Unavailable(str(error)) from None

    async def delete(self, kind: RemoteKind, namespace: str, name: str, options: meta.DeleteOptions) -> None:
        """Deletes an object. If `name` is empty, deletes all objects of the kind in the namespace."""
        body = {"kind": "DeleteOptions", "apiVersion": "v1", **to_json(options)}
        _raise_for_status(
            kind, await self._send(kind.server, "DELETE", kind.path(namespace, name), body), name
        )

    async def mutate(
        self, kind: RemoteKind, namespace: str, name: str, change: Callable[[Any], object], *, uid: str
    ) -> None:
        """Reads an object, applies `change`, and patches its ownerReferences and finalizers if needed.

        `change` modifies a RemoteObject in place. Raises: PreconditionFailed if the uid is not `uid`.
        """
        live = await self.get(kind, namespace, name)
        if live.metadata.uid != uid:
            raise PreconditionFailed(f'{kind} "{name}" has been replaced')
        changed = RemoteObject(kind, copy_of(live.metadata))
        change(changed)
        if changed != live:
            wanted = to_json(changed.metadata)
            fields = ("uid", "resourceVersion", "ownerReferences", "finalizers")
            patch = {"metadata": {field: wanted.get(field) for field in fields}}
            _raise_for_status(
                kind, await self._send(kind.server, "PATCH", kind.path(namespace, name), patch), name
            )

    async def scale(self, kind: RemoteKind, namespace: str, name: str) -> autoscaling.Scale:
        """Reads the scale subresource of an object."""
        found = _parse_body(
            kind, await self._send(kind.server, "GET", f"{kind.path(namespace, name)}/scale"), name
        )
        try:
            spec = found.get("spec") or {}
            status = found.get("status") or {}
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
        """Writes the scale subresource of an object. Raises: Conflict if it has changed since it was read."""
        namespace = scale.metadata.namespace
        name = scale.metadata.name
        body = {"kind": "Scale", "apiVersion": "autoscaling/v1", **to_json(scale)}
        _raise_for_status(
            kind, await self._send(kind.server, "PUT", f"{kind.path(namespace, name)}/scale", body), name
        )

    async def _send(
        self, server: ExtensionServer, method: str, target: str, body: object = None, *, accept: str = _JSON
    ) -> ExtensionResponse:
        if server in self._timed_out_servers:
            raise Unavailable(f"{server.host} does not answer in time")
        headers = [*AS_AGGREGATOR, ("accept", accept)]
        payload = b""
        if body is not None:
            headers.append(("content-type", "application/merge-patch+json" if method == "PATCH" else _JSON))
            payload = json.dumps(body).encode()
        try:
            return await self._remote.send(
                server,
                method,
                target,
                headers,
                payload,
                seconds=_CALL_TIMEOUT_SECONDS,
                limit=_RESPONSE_BYTES_MAX,
            )
        except RemoteError as error:
            if error.why is FailureCause.TIMEOUT:
                self._timed_out_servers.add(server)
                asyncio.get_running_loop().call_later(
                    _FAIL_FAST_SECONDS, self._timed_out_servers.discard, server
                )
            raise Unavailable(str(error)) from None


def _raise_for_status(kind: RemoteKind, response: ExtensionResponse, name: str) -> None:
    """Raises the ApiError that corresponds to a failed response. `name` is the requested object's, or ""."""
    if 200 <= response.status < 300:
        return
    failure: type[ApiError] = {409: Conflict, 410: Expired}.get(response.status, Unavailable)
    if response.status == 404 and name and _name_in_status(response.body) == name:
        # Only a 404 that names the object proves that it is gone. Any other 404 may mean that the server
        # lacks the path, and NotFound would then make the garbage collector delete the dependents of a live
        # owner.
        failure = NotFound
    raise failure(f"{kind}: {_safe_string(failure_message(response))}")


def _name_in_status(status: bytes) -> object:
    """Returns `details.name` of a serialized Status, or None if it has none."""
    try:
        return parse_json_object(status)["details"]["name"]
    except (ValueError, KeyError, TypeError):
        return None


def _parse_body(kind: RemoteKind, response: ExtensionResponse, name: str = "") -> dict[str, Any]:
    _raise_for_status(kind, response, name)
    try:
        return parse_json_object(response.body)
    except ValueError as error:
        raise Unavailable(f"the response about {kind} cannot be read: {error}") from None


def _safe_string(value: object) -> str:
    """Returns a JSON string with its lone surrogates replaced, or "" for any other JSON value."""
    return value.encode(errors="replace").decode() if isinstance(value, str) else ""


def _parse_object(kind: RemoteKind, value: Any) -> RemoteObject:
    """Extracts the needed metadata from an object's parsed JSON. Raises: Unavailable if it is malformed."""
    try:
        raw = value["metadata"]
        copied = {key: raw.get(key) for key in ("name", "uid", "resourceVersion", "finalizers")}
        metadata = meta.ObjectMeta(**copied, namespace=raw.get("namespace") if kind.namespaced else None)
        for owner in raw.get("ownerReferences") or ():
            fields = ("apiVersion", "kind", "name", "uid", "controller", "blockOwnerDeletion")
            metadata.ownerReferences.add(**{key: owner.get(key) for key in fields})
        if raw.get("deletionTimestamp"):
            # Only the presence of the timestamp matters.
            metadata.deletionTimestamp.SetInParent()
    except (TypeError, ValueError, KeyError, AttributeError):
        raise Unavailable(f"the server of {kind} has sent an object without valid metadata") from None
    return RemoteObject(kind, metadata)

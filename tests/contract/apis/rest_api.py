"""The REST API, in JSON and in protobuf. Its adapter does what kubectl and client-go do on their side."""

import json
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from urllib.parse import quote, urlencode

from orchestra.api.rest.formats import JSON, PROTOBUF, PROTOBUF_MAGIC
from orchestra.api.rest.writing import PATCH_TYPES
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import API_ERRORS, ApiError, PreconditionFailed, Violation
from orchestra.base.varint import read_varint
from orchestra.client.types import ObjectList, WatchEvent
from orchestra.objects.codec import from_json, to_json
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import Kind, kind_of
from orchestra.pb import autoscaling, meta
from orchestra.pb.rest_v1_pb2 import Status, Unknown
from tests.contract.apis.object_api import ObjectApi
from tests.unit.api.rest.asking import Rest


@asynccontextmanager
async def json_api(objects: ObjectStore) -> AsyncIterator[ObjectApi]:
    yield _RestApi(Rest(objects), JSON)


@asynccontextmanager
async def protobuf_api(objects: ObjectStore) -> AsyncIterator[ObjectApi]:
    yield _RestApi(Rest(objects), PROTOBUF)


def path_of(kind: Kind, namespace: str = "", *names: str, **query: object) -> str:
    """Returns the path of a collection, an object or a subresource, with the parameters that are set."""
    start = f"/apis/{kind.api_version}" if kind.group else "/api/v1"
    place = f"/namespaces/{namespace}" if namespace and kind.namespaced else ""
    rest = "".join(f"/{quote(name)}" for name in names if name)
    return f"{start}{place}/{kind.plural}{rest}?{urlencode({key: value for key, value in query.items() if value})}"


def fields_of(encoded: bytes) -> list[tuple[int, bytes]]:
    """Splits a message whose fields are all strings or messages."""
    found, at = [], 0
    while at < len(encoded):
        size, start = read_varint(encoded, at + 1)
        found.append((encoded[at] >> 3, encoded[start : start + size]))
        at = start + size
    return found


def _error(status: Status) -> ApiError:
    made = next(each for each in API_ERRORS if each.reason == status.reason)
    details = status.details
    violations = [Violation(each.field, each.message, each.reason) for each in details.causes]
    return made(status.message, kind=details.kind, name=details.name, violations=violations)


class _RestApi:
    is_rest = True

    def __init__(self, rest: Rest, media: str) -> None:
        self._rest, self._media = rest, media

    def _opened(self, body: bytes) -> tuple[str, object]:
        """Returns the kind that a body names, and the rest of it."""
        if self._media == JSON:
            value = json.loads(body)
            del value["apiVersion"]
            return value.pop("kind"), value
        assert body.startswith(PROTOBUF_MAGIC)
        envelope = Unknown.FromString(body[4:])
        return envelope.typeMeta.kind, envelope.raw

    def _decoded(self, message, value):
        if self._media == PROTOBUF:
            return message.FromString(value)
        decoded, violations = from_json(message, value)
        assert not violations
        return decoded

    async def _ask(self, method: str, path: str, body=b"", media: str = "") -> tuple[str, object]:
        if not isinstance(body, bytes):
            is_json = self._media == JSON
            raw = Unknown(raw=body.SerializeToString()).SerializeToString()
            body = (
                json.dumps(to_json(body, fill_required=False)).encode() if is_json else PROTOBUF_MAGIC + raw
            )
        answer = await self._rest.ask(
            method, path, body, accept=self._media, content_type=media or self._media
        )
        assert answer.response_header("content-type") == self._media
        kind, value = self._opened(answer.body)
        if answer.status >= 400:
            status = self._decoded(Status, value)
            assert status.code == answer.status
            raise _error(status)
        return kind, value

    async def _object(self, message, *request):
        kind, value = await self._ask(*request)
        assert kind == message.DESCRIPTOR.name
        return self._decoded(message, value)

    async def _list(self, kind: Kind, *request) -> ObjectList:
        name, value = await self._ask(*request)
        assert name == f"{kind.kind}List"
        if self._media == JSON:
            metadata, items = value["metadata"], value["items"]
        else:
            metadata, *items = (part for _, part in fields_of(value))
        metadata = self._decoded(meta.ListMeta, metadata)
        remaining = metadata.remainingItemCount if metadata.HasField("remainingItemCount") else None
        objects = [self._decoded(kind.message, item) for item in items]
        return ObjectList(objects, int(metadata.resourceVersion), getattr(metadata, "continue"), remaining)

    async def get(self, kind, namespace, name):
        return await self._object(kind.message, "GET", path_of(kind, namespace, name))

    async def list(self, kind, namespace="", *, labels="", fields="", limit=0, continue_=""):
        query = {"labelSelector": labels, "fieldSelector": fields, "limit": limit, "continue": continue_}
        return await self._list(kind, "GET", path_of(kind, namespace, **query))

    @asynccontextmanager
    async def watch(self, kind, namespace="", *, labels="", fields="", revision=None, bookmarks=False):
        query = {"labelSelector": labels, "fieldSelector": fields, "resourceVersion": revision, "watch": 1}
        if bookmarks:
            query["allowWatchBookmarks"] = "true"
            query |= {} if revision else {"sendInitialEvents": "true", "resourceVersionMatch": "NotOlderThan"}
        async with (
            self._rest.watching(path_of(kind, namespace, **query), accept=self._media) as response,
            aclosing(self._events(kind, response.pieces)) as events,
        ):
            yield events

    async def _events(self, kind, pieces):
        while (piece := await pieces.get()) is not None:
            for change, body in self._split(piece):
                _, value = self._opened(body)
                if change == "ERROR":
                    raise _error(self._decoded(Status, value))
                obj = self._decoded(kind.message, value)
                yield WatchEvent(
                    change, None if change == "BOOKMARK" else obj, int(obj.metadata.resourceVersion)
                )

    def _split(self, piece: bytes):
        if self._media == JSON:
            yield from (
                (each["type"], json.dumps(each["object"])) for each in map(json.loads, piece.splitlines())
            )
            return
        while piece:
            end = 4 + int.from_bytes(piece[:4], "big")
            (_, change), (_, extension) = fields_of(piece[4:end])
            yield change.decode(), fields_of(extension)[0][1]
            piece = piece[end:]

    async def create(self, obj, *, dry_run=False):
        path = path_of(kind_of(obj), obj.metadata.namespace or "default", dryRun="All" * dry_run)
        return await self._object(type(obj), "POST", path, obj)

    async def update(self, obj, *, subresource="", dry_run=False):
        named = obj.metadata.namespace or "default", obj.metadata.name, subresource
        return await self._object(
            type(obj), "PUT", path_of(kind_of(obj), *named, dryRun="All" * dry_run), obj
        )

    async def patch(self, kind, namespace, name, patch, type, *, dry_run=False):
        media = next(media for media, short in PATCH_TYPES.items() if short == type)
        path = path_of(kind, namespace, name, dryRun="All" * dry_run, fieldValidation="Strict")
        return await self._object(kind.message, "PATCH", path, patch, media)

    async def delete(self, kind, namespace, name, *, propagation="Background", uid=None, dry_run=False):
        options = meta.DeleteOptions(propagationPolicy=propagation, dryRun=["All"] * dry_run)
        if uid is not None:
            options.preconditions.uid = uid
        # Many kinds answer with a Status, so a client that wants the last state has to read it before.
        before = await self.get(kind, namespace, name)
        answered, value = await self._ask("DELETE", path_of(kind, namespace, name), options)
        if answered == "Status":
            assert self._decoded(Status, value).details.uid == before.metadata.uid
            before.metadata.resourceVersion = str(self._rest.objects.store.revision)
            return before, True
        left = await self.list(kind, namespace, fields=f"metadata.name={name}")
        return self._decoded(kind.message, value), not left.items

    async def delete_collection(self, kind, namespace="", *, labels=""):
        if kind.plural != "namespaces":
            return len(
                await self._list(
                    kind,
                    "DELETE",
                    path_of(kind, namespace, labelSelector=labels, propagationPolicy="Background"),
                )
            )
        # Kubernetes deletes namespaces only one by one.
        return len(
            [await self.delete(kind, "", each.metadata.name) for each in await self.list(kind, labels=labels)]
        )

    async def get_scale(self, kind, namespace, name):
        return await self._object(autoscaling.Scale, "GET", path_of(kind, namespace, name, "scale"))

    async def update_scale(self, kind, scale, *, current_replicas=None, dry_run=False):
        named = scale.metadata.namespace or "default", scale.metadata.name
        if current_replicas is not None:
            now, scale = await self.get_scale(kind, *named), copy_of(scale)
            if now.spec.replicas != current_replicas:
                raise PreconditionFailed(
                    f"expected replicas to be {current_replicas}, was {now.spec.replicas}"
                )
            scale.metadata.resourceVersion = now.metadata.resourceVersion
        path = path_of(kind, *named, "scale", dryRun="All" * dry_run)
        return await self._object(autoscaling.Scale, "PUT", path, scale)

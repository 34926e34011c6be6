"""Sends the cost fuzzer's objects to a master in each form that its APIs take, and reads them back."""

import asyncio
import json
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from functools import cached_property
from typing import Any, Final, NamedTuple

import yaml

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.services import stub
from orchestra.api.rest import formats
from orchestra.base.addresses import CLUSTER_TLS_NAME
from orchestra.objects import kinds
from orchestra.objects.codec import from_manifest, to_manifest
from orchestra.objects.envelopes import envelope
from orchestra.pb import api_v1_pb2 as api
from scripts.cost_fuzzer.items import Json
from scripts.cost_fuzzer.masters import REQUEST_SECONDS, Masters

_PATCHES: Final = {
    "merge": "application/merge-patch+json",
    "strategic": "application/strategic-merge-patch+json",
    "json-patch": "application/json-patch+json",
}
# These change an object that exists.
PATCH_FORMS: Final = (*_PATCHES, "grpc-merge")
FORMS: Final = ("json", "yaml", "protobuf", "apply", "grpc", "grpc-apply", "grpc-server-apply", *PATCH_FORMS)
# Kubernetes has no protobuf form and no strategic patch for custom objects.
CUSTOM_FORMS: Final = ("json", "yaml", "apply", "merge", "json-patch", "grpc", "grpc-apply", "grpc-merge")
_TABLE: Final = "application/json;as=Table;v=v1;g=meta.k8s.io"
_CLUSTER_SCOPED: Final = ("GatewayClass",)


class Answer(NamedTuple):
    """The status of a response, as an HTTP code or the name of gRPC's, and the start of an error's text."""

    status: str
    text: str = ""

    @property
    def is_success(self) -> bool:
        """Whether the request was carried out."""
        return self.status in ("200", "201", "202", "OK")


class Sent:
    """An object to send, given as a manifest or as a message. Each form is made when it is first needed."""

    def __init__(self, source: Json | Any) -> None:
        self._source = source
        if isinstance(source, dict):
            self.api_version = source["apiVersion"]
            kind = source["kind"]
            self.name = source["metadata"]["name"]
            self.kind = kinds.kind_for(self.api_version, kind)
        else:
            self.kind = kinds.kind_of(source)
            self.api_version = self.kind.api_version
            kind = self.kind.kind
            self.name = source.metadata.name
        self._kind_name = kind
        self.plural = self.kind.plural if self.kind else kind.lower() + ("es" if kind.endswith("ss") else "s")
        is_namespaced = self.kind.namespaced if self.kind else kind not in _CLUSTER_SCOPED
        root = "/apis" if "/" in self.api_version else "/api"
        scope = "/namespaces/default" if is_namespaced else ""
        self.collection = f"{root}/{self.api_version}{scope}/{self.plural}"
        self.path = f"{self.collection}/{self.name}"

    @cached_property
    def manifest(self) -> Json:
        """The object as Kubernetes' JSON."""
        return self._source if isinstance(self._source, dict) else to_manifest(self._source)

    @cached_property
    def message(self) -> Any:
        """The message of a built-in object."""
        return from_manifest(self._source)[0] if isinstance(self._source, dict) else self._source

    def for_grpc(self) -> api.Object:
        """The object as the service Objects takes it."""
        if self.kind is not None:
            return api.Object.FromString(envelope(self.kind, self.message.SerializeToString()))
        custom = api.CustomObject(api_version=self.api_version, kind=self._kind_name)
        custom.metadata.name = self.name
        custom.metadata.namespace = "default"
        custom.json = compact({"spec": self.manifest["spec"]}).decode()
        return api.Object(custom=custom)


def compact(value: object) -> bytes:
    """Encodes JSON without spaces."""
    return json.dumps(value, separators=(",", ":")).encode()


class Sender:
    """The fuzzer's user at one master."""

    def __init__(self, masters: Masters, name: str) -> None:
        self.masters = masters
        self.name = name
        self._address = masters.cluster.servers[name]
        self.channel = open_channel(self._address, tls=masters.user.tls(self._address))
        self.objects = stub(self.channel, api.DESCRIPTOR.services_by_name["Objects"], masters.user.metadata)

    def _options(self, headers: Mapping[str, str]) -> dict[str, Any]:
        token = {"Authorization": f"Bearer {self.masters.user.token}"}
        return {"headers": {**token, **headers}, "server_hostname": CLUSTER_TLS_NAME}

    async def rest(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        media: str = formats.JSON,
        accept: str = "*/*",
    ) -> Answer:
        """Sends a request to the REST API."""
        options = self._options({"Content-Type": media, "Accept": accept})
        url = f"https://{self._address}{path}"
        async with self.masters.http.request(method, url, data=body, **options) as response:
            text = await response.read()
        return Answer(str(response.status), "" if response.ok else text[:400].decode(errors="replace"))

    async def grpc(self, method: str, request: object) -> Answer:
        """Calls a method of the service Objects."""
        try:
            await getattr(self.objects, method)(request, timeout=REQUEST_SECONDS)
        except CallError as error:
            return Answer(error.code.name, error.details[:400])
        return Answer("OK")

    async def write(self, sent: Sent, form: str, *, dry_run: bool = False, subresource: str = "") -> Answer:
        """Writes an object in one of FORMS."""
        if form.startswith("grpc"):
            return await self._write_by_grpc(sent, form, dry_run, subresource)
        query = "?fieldManager=fuzzer" + ("&dryRun=All" if dry_run else "")
        if form == "protobuf":
            assert sent.kind is not None
            type_ = formats.BodyType(sent.api_version, sent.kind.kind, sent.kind.message)
            body = formats.encode_object(
                formats.ResponseFormat(formats.PROTOBUF), type_, sent.message.SerializeToString()
            )
            return await self.rest("POST", sent.collection + query, body, formats.PROTOBUF)
        if form == "yaml":
            body = yaml.dump(sent.manifest, Dumper=yaml.CSafeDumper).encode()
            return await self.rest("POST", sent.collection + query, body, formats.YAML)
        if form == "json":
            return await self.rest("POST", sent.collection + query, compact(sent.manifest))
        body = compact(_operations(sent.manifest) if form == "json-patch" else sent.manifest)
        media = _PATCHES.get(form, "application/apply-patch+yaml")
        path = f"{sent.path}/{subresource}" if subresource else sent.path
        return await self.rest("PATCH", path + query, body, media)

    async def _write_by_grpc(self, sent: Sent, form: str, dry_run: bool, subresource: str) -> Answer:
        if form == "grpc":
            return await self.grpc("Create", api.CreateRequest(object=sent.for_grpc(), dry_run=dry_run))
        if form == "grpc-apply":
            return await self.grpc("Apply", api.ApplyRequest(object=sent.for_grpc(), dry_run=dry_run))
        request = api.PatchRequest(
            resource=sent.kind.resource
            if sent.kind
            else f"{sent.plural}.{sent.api_version.partition('/')[0]}",
            namespace="default",
            name=sent.name,
            type=api.PatchRequest.MERGE if form == "grpc-merge" else api.PatchRequest.APPLY,
            patch=compact(sent.manifest),
            subresource=subresource,
            dry_run=dry_run,
            field_manager="fuzzer",
        )
        return await self.grpc("Patch", request)

    async def use(self, sent: Sent) -> None:
        """Reads a stored object in several forms, and changes a label of it."""
        await self.rest("GET", sent.path)
        await self.rest("GET", f"{sent.collection}?labelSelector=!absent")
        await self.rest("GET", sent.collection, accept=_TABLE)
        await self.rest("PATCH", sent.path, b'{"metadata":{"labels":{"used":""}}}', _PATCHES["merge"])
        if sent.kind is kinds.CUSTOM_RESOURCE_DEFINITION:
            await self.rest("GET", f"/openapi/v3/apis/{sent.name.partition('.')[2]}/v1")

    async def remove(self, sent: Sent) -> None:
        """Deletes an object, if it exists, whatever finalizers the fuzzer has given it."""
        answer = await self.rest("DELETE", f"{sent.path}?gracePeriodSeconds=0", accept=_TABLE)
        if answer.is_success and sent.kind is not kinds.CUSTOM_RESOURCE_DEFINITION:
            await self.rest("PATCH", sent.path, b'{"metadata":{"finalizers":null}}', _PATCHES["merge"])

    @asynccontextmanager
    async def watching(self, sent: Sent) -> AsyncIterator[None]:
        """Keeps a watch of the object's collection open."""

        async def read() -> None:
            url = f"https://{self._address}{sent.collection}?watch=1&fieldSelector=metadata.name={sent.name}"
            async with self.masters.http.get(url, timeout=None, **self._options({})) as response:
                while await response.content.readany():
                    continue

        reading = asyncio.create_task(read())
        try:
            yield
        finally:
            reading.cancel()
            with suppress(asyncio.CancelledError, TimeoutError):
                await reading


def _operations(manifest: Json) -> list[Json]:
    """A JSON patch that sets all fields of a manifest. It leaves the server's part of the metadata alone."""
    fields = {f"/{key}": value for key, value in manifest.items()}
    metadata = fields.pop("/metadata")
    assert isinstance(metadata, dict)
    fields |= {f"/metadata/{key}": value for key, value in metadata.items()}
    return [{"op": "add", "path": path, "value": value} for path, value in fields.items()]

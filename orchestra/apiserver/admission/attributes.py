"""`Attributes`: a request as webhooks and admission policies see it, like Kubernetes' type of this name.

It provides the request's objects as JSON, and the fields of the AdmissionRequest. With `matchPolicy:
Equivalent`, a rule may match a request in another API version than the request's own, and the objects
are then converted.
"""

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from orchestra.apiserver.admission.configurations import ConfigurationSnapshot
from orchestra.apiserver.admission.contract import run_in_thread_if_long, weight_of
from orchestra.apiserver.admission.lookups import LookupCache, LookupRequest
from orchestra.apiserver.authors import Author
from orchestra.apiserver.options import DEFAULT_OPTIONS
from orchestra.base import large_json
from orchestra.base.errors import ApiError, BadRequest, Forbidden, InternalError, forbidden
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES
from orchestra.objects.codec import decode, served_json
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.documents import document_of, object_of
from orchestra.objects.kinds import NAMESPACE, ApiObject, Kind, ObjectT
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource

if TYPE_CHECKING:
    from orchestra.pb import core

Json = dict[str, Any]
# Converts objects to an API version. This is the type of `ObjectStore.converted`.
Convert = Callable[[Sequence[ApiObject], Resource], Awaitable[Sequence[ApiObject]]]

CONNECT: Final = "CONNECT"


async def _check_nothing() -> None:
    """The default for `Attributes.check_preconditions`."""


class ObjectType(NamedTuple):
    """An apiVersion and a kind."""

    api_version: str
    kind: str


@dataclass(slots=True, eq=False)
class Attributes:
    """One request that webhooks and policies review."""

    # CREATE, UPDATE, DELETE or CONNECT.
    operation: str
    # The API version in which the client made the request.
    resource: Resource
    subresource: str
    # For a Namespace object this is its own name, as in Kubernetes.
    namespace: str
    # Empty for a create with generateName, until the name is generated.
    name: str
    author: Author
    # The webhooks and policies that review the request.
    snapshot: ConfigurationSnapshot
    kinds: Registry
    convert: Convert
    # Reads and caches the other objects that a review needs, such as the request's Namespace.
    lookups: LookupCache
    # The state of the write that is being reviewed. `lookups` adds a precondition to it for each object that
    # it returns, so that the write commits only if those objects are unchanged.
    lookup_request: LookupRequest
    # The new and the old object, as protobuf messages of the type `resource.stored`, or else
    # `subresource_type`. For a CONNECT, `obj` is the options as JSON. A delete has no `obj`. Only updates and
    # deletes have `old`.
    obj: Any = None
    old: Any = None
    # Set for a subresource whose object is not of the resource's kind, such as a Scale or an Eviction.
    subresource_type: ObjectType | None = None
    dry_run: bool = False
    # CreateOptions, UpdateOptions or DeleteOptions. A CONNECT has None.
    options: Json | None = None
    # Called with each warning for the client.
    warn: Callable[[str], None] = DEFAULT_OPTIONS.warn
    # The event loop time by which all of the request's webhooks must have responded.
    webhook_deadline: float = math.inf
    # Called with the object that a webhook or a policy has patched. The request continues with that object,
    # and `obj` is updated too. Raises: BadRequest.
    set_object: Callable[[Any], None] = field(init=False)
    # Checks that `snapshot` and the objects from `lookups`, which come from caches, are current. Otherwise it
    # raises an exception that restarts the write. It is awaited before any webhook is called.
    check_preconditions: Callable[[], Awaitable[None]] = _check_nothing
    # Two caches, keyed by (resource, whether it is the old object). Each value is (input, result): an object
    # and its JSON, or JSON and its bytes. A result is reused only for the identical input.
    _documents: dict[tuple[Resource, bool], tuple[ApiObject, Json]] = field(default_factory=dict)
    _encoded: dict[tuple[Resource, bool], tuple[Json | None, bytes]] = field(default_factory=dict)

    @property
    def equivalent_resources(self) -> Sequence[Resource]:
        """The other served resources of the same objects."""
        stored = self.resource.stored
        return [
            each for each in self.kinds.resources() if each.stored is stored and each is not self.resource
        ]

    @property
    def labels(self) -> list[Mapping[str, str]]:
        """The labels of the object and of the old one, for each of them that has metadata."""
        return [each.metadata.labels for each in (self.obj, self.old) if hasattr(each, "metadata")]

    @property
    def is_large(self) -> bool:
        """Whether an object is so large that it should be processed in a thread."""
        return any(
            weight_of(each) > OFFLOAD_THRESHOLD_BYTES
            for each in (self.obj, self.old)
            if hasattr(each, "metadata")
        )

    def type_in(self, resource: Resource) -> ObjectType:
        """The apiVersion and the kind that the objects have for a rule that matches `resource`."""
        return self.subresource_type or ObjectType(resource.api_version, resource.kind)

    async def documents(self, resource: Resource) -> tuple[Json | None, Json | None]:
        """Returns the new and the old object as Kubernetes' JSON in an API version. Do not modify them.

        Raises: ApiError if a conversion fails.
        """
        new = await self._document(self.obj, resource, is_old=False)
        old = await self._document(self.old, resource, is_old=True)
        return new, old

    async def encoded_documents(self, resource: Resource) -> list[bytes]:
        """Returns both `documents` as encoded JSON, cached for all webhooks. Raises: ApiError."""
        texts = []
        for is_old, value in zip((False, True), await self.documents(resource), strict=True):
            cached = self._encoded.get((resource, is_old))
            if cached is None or cached[0] is not value:
                cached = self._encoded[resource, is_old] = (
                    value,
                    await run_in_thread_if_long(self.is_large, partial(_encode_json, value)),
                )
            texts.append(cached[1])
        return texts

    async def _document(self, obj: Any, resource: Resource, is_old: bool) -> Json | None:
        if obj is None or isinstance(obj, dict):
            return obj
        cached = self._documents.get((resource, is_old))
        if cached is None or cached[0] is not obj:
            if self.subresource_type is None:
                [converted] = await self.convert([obj], resource)
                document = await run_in_thread_if_long(
                    self.is_large, partial(document_of, resource, converted)
                )
            else:
                document = {
                    "apiVersion": self.subresource_type.api_version,
                    "kind": self.subresource_type.kind,
                    **served_json(obj),
                }
            cached = self._documents[resource, is_old] = obj, document
        return cached[1]

    async def replace_object(
        self, resource: Resource, document: Any, *, is_long: bool = False, strict: bool = False
    ) -> None:
        """Replaces the request's object with `document`, a patched copy of the result of `documents`.

        is_long: whether the document is so large that it should be decoded in a thread.
        strict: whether an unknown field is an error.
        Raises: BadRequest if it is not an object of the expected type; ApiError if a conversion fails.
        """
        type_ = self.type_in(resource)
        if not isinstance(document, dict):
            raise BadRequest("the result is no object")
        if (document.get("apiVersion") or type_.api_version, document.get("kind") or type_.kind) != type_:
            raise BadRequest("it changes the object's apiVersion or kind")
        if isinstance(self.obj, dict):
            self.obj = document
            return
        if self.subresource_type is None:
            decoded = await run_in_thread_if_long(
                is_long, partial(object_of, resource, document, strict=strict)
            )
        else:
            body = {key: value for key, value in document.items() if key not in ("apiVersion", "kind")}
            # As in Go, a null in a list becomes the zero value.
            decoded = decode(type(self.obj), body, strict=strict, null_items=True)
        if decoded.problems:
            raise BadRequest(str(decoded.problems[0].violation()))
        obj = decoded.message
        if self.subresource_type is None and not resource.stored.is_built_in:
            # Convert a custom object back to the apiVersion of `self.obj`, in which the write continues.
            original_resource = self.kinds.named(self.obj.apiVersion, resource.kind) or self.resource
            if original_resource.api_version != resource.api_version:
                obj = copy_of((await self.convert([obj], original_resource))[0])
        await run_in_thread_if_long(is_long, partial(self.set_object, obj))

    def admission_request(self, resource: Resource) -> Json:
        """Returns the AdmissionRequest for a match of `resource`, without uid, object and oldObject."""
        author = self.author
        user = {
            "username": author.name,
            "uid": author.uid,
            "groups": list(author.groups),
            "extra": {key: list(values) for key, values in (author.extra or {}).items()},
        }
        fields = {
            "kind": _group_version_kind(self.type_in(resource)),
            "resource": _group_version_resource(resource),
            "subResource": self.subresource,
            "requestKind": _group_version_kind(self.type_in(self.resource)),
            "requestResource": _group_version_resource(self.resource),
            "requestSubResource": self.subresource,
            "name": self.name,
            "namespace": self.namespace,
            "operation": self.operation,
            "userInfo": {key: value for key, value in user.items() if value},
            "dryRun": self.dry_run,
            "options": self.options,
        }
        return {key: value for key, value in fields.items() if value != ""}

    async def lookup(self, kind: Kind[ObjectT], name: str, namespace: str = "") -> ObjectT | None:
        """Returns another object, or None. If that object changes before the commit, the write is retried."""
        return await self.lookups.get(self.lookup_request, kind, name, namespace)

    async def namespace_object(self) -> "core.Namespace | None":
        """Returns the request's Namespace, or None if the request has no namespace or it does not exist."""
        return await self.lookup(NAMESPACE, self.namespace) if self.namespace else None

    def annotate(self, key: str, value: str, *, quoted: Kind | None = None) -> None:
        """Adds an annotation to the request's audit event.

        quoted: the kind of the object that `value` quotes from, if any. For example, a webhook's patch of a
            Secret contains the Secret's data. Such an annotation is added only if the audit log may record
            the contents of objects of that kind.
        """
        self.author.annotate(key, value, quoted)

    def forbidden(self, why: str) -> Forbidden:
        """Returns an error such as `pods "web" is forbidden: WHY`."""
        name = self.name or (self.obj.metadata.generateName if hasattr(self.obj, "metadata") else "")
        return forbidden(self.resource.resource, name, why)


def internal_error(why: str) -> ApiError:
    """Returns Kubernetes' error for a webhook or a patch that has failed, as opposed to a denial."""
    error = InternalError(f"Internal error occurred: {why}")
    details = {"causes": [{"message": why}]}
    # The REST API returns these fields unchanged as the Status object.
    error.given_status = {"message": error.message, "reason": error.reason, "code": 500, "details": details}
    return error


def _encode_json(value: Json | None) -> bytes:
    return large_json.encoder()(value).encode()


def _group_version_kind(type_: ObjectType) -> Json:
    group, _, version = type_.api_version.rpartition("/")
    return {"group": group, "version": version, "kind": type_.kind}


def _group_version_resource(resource: Resource) -> Json:
    return {"group": resource.group, "version": resource.version, "resource": resource.plural}

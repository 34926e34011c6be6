"""The methods of `Client` that write whole objects: create, update, apply and server-side apply."""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from orchestra.base.errors import BadRequest, InternalError
from orchestra.client.calls.kinds import KindCalls
from orchestra.client.custom_forms import manifest_of
from orchestra.client.requests import from_envelope, kind_fields, to_envelope
from orchestra.client.types import Outcome, kind_of_argument
from orchestra.objects.kinds import ApiObject, ObjectOrAnyT
from orchestra.objects.kinds.served import ParsedObject, is_custom
from orchestra.pb import api_v1_pb2 as api

_OUTCOMES: dict[int, Outcome] = {
    api.ApplyResponse.CREATED: "created",
    api.ApplyResponse.CONFIGURED: "configured",
    api.ApplyResponse.UNCHANGED: "unchanged",
}


class WriteCalls(KindCalls):
    """A base class of Client. Objects are protobuf messages, or manifests as dictionaries.

    A custom resource has no protobuf message. It is passed as a dictionary or as a ParsedObject. If `obj` is
    a message or a ParsedObject, the result has the same type.

    If this client has just written a CustomResourceDefinition, a write of an object of that kind waits until
    the kind is served.
    """

    _field_manager: str

    async def create(
        self,
        obj: ObjectOrAnyT | Mapping[str, Any],
        *,
        dry_run: bool = False,
        planned: Sequence[ApiObject | Mapping[str, Any]] = (),
        timeout: float | None = None,
    ) -> ObjectOrAnyT:
        """Creates an object and returns it with its defaults.

        planned: only for a dry run. These are objects that the caller would create first, such as the
        Namespace of `obj`, and admission treats them as if they existed. They may be Namespaces,
        ServiceAccounts, PriorityClasses, RuntimeClasses, Roles and ClusterRoles.
        Raises: AlreadyExists, Invalid.
        """
        request = api.CreateRequest(
            object=await self._to_envelope_when_served(obj),
            dry_run=dry_run,
            field_manager=self._field_manager,
            planned=map(to_envelope, planned),
        )
        answer = await self._connection.unary(
            lambda endpoint: endpoint.objects.Create, request, write=True, timeout=timeout
        )
        return self._remember_if_definition(from_envelope(answer, like=obj), dry_run)

    async def update(
        self,
        obj: ObjectOrAnyT | Mapping[str, Any],
        *,
        subresource: str = "",
        dry_run: bool = False,
        timeout: float | None = None,
    ) -> ObjectOrAnyT:
        """Replaces an object, or only its `subresource`, such as "status" or a pod's "resize".

        If metadata.resourceVersion is set, it has to be the newest. A custom object must have one.
        Raises: Conflict, NotFound (also for the subresource), Invalid.
        """
        request = api.UpdateRequest(
            object=await self._to_envelope_when_served(obj),
            dry_run=dry_run,
            field_manager=self._field_manager,
            subresource=subresource,
        )
        answer = await self._connection.unary(
            lambda endpoint: endpoint.objects.Update, request, write=True, timeout=timeout
        )
        return self._remember_if_definition(from_envelope(answer, like=obj), dry_run)

    async def apply(
        self,
        obj: ObjectOrAnyT | Mapping[str, Any],
        *,
        dry_run: bool = False,
        planned: Sequence[ApiObject | Mapping[str, Any]] = (),
        manifest: Mapping[str, Any] | None = None,
        timeout: float | None = None,
    ) -> tuple[ObjectOrAnyT, Outcome]:
        """Creates an object, or merges it into the existing one, as `kubectl apply` does.

        A null or an empty list clears a field, but a message can hold neither: pass a dictionary.
        manifest: the dictionary from which the message `obj` was decoded, for its nulls and empty lists.
        planned: as for `create`. Raises: Invalid.
        """
        from orchestra.objects.patches.empty_fields import empty_fields

        request = api.ApplyRequest(
            object=await self._to_envelope_when_served(obj),
            dry_run=dry_run,
            field_manager=self._field_manager,
            planned=map(to_envelope, planned),
        )
        empty = {} if request.object.HasField("custom") else empty_fields(manifest or obj)
        if empty:
            request.empty_fields = json.dumps(empty).encode()
        answer = await self._connection.unary(
            lambda endpoint: endpoint.objects.Apply, request, write=True, timeout=timeout
        )
        outcome = _OUTCOMES.get(answer.outcome)
        if outcome is None:
            raise InternalError("the response to an apply has no outcome")
        return self._remember_if_definition(from_envelope(answer.object, like=obj), dry_run), outcome

    async def _to_envelope_when_served(self, obj: ApiObject | Mapping[str, Any]) -> api.Object:
        """Wraps an object. If this client has just written its CRD, waits until the kind is served."""
        envelope = to_envelope(obj)
        if envelope.HasField("custom"):
            await self._await_definition(envelope.custom.api_version, envelope.custom.kind)
        return envelope

    async def server_apply(
        self,
        manifest: Mapping[str, Any] | ObjectOrAnyT,
        *,
        force: bool = False,
        subresource: str = "",
        field_manager: str = "",
        dry_run: bool = False,
        planned: Sequence[ApiObject | Mapping[str, Any]] = (),
        timeout: float | None = None,
    ) -> ObjectOrAnyT:
        """Creates or changes an object, as `kubectl apply --server-side` does.

        manifest: the fields that the field manager wants to own, as a message or a dictionary. Those that it
        applied before and now leaves out are removed, unless another manager owns them too.
        force: takes over fields from other managers. field_manager: overrides the client's field manager.
        planned: as for `create`.
        Raises: Conflict, with a violation for each field that another manager owns; BadRequest, Invalid.
        """
        original = manifest
        if isinstance(manifest, ParsedObject):
            manifest = manifest_of(manifest)
        elif not isinstance(manifest, Mapping):
            from orchestra.objects.codec import to_manifest

            # Required fields that are unset stay out, so that the manager does not come to own them.
            manifest = to_manifest(manifest, fill_required=False)
        metadata = manifest.get("metadata")
        if not isinstance(metadata, Mapping) or not metadata.get("name") or not manifest.get("kind"):
            raise BadRequest("apply needs a manifest with a kind and metadata.name")
        namespace = metadata.get("namespace") or "default"
        if is_custom(manifest):
            await self._await_definition(manifest["apiVersion"], manifest["kind"])
            group, _, version = manifest["apiVersion"].partition("/")
            kind_arguments: dict[str, Any] = {"resource": f"{manifest['kind']}.{version}.{group}"}
        else:
            kind = kind_of_argument(manifest["kind"])
            kind_arguments = kind_fields(kind)
            namespace = namespace if kind.namespaced else ""
        request = api.PatchRequest(
            **kind_arguments,
            namespace=namespace,
            name=metadata["name"],
            type=api.PatchRequest.APPLY,
            patch=json.dumps(manifest).encode(),
            subresource=subresource,
            dry_run=dry_run,
            field_manager=field_manager or self._field_manager,
            force=force,
            planned=map(to_envelope, planned),
        )
        answer = await self._connection.unary(
            lambda endpoint: endpoint.objects.Patch, request, write=True, timeout=timeout
        )
        return self._remember_if_definition(from_envelope(answer, like=original), dry_run)

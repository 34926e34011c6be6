"""Server-side apply, a part of Client."""

import json
from collections.abc import Mapping
from typing import Any

from orchestra.base.errors import BadRequest
from orchestra.client.connection import Connection
from orchestra.client.types import kind_of_argument
from orchestra.objects.kinds import ApiObject, unwrap
from orchestra.pb import api_v1_pb2 as api


class ApplyCalls:
    """The call that applies a configuration and records who owns its fields."""

    _connection: Connection
    _field_manager: str

    async def server_apply(
        self,
        manifest: Mapping[str, Any] | ApiObject,
        *,
        force: bool = False,
        subresource: str = "",
        field_manager: str = "",
        dry_run: bool = False,
        timeout: float | None = None,
    ) -> ApiObject:
        """Creates or changes an object, as `kubectl apply --server-side` does.

        manifest: the fields that the manager wants to own, as a message or in the JSON form. Those that it
        applied before and now leaves out are removed, unless another manager owns them too.
        force: takes fields from other managers. field_manager: in place of the client's.
        Raises: Conflict, with a violation for each field that another manager owns; BadRequest, Invalid.
        """
        if not isinstance(manifest, Mapping):
            from orchestra.objects.codec import to_manifest

            manifest = to_manifest(manifest, fill_required=False)
        metadata = manifest.get("metadata")
        if not isinstance(metadata, Mapping) or not metadata.get("name") or not manifest.get("kind"):
            raise BadRequest("apply needs a manifest with a kind and metadata.name")
        kind = kind_of_argument(manifest["kind"])
        request = api.PatchRequest(
            kind=api.Kind.ValueType(kind.number),
            namespace=(metadata.get("namespace") or "default") if kind.namespaced else "",
            name=metadata["name"],
            type=api.PatchRequest.APPLY,
            patch=json.dumps(manifest).encode(),
            subresource=subresource,
            dry_run=dry_run,
            field_manager=field_manager or self._field_manager,
            force=force,
        )
        answer = await self._connection.unary(
            lambda endpoint: endpoint.objects.Patch, request, write=True, timeout=timeout
        )
        return unwrap(answer)

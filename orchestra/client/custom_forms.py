"""Converts custom resources between the gRPC message `CustomObject` and the two forms that callers use.

Programs that use the client pass and get manifests, as dictionaries. The command line uses `ParsedObject`.

This module does not import asyncio, so that the client's synchronous variant can use it too.
"""

import json
from collections.abc import Mapping
from typing import Any

from orchestra.base.errors import BadRequest, Violation, invalid
from orchestra.objects.kinds.served import CustomKind, ParsedObject
from orchestra.pb import api_v1_custom_pb2 as api
from orchestra.pb import meta


def to_message(obj: ParsedObject | Mapping[str, Any]) -> api.CustomObject:
    """Converts an object for a request. Raises: Invalid for bad metadata, BadRequest for non-JSON content."""
    if not isinstance(obj, ParsedObject):
        from orchestra.objects.codec import from_json

        api_version = obj["apiVersion"]
        kind = obj["kind"]
        content = dict(obj)
        del content["apiVersion"], content["kind"]
        violations: list[Violation]
        metadata, violations = from_json(
            meta.ObjectMeta, content.pop("metadata", None) or {}, path="metadata"
        )
        if violations:
            raise invalid(kind, metadata.name, violations)
    else:
        api_version = obj.custom_kind.api_version
        kind = obj.custom_kind.kind
        metadata = obj.metadata
        content = obj.content
    try:
        text = json.dumps(content, separators=(",", ":"), allow_nan=False)
    except (TypeError, ValueError, RecursionError) as error:
        raise BadRequest(f'{kind} "{metadata.name}" is no JSON value: {error}') from None
    return api.CustomObject(api_version=api_version, kind=kind, metadata=metadata, json=text)


def from_message(message: api.CustomObject, kind: object) -> ParsedObject | dict[str, Any]:
    """Converts the object of a response.

    `kind` is the argument with which the caller told the client which kind it wants. If it is a `CustomKind`
    instance, the result is a ParsedObject. For any other value it is a manifest.
    """
    content = json.loads(message.json or "{}")
    if isinstance(kind, CustomKind):
        return ParsedObject(kind, message.metadata, content)
    return _manifest(message.api_version, message.kind, message.metadata, content)


def manifest_of(obj: ParsedObject) -> dict[str, Any]:
    """Returns the object as a manifest. Its nested values are shared with `obj.content`, not copied."""
    return _manifest(obj.custom_kind.api_version, obj.custom_kind.kind, obj.metadata, obj.content)


def _manifest(
    api_version: str, kind: str, metadata: meta.ObjectMeta, content: Mapping[str, Any]
) -> dict[str, Any]:
    from orchestra.objects.codec import to_json

    return {"apiVersion": api_version, "kind": kind, "metadata": to_json(metadata), **content}

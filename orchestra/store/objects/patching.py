"""Applies patches and client-side apply to objects, on their JSON form. Pure."""

import json
from collections.abc import Mapping
from typing import Any

from google.protobuf.message import Message

from orchestra.base.errors import BadRequest, invalid
from orchestra.objects.codec import from_json, from_manifest, to_manifest
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import ApiObject, Kind, kind_of
from orchestra.objects.patches import json_patch, merge_patch, strategic_merge, three_way
from orchestra.objects.strategies.secret import fold_string_data
from orchestra.objects.workloads.templates import forget_copied_requests
from orchestra.pb import autoscaling, core
from orchestra.store.objects.scaling import check_scalable, scale_of, set_replicas

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
# The longest last-applied annotation: all annotations together may have 256 KiB.
LAST_APPLIED_LENGTH_MAX = 64 * 1024
# Longer strings are left out of an annotation that would be too long.
LONG_TEXT = 253
PATCH_TYPES = ("merge", "json", "strategic")


def parse_patch(patch: bytes) -> Any:
    """The patch as JSON. Raises: BadRequest."""
    try:
        body = json.loads(patch)
        if b"\\u" in patch:
            # A lone surrogate has no UTF-8 form: it can neither be stored nor sent in an error.
            json.dumps(body, ensure_ascii=False).encode()
    except UnicodeEncodeError as error:
        raise BadRequest("the patch is not JSON: it has half of a surrogate pair in a string") from error
    except (ValueError, RecursionError) as error:
        raise BadRequest(f"the patch is not JSON: {error}") from error
    return body


def patched(kind: Kind, old: ApiObject, patch_type: str, patch: Any) -> ApiObject:
    """`old` with the patch applied.

    Raises: BadRequest for a malformed patch, Invalid for a result that is not a valid object of the kind.
    """
    return _object(kind, old.metadata.name, _patched(kind.message, old, patch_type, patch))


def patched_scale(kind: Kind, old: ApiObject, patch_type: str, patch: Any) -> ApiObject:
    """`old` with the replicas of its patched scale.

    Raises: NotFound for a kind that cannot be scaled; BadRequest, Invalid.
    """
    check_scalable(kind, old.metadata.name)
    body = _patched(autoscaling.Scale, scale_of(old), patch_type, patch)
    scale, violations = from_json(autoscaling.Scale, _without_type(body))
    if violations:
        raise invalid("Scale", old.metadata.name, violations)
    scaled = copy_of(old)
    set_replicas(scaled, scale, None)
    return scaled


def _patched(message_type: type[Message], old: Message, patch_type: str, patch: Any) -> Any:
    if patch_type == "json":
        # A JSON patch addresses the object as `get` prints it, and may address an empty spec or status.
        shown = to_manifest(old)
        for part in ("spec", "status"):
            if part in old.DESCRIPTOR.fields_by_name:
                shown.setdefault(part, {})
        return json_patch(shown, patch)
    if patch_type == "merge":
        return merge_patch(to_manifest(old, fill_required=False), patch)
    if patch_type == "strategic":
        return strategic_merge(message_type, to_manifest(old, fill_required=False), patch)
    raise BadRequest(f'unknown patch type "{patch_type}": use one of {", ".join(PATCH_TYPES)}')


def _without_type(body: Any) -> Any:
    if not isinstance(body, dict):
        return body
    return {key: value for key, value in body.items() if key not in ("apiVersion", "kind")}


def _object(kind: Kind, name: str, body: Any) -> ApiObject:
    obj, violations = from_manifest(body)
    if violations:
        raise invalid(kind.kind, name, violations)
    if obj is None or kind_of(obj) is not kind:
        raise BadRequest(f"a patch must not change apiVersion or kind of a {kind.kind}")
    return obj


def applied_manifest(obj: ApiObject) -> dict[str, Any]:
    """The manifest passed to apply, with itself as its last-applied annotation."""
    if isinstance(obj, core.Secret) and obj.stringData:
        # Recorded as data, so that a key left out of a later apply is removed.
        obj = copy_of(obj)
        fold_string_data(obj)
    manifest = to_manifest(obj, fill_required=False)
    manifest.pop("status", None)
    metadata = manifest.setdefault("metadata", {})
    for server_only in ("uid", "resourceVersion", "generation", "creationTimestamp", "managedFields"):
        metadata.pop(server_only, None)
    annotations = metadata.setdefault("annotations", {})
    annotations.pop(LAST_APPLIED, None)
    annotations[LAST_APPLIED] = _last_applied(obj, manifest)
    return manifest


def _last_applied(obj: ApiObject, manifest: dict[str, Any]) -> str:
    """The annotation from which the next apply learns which fields to remove. It needs names, not values.

    So the values of a Secret are left out, and long strings if the annotation would be too long.
    """
    if isinstance(obj, core.Secret) and "data" in manifest:
        manifest = {**manifest, "data": dict.fromkeys(manifest["data"], "")}
    text = _json(manifest)
    return text if len(text) <= LAST_APPLIED_LENGTH_MAX else _json(_without_long_texts(manifest))


def _json(data: Any) -> str:
    return json.dumps(data, sort_keys=True, separators=(",", ":"), ensure_ascii=False) + "\n"


def _without_long_texts(value: Any) -> Any:
    if isinstance(value, dict):
        return {
            key: "" if isinstance(inner, str) and len(inner) > LONG_TEXT else _without_long_texts(inner)
            for key, inner in value.items()
        }
    return [_without_long_texts(item) for item in value] if isinstance(value, list) else value


def first_applied(obj: ApiObject, manifest: Mapping[str, Any]) -> ApiObject:
    """The object that a first apply creates: a copy of `obj` with the annotation."""
    new = copy_of(obj)
    new.metadata.annotations[LAST_APPLIED] = manifest["metadata"]["annotations"][LAST_APPLIED]
    return new


def merged(kind: Kind, current: ApiObject, manifest: Mapping[str, Any]) -> ApiObject | None:
    """`current` with the changes between the last applied manifest and this one; None if there are none.

    Raises: BadRequest, Invalid.
    """
    last_applied = current.metadata.annotations.get(LAST_APPLIED, "")
    try:
        original = json.loads(last_applied) if last_applied else {}
    except (ValueError, RecursionError):
        # The annotation was edited: without the last applied manifest no field is removed.
        original = {}
    if not isinstance(original, dict):
        original = {}
    present = to_manifest(current, fill_required=False)
    patch = three_way(kind.message, original, dict(manifest), present)
    if not patch:
        return None
    new = _object(kind, current.metadata.name, strategic_merge(kind.message, present, patch))
    _forget_copied_requests(new, current, manifest)
    return new


def _forget_copied_requests(new: ApiObject, current: ApiObject, manifest: Mapping[str, Any]) -> None:
    """Removes from the new pod template the requests that are mere copies of limits which change.

    `templates.forget_copied_requests` explains why. Requests that the manifest states are kept.
    """
    template, old = template_of(new), template_of(current)
    if template is None or old is None:
        return
    applied = from_manifest(dict(manifest), strict=False)[0]
    written = template_of(applied) if applied is not None else None
    if written is not None:
        forget_copied_requests(template, old, written)

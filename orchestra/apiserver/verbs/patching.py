"""Computes the result of a patch or of a client-side apply, on the JSON form of an object. It does no I/O."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, cast

from orchestra.apiserver.options import DEFAULT_OPTIONS, WriteOptions
from orchestra.apiserver.scaling import check_scalable, scale_of, with_scale
from orchestra.base import large_json
from orchestra.base.errors import BadRequest, Violation, invalid
from orchestra.objects.codec import (
    FieldProblem,
    Path,
    decode,
    from_json,
    render_path,
    schema_of,
    served_json,
    to_json,
    to_manifest,
)
from orchestra.objects.codec.content import content_of, encoded_content
from orchestra.objects.codec.problems import UNKNOWN
from orchestra.objects.codec.zero_values import clear_zeros
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.requests import check_same_name, wrong_kind
from orchestra.objects.kinds import ApiObject, Kind, ObjectT
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership.last_applied import LAST_APPLIED
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.objects.ownership.recording import with_explicit_reset
from orchestra.objects.patches import (
    json_patch,
    load_patch,
    merge_patch,
    strategic_merge,
    three_way,
    three_way_merge,
)
from orchestra.objects.patches.operations import unknown_operation_fields
from orchestra.objects.strategies.secret import fold_string_data
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.pb import custom

# A longer last-applied annotation is shortened, because all annotations together may have only 256 KiB.
LAST_APPLIED_LENGTH_MAX = 64 * 1024
# Longer strings are left out of an annotation that would be too long.
LONG_STRING_LENGTH = 253
PATCH_TYPES = ("merge", "json", "strategic")
# A response reports at most this many unknown and duplicate fields of a patch.
FIELD_MESSAGES_MAX = 100
_SCALE_TYPE = ("autoscaling/v1", "Scale")


def parse_patch(patch: bytes) -> Any:
    """Parses a patch as JSON. Raises: BadRequest."""
    body, _messages = read_patch(patch, patch_type="")
    return body


def read_patch(patch: bytes, patch_type: str) -> tuple[Any, list[str]]:
    """Parses a patch of any type. Also returns a message for each duplicate field.

    In a JSON patch, each unknown field of an operation gets a message too. Raises: BadRequest.
    """
    duplicate_paths: list[Path] = []
    body = load_patch(patch, duplicate_paths)
    try:
        if b"\\u" in patch:
            # A lone surrogate has no UTF-8 form: it can neither be stored nor sent in an error.
            large_json.encoder(ensure_ascii=False)(body).encode()
    except UnicodeEncodeError as error:
        raise BadRequest("the patch is not JSON: it has half of a surrogate pair in a string") from error
    messages = [f'duplicate field "{render_path(each)}"' for each in duplicate_paths]
    if patch_type != "json":
        return body, messages
    messages += [f'unknown field "{each}"' for each in unknown_operation_fields(body)[:FIELD_MESSAGES_MAX]]
    return body, [f"json patch {each}" for each in messages]


def patched(
    kind: Kind,
    old: Any,
    patch_type: str,
    patch: Any,
    write_options: WriteOptions = DEFAULT_OPTIONS,
    parse_problems: Sequence[str] = (),
) -> Any:
    """Returns a copy of `old` with a patch applied. `parse_problems` come from `read_patch`.

    Raises: BadRequest for a malformed patch, Invalid for a result that is not a valid object of the kind.
    """
    resource = write_options.resource
    shown = old if resource is None else resource.from_stored(old)
    # Most of a patch's cost is the conversion to JSON and back, so the parts that it cannot change skip that.
    untouched = _untouched_parts(shown, patch_type, patch)
    rest = copy_of(shown) if untouched else shown
    for part in untouched:
        rest.ClearField(part)
    if patch_type == "strategic" and not kind.is_built_in:
        raise BadRequest(f"{kind.resource} take no strategic merge patch: use a merge patch or a JSON patch")
    new = _apply_patch(
        rest, ((resource or kind).api_version, kind.kind), patch_type, patch, write_options, parse_problems
    )
    for part in untouched:
        getattr(new, part).CopyFrom(getattr(shown, part))
    return new if resource is None else resource.to_stored(new)


def _untouched_parts(old: ApiObject, patch_type: str, patch: Any) -> list[str]:
    """Returns the names of the parts, "spec" and "status", that the patch cannot change."""
    if patch_type == "json" or not isinstance(patch, dict) or any(str(key).startswith("$") for key in patch):
        return []
    fields = old.DESCRIPTOR.fields_by_name
    return [
        part for part in ("spec", "status") if part in fields and part not in patch and old.HasField(part)
    ]


def patched_scale(
    kind: Kind,
    old: Any,
    patch_type: str,
    patch: Any,
    write_options: WriteOptions,
    parse_problems: Sequence[str],
) -> Any:
    """Patches the Scale of `old`, and returns a copy of `old` with the resulting replicas.

    Raises: NotFound for a kind that cannot be scaled; BadRequest, Invalid.
    """
    check_scalable(write_options.resource or kind, old.metadata.name)
    scale = _apply_patch(
        scale_of(old, write_options.resource), _SCALE_TYPE, patch_type, patch, write_options, parse_problems
    )
    check_same_name(scale.metadata, old.metadata)
    return with_scale(old, scale, current_replicas=None, version=write_options.resource)


def _apply_patch(
    old: Any,
    type_: tuple[str, str],
    patch_type: str,
    patch: Any,
    write_options: WriteOptions,
    parse_problems: Sequence[str],
) -> Any:
    """Applies a patch to `old`, whose apiVersion and kind are `type_`."""
    document = {"apiVersion": type_[0], "kind": type_[1], **_json_to_patch(old, patch_type)}
    if patch_type == "json":
        # An operation such as adding /spec/replicas needs its parent to exist, even if that is empty.
        for part in ("spec", "status"):
            if part in old.DESCRIPTOR.fields_by_name:
                document.setdefault(part, {})
        body = json_patch(document, patch)
    elif patch_type == "merge":
        # As kube-apiserver does, this also drops the null fields of objects inside lists.
        body = merge_patch(document, patch, prunes_lists=True)
    elif patch_type == "strategic":
        body = strategic_merge(type(old), document, patch)
    else:
        raise BadRequest(f'unknown patch type "{patch_type}": use one of {", ".join(PATCH_TYPES)}')
    if isinstance(body, dict):
        # `managedFields: []` asks to clear the managed fields. Protobuf cannot tell it from a missing list,
        # so it becomes `[{}]`, which means the same.
        body = dict(with_explicit_reset(body))
        stated = body.pop("apiVersion", None), body.pop("kind", None)
        _check_type(old, stated, type_, patch_type, write_options)
    elif patch_type == "merge":
        raise BadRequest("error decoding patch: a merge patch is a JSON object")
    reports_unknown_fields = write_options.unknown_fields != "Ignore"
    decoded = decode(type(old), body, strict=reports_unknown_fields, null_items=True)
    problems = [*decoded.problems]
    if schema_of(type(old)).is_custom:
        problems += cast("Any", write_options.resource).normalize(decoded.message)
    if problems or parse_problems:
        _report_problems(problems, parse_problems, type_[1], old.metadata.name, write_options)
    # Go cannot tell most zero values from unset fields, so Kubernetes drops them.
    clear_zeros(decoded.message)
    return decoded.message


def _check_type(
    old: ApiObject,
    stated: tuple[object, object],
    type_: tuple[str, str],
    patch_type: str,
    write_options: WriteOptions,
) -> None:
    """Refuses a patched object whose apiVersion and kind, `stated`, are not `type_`. Raises: ApiError."""
    name = old.metadata.name
    is_custom = schema_of(type(old)).is_custom
    api_version, kind = stated
    if api_version is None or api_version == "":
        api_version = type_[0]
    if kind is None or kind == "":
        kind = type_[1]
    if is_custom and kind != type_[1]:
        raise wrong_kind(kind, type_[1], name)
    if is_custom and api_version != type_[0]:
        why = f'Invalid value: "{api_version!s:.100}": must be {type_[0]}'
        raise invalid(type_[1], name, [Violation("apiVersion", why)])
    why = f"a patch must not change apiVersion or kind of a {type_[1]}"
    if patch_type == "strategic" and isinstance(api_version, str) and isinstance(kind, str):
        # Kubernetes decodes the result of a strategic merge patch as the URL's type, whatever type it states.
        return
    if (api_version, kind) != type_ or (is_custom and not all(stated)):
        raise invalid(type_[1], name, [Violation("patch", why)])
    # A patch must not remove apiVersion. The Scale subresource of a custom resource is exempt. Here
    # `old` is then a Scale, so `is_custom` is false although the request addresses a custom resource.
    addresses_custom_resource = (
        write_options.resource is not None and not write_options.resource.stored.is_built_in
    )
    if not stated[0] and not addresses_custom_resource:
        raise BadRequest(why)


def _json_to_patch(old: ApiObject, patch_type: str) -> dict[str, Any]:
    """Returns the JSON to apply a patch to.

    It includes managedFields only for a JSON patch, whose operations, such as `test`, can read them.
    """
    if patch_type == "json":
        return served_json(with_expanded_fields(old))
    document = to_json(old, fill_required=False)
    document.get("metadata", {}).pop("managedFields", None)
    return document


def _report_problems(
    problems: Sequence[FieldProblem],
    parse_problems: Sequence[str],
    kind: str,
    name: str,
    write_options: WriteOptions,
) -> None:
    """Refuses a patched object that does not decode, and applies fieldValidation to other problems."""
    refuses_unknown = write_options.unknown_fields == "Strict"
    unknown = [each for each in problems if each.reason == UNKNOWN]
    # An unknown field's own violation suggests the right spelling, which Kubernetes' wording below does not.
    lists_unknown = refuses_unknown and not write_options.kubernetes_wording
    if wrong := [each for each in problems if each.reason != UNKNOWN or lists_unknown]:
        raise invalid(kind, name, [each.violation() for each in wrong])
    messages = [*parse_problems, *(f'unknown field "{each.field}"' for each in unknown)][:FIELD_MESSAGES_MAX]
    if refuses_unknown:
        message = f"Invalid value: strict decoding error: {', '.join(messages)}"
        raise invalid(kind, name, [Violation("patch", message)])
    if write_options.unknown_fields != "Ignore":
        for message in messages:
            write_options.warn(message)


def _decode_manifest(kind: Kind, name: str, body: dict[str, Any]) -> Any:
    obj, violations = from_json(kind.message, _without_type(body))
    if violations:
        raise invalid(kind.kind, name, violations)
    return obj


def _without_type(manifest: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in manifest.items() if key not in ("apiVersion", "kind")}


def applied_manifest(obj: ApiObject, resource: Resource | None, empty_fields: bytes) -> dict[str, Any]:
    """Returns the object as a manifest for apply, with its last-applied annotation. Raises: BadRequest."""
    if isinstance(obj, core.Secret) and obj.stringData:
        # Moves stringData into data, so that a key which a later apply leaves out is removed from data.
        obj = copy_of(obj)
        fold_string_data(obj)
    manifest = to_manifest(obj, fill_required=False)
    _remove_server_fields(manifest, resource)
    annotations = manifest["metadata"].setdefault("annotations", {})
    annotations.pop(LAST_APPLIED, None)
    last_applied = _last_applied(obj, manifest)
    schema = schema_of(type(obj))
    if empty_fields and not schema.is_custom:
        from orchestra.objects.patches.empty_fields import restore_empty_fields

        restore_empty_fields(schema, manifest, load_patch(empty_fields))
        _remove_server_fields(manifest, resource)
    manifest["metadata"]["annotations"][LAST_APPLIED] = last_applied
    return manifest


def _remove_server_fields(manifest: dict[str, Any], resource: Resource | None) -> None:
    # The status is kept only for a custom kind without the status subresource.
    if resource is None or resource.stored.is_built_in or resource.has_status:
        manifest.pop("status", None)
    metadata = manifest.setdefault("metadata", {})
    for server_only in ("uid", "resourceVersion", "generation", "creationTimestamp", "managedFields"):
        metadata.pop(server_only, None)


def _last_applied(obj: ApiObject, manifest: dict[str, Any]) -> str:
    """Returns the last-applied annotation, from which the next apply learns which fields to remove.

    That needs only the names of fields. So the values of a Secret are omitted, and so are long strings if the
    annotation would be too long.
    """
    if isinstance(obj, core.Secret) and "data" in manifest:
        manifest = {**manifest, "data": dict.fromkeys(manifest["data"], "")}
    text = _json(manifest)
    if len(text) > LAST_APPLIED_LENGTH_MAX:
        manifest = _without_long_strings(manifest)
        text = _json(manifest)
    if len(text) > LAST_APPLIED_LENGTH_MAX and schema_of(type(obj)).is_custom:
        text = _json(_without_items(manifest))
    return text


def _without_items(value: Any) -> Any:
    """Empties all lists. An apply replaces a custom object's lists whole, so their items do not matter."""
    if isinstance(value, dict):
        return {key: _without_items(inner) for key, inner in value.items()}
    return [] if isinstance(value, list) else value


def _json(data: Any) -> str:
    return large_json.encoder(sort_keys=True, ensure_ascii=False)(data) + "\n"


def _without_long_strings(value: Any) -> Any:
    if isinstance(value, dict):
        # A CustomResourceDefinition's openAPIV3Schema is left out. It can have megabytes, and an apply
        # replaces it as a whole.
        return {
            key: ""
            if isinstance(inner, str) and len(inner) > LONG_STRING_LENGTH
            else _without_long_strings(inner)
            for key, inner in value.items()
            if key != "openAPIV3Schema"
        }
    return [_without_long_strings(item) for item in value] if isinstance(value, list) else value


def first_applied(obj: ObjectT, manifest: Mapping[str, Any]) -> ObjectT:
    """Returns the object that the first apply creates: a copy of `obj` with the last-applied annotation."""
    new = copy_of(obj)
    if schema_of(type(obj)).is_custom:
        # Merging the content into {} drops the null fields, because in an applied manifest null means to
        # remove a field.
        cast("custom.CustomObject", new).content = encoded_content(merge_patch({}, content_of(obj)))
    new.metadata.ClearField("resourceVersion")
    new.metadata.annotations[LAST_APPLIED] = manifest["metadata"]["annotations"][LAST_APPLIED]
    return new


def three_way_merged(
    kind: Kind, current: ObjectT, manifest: Mapping[str, Any], resource: Resource | None = None
) -> ObjectT | None:
    """Applies to `current` the changes from its last applied manifest to `manifest`. None means no change.

    Raises: BadRequest, Invalid.
    """
    last_applied = current.metadata.annotations.get(LAST_APPLIED, "")
    try:
        original = large_json.loads(last_applied) if last_applied else {}
    except (ValueError, RecursionError):
        # The annotation was edited: without the last applied manifest no field is removed.
        original = {}
    if not isinstance(original, dict):
        original = {}
    present = to_manifest(current, fill_required=False)
    if kind.is_built_in:
        patch = three_way(kind.message, original, dict(manifest), present)
    else:
        patch = three_way_merge(original, dict(manifest), present)
    if not patch:
        return None
    body = strategic_merge(kind.message, present, patch) if kind.is_built_in else merge_patch(present, patch)
    new: ObjectT = _decode_manifest(kind, current.metadata.name, body)
    if resource is not None:
        # For a custom object, this restores the apiVersion and kind that `_decode_manifest` has left out.
        resource.set_type_fields(new)
    return new

"""Decodes the body of a REST request into an object, from JSON, YAML or Kubernetes' protobuf encoding.

It does no I/O, and may run in a thread. Error messages use the wording of kube-apiserver.

A tree is a parsed JSON or YAML document. A field warning is the message about one unknown or duplicate field;
the request's `fieldValidation` decides whether the caller treats it as an error, as a warning or not at all.

`values_max` limits the number of values in a body, which bounds the CPU time of a write. In a tree, each
scalar, list and map is one value.
"""

from typing import TYPE_CHECKING, Any, Final

from google.protobuf.message import DecodeError

from orchestra.api.rest.formats import JSON, PROTOBUF, PROTOBUF_MAGIC, YAML, BodyType
from orchestra.api.rest.status import UnsupportedMediaType
from orchestra.base.errors import BadRequest, too_many_values
from orchestra.objects.codec import decode, render_path
from orchestra.objects.codec.problems import UNKNOWN
from orchestra.objects.codec.wire import count_values, from_wire
from orchestra.objects.codec.zero_values import clear_zeros
from orchestra.objects.generic.requests import wrong_kind
from orchestra.objects.ownership.recording import with_explicit_reset
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.syntax.json_values import NotJson, check_depth_and_size, load_json
from orchestra.objects.syntax.tree import TreePath, TreeProblem, Unreadable
from orchestra.pb.rest_v1_pb2 import Unknown

if TYPE_CHECKING:
    from orchestra.objects.custom import CustomVersion
    from orchestra.pb import custom

# The most unknown fields that are reported for one body.
_UNKNOWN_FIELDS_MAX: Final = 100
# The subject of error messages.
_BODY: Final = "the request's body"

# The path of an unknown or duplicate field, and the message about it.
_FieldWarning = tuple[TreePath, str]


def parse_media_type(header: str) -> str:
    """Returns the media type in a Content-Type header, without parameters. The default is JSON."""
    return header.partition(";")[0].strip().lower() or JSON


def parse_apply_body(media_type: str, body: bytes, values_max: int) -> tuple[Any, list[str]]:
    """Parses the body of a server-side apply. Raises: BadRequest.

    Returns the tree, and a warning for each duplicate key.
    """
    value, duplicates = _parse(media_type, body, values_max)
    if duplicates and body.lstrip()[:1] == b"{":
        # Kubernetes parses such JSON as YAML, so its warnings have line numbers. Parse again to get them.
        value, duplicates = _parse_yaml(body, values_max)
    return value, [warning for _, warning in duplicates]


def check_patch_json(media_type: str, body: bytes, values_max: int) -> None:
    """Raises BadRequest for a patch that is not valid JSON, or exceeds the limits."""
    # A JSON patch may have 10,000 operations. A typical one is four values (a map with op, path and value),
    # so a limit of 50,000 leaves some room.
    load_json(body, "the patch", max(values_max, 50_000) if "json-patch" in media_type else values_max)


def _parse(media_type: str, body: bytes, values_max: int) -> tuple[Any, list[_FieldWarning]]:
    """Parses JSON or YAML. Returns the tree and its duplicate keys. Raises: BadRequest."""
    if media_type == JSON or body.lstrip()[:1] == b"{":
        try:
            value, duplicates = load_json(body, _BODY, values_max)
        except NotJson:
            # A YAML document may begin with a brace without being JSON.
            if media_type == JSON:
                raise
        else:
            return value, _field_warnings("duplicate", duplicates)
    return _parse_yaml(body, values_max)


def _parse_yaml(body: bytes, values_max: int) -> tuple[Any, list[_FieldWarning]]:
    # Imported here, so that a server whose clients send no YAML spends no time on loading the YAML parser.
    from orchestra.objects.syntax.documents import read_value

    duplicates: list[TreeProblem] = []
    try:
        value = read_value(body, duplicates)
    except Unreadable as error:
        raise BadRequest(f"error decoding YAML: line {error.line}: {error}") from None
    check_depth_and_size(value, _BODY, values_max)
    return value, [
        (each.path, f'line {each.line}: key "{each.path[-1]}" already set in map') for each in duplicates
    ]


def _field_warnings(adjective: str, paths: list[TreePath]) -> list[_FieldWarning]:
    return [(path, f'{adjective} field "{render_path(path)}"') for path in paths]


def decode_object(
    media_type: str,
    body: bytes,
    type_: BodyType,
    values_max: int = Strategy.values_max,
    custom_version: "CustomVersion | None" = None,
) -> tuple[Any, list[str]]:
    """Decodes a body as a message of `type_`. Raises: BadRequest.

    Returns the object, and a warning for each unknown or duplicate field. For a custom object,
    `custom_version` is the version of its CustomResourceDefinition whose schema prunes and defaults it.
    """
    warnings: list[str] = []
    if media_type == PROTOBUF and custom_version is None:
        obj = _from_protobuf(body, type_, values_max)
    elif media_type in (JSON, YAML):
        tree, duplicates = _parse(media_type, body, values_max)
        if custom_version is not None and isinstance(tree, dict):
            _check_custom_type(tree, type_)
        obj, unknown = _from_tree(tree, type_)
        if custom_version is not None:
            field_warnings = duplicates + _field_warnings(
                "unknown", unknown + _check_custom_schema(custom_version, obj, type_)
            )
        else:
            field_warnings = _field_warnings("unknown", unknown) + duplicates
            if unknown and duplicates:
                field_warnings.sort(key=lambda each: _position_in_document(tree, each[0]))
        warnings = [warning for _, warning in field_warnings]
    else:
        raise unsupported_media_type(
            media_type, (JSON, YAML, PROTOBUF) if custom_version is None else (JSON, YAML)
        )
    if media_type != PROTOBUF and type_.kind == "CustomResourceDefinition" and custom_version is None:
        # A small CRD can be huge in memory: every nested schema is a protobuf message with dozens of fields,
        # which take memory even if unset. `count_values` includes that cost, so check the limit again.
        _check_value_count(type_, obj.SerializeToString(), values_max)
    # To Kubernetes, a field such as `workingDir: ""` is the same as no field.
    clear_zeros(obj)
    return obj, warnings


def _check_value_count(type_: BodyType, encoded: bytes, values_max: int) -> None:
    # Skip the count for a short body, assuming at most two values a byte.
    may_be_over = 2 * len(encoded) > values_max
    if may_be_over and count_values(type_.message.DESCRIPTOR, encoded, values_max) > values_max:
        raise too_many_values(_BODY, values_max)


def _check_custom_schema(
    version: "CustomVersion", obj: "custom.CustomObject", type_: BodyType
) -> list[TreePath]:
    """Checks a custom object against its version's schema, and returns the paths of its unknown fields.

    An object without problems gets its defaults in place. Raises: BadRequest for any other problem than an
    unknown field.
    """
    original_content = obj.content
    obj = version.set_type_fields(obj)
    problems = version.normalize(obj)
    if problems:
        # Undo `normalize`: this server's cached schema may be outdated, and would then drop valid fields.
        # The object is pruned again when the store writes it.
        obj.content = original_content
        obj.schemaHash = 0
    if errors := [each for each in problems if each.reason != UNKNOWN]:
        raise cannot_be_handled(type_, "; ".join(str(each.violation()) for each in errors[:10]))
    # The paths within metadata come last.
    paths = sorted((each.path for each in problems), key=lambda path: ("metadata" in path, render_path(path)))
    return paths[:_UNKNOWN_FIELDS_MAX]


def unsupported_media_type(media_type: str, accepted: tuple[str, ...]) -> UnsupportedMediaType:
    """Returns the error for a body whose media type is not among the accepted ones."""
    return UnsupportedMediaType(
        f"the body of the request was in an unknown format ({media_type[:100]}) "
        "- accepted media types include: " + ", ".join(accepted)
    )


def cannot_be_handled(type_: BodyType, why: str) -> BadRequest:
    """Returns the error for a body that is not a valid object of the type that the URL path names."""
    version = type_.api_version.rpartition("/")[2]
    return BadRequest(f'{type_.kind} in version "{version}" cannot be handled as a {type_.kind}: {why}')


def _position_in_document(tree: Any, path: TreePath) -> list[int]:
    """Returns a sort key for a field's position in its document. Kubernetes reports fields in that order."""
    position = []
    for step in path:
        if isinstance(tree, dict) and step in tree:
            position.append(list(tree).index(step))
        elif isinstance(tree, list) and isinstance(step, int) and 0 <= step < len(tree):
            position.append(step)
        else:
            break
        tree = tree[step]
    return position


def _from_tree(tree: Any, type_: BodyType) -> tuple[Any, list[TreePath]]:
    """Converts a tree to a message. Returns it and the paths of its unknown fields. Raises: BadRequest."""
    if not isinstance(tree, dict):
        raise cannot_be_handled(type_, "the body is not an object")
    _check_type(tree.pop("apiVersion", None), tree.pop("kind", None), type_)
    # `managedFields: []` asks to clear the managed fields, but protobuf cannot tell an empty list from a
    # missing one. So `with_explicit_reset` replaces it by `[{}]`, which means the same. A null in a list
    # becomes an empty item, such as "" or 0, as in Kubernetes.
    decoded = decode(type_.message, with_explicit_reset(tree), null_items=True)
    unknown = [each for each in decoded.problems if each.reason == UNKNOWN]
    # The decoder reports only a limited number of problems, so unknown fields may hide real errors. To find
    # those, decode again and ignore unknown fields.
    problems = (
        decode(type_.message, tree, strict=False, null_items=True).problems if unknown else decoded.problems
    )
    if problems:
        raise cannot_be_handled(type_, "; ".join(str(each.violation()) for each in problems[:10]))
    return decoded.message, [each.path for each in unknown[:_UNKNOWN_FIELDS_MAX]]


def _from_protobuf(body: bytes, type_: BodyType, values_max: int) -> Any:
    if not body.startswith(PROTOBUF_MAGIC):
        raise cannot_be_handled(type_, 'a body in protobuf begins with the bytes "k8s" and 0')
    try:
        envelope = Unknown.FromString(body[len(PROTOBUF_MAGIC) :])
        _check_type(envelope.typeMeta.apiVersion, envelope.typeMeta.kind, type_)
        raw = envelope.raw
        _check_value_count(type_, raw, values_max)
        return from_wire(type_.message, raw)
    except (DecodeError, ValueError) as error:
        raise cannot_be_handled(type_, f"the body is not valid protobuf: {error}") from None


def _check_custom_type(tree: dict[str, Any], type_: BodyType) -> None:
    """Rejects a custom object that lacks its kind or apiVersion, or has another kind than the URL path."""
    for field in ("kind", "apiVersion"):
        if not tree.get(field):
            word = "Kind" if field == "kind" else field
            why = f"Object '{word}' is missing"
            raise BadRequest(f"the object provided is unrecognized (must be of type {type_.kind}): {why}")
    if tree["kind"] != type_.kind and tree["apiVersion"] == type_.api_version:
        metadata = tree.get("metadata")
        name = metadata.get("name") if isinstance(metadata, dict) else None
        raise wrong_kind(tree["kind"], type_.kind, str(name or "")[:253])


def _check_type(api_version: object, kind: object, type_: BodyType) -> None:
    """Rejects a body whose kind or apiVersion differs from the URL path's. Both may be omitted."""
    if kind and kind != type_.kind:
        raise BadRequest(
            f"the kind in the data ({kind!s:.100}) does not match the expected kind ({type_.kind})"
        )
    # Clients send DeleteOptions with the apiVersion of the deleted object, and an Eviction as policy/v1beta1.
    if api_version and api_version != type_.api_version and type_.kind not in ("DeleteOptions", "Eviction"):
        raise BadRequest(
            f"the API version in the data ({api_version!s:.100}) does not match the expected API version "
            f"({type_.api_version})"
        )

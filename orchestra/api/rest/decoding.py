"""Turns the body of a request into an object, from JSON, YAML or Kubernetes' protobuf. Pure."""

from typing import TYPE_CHECKING, Any, Final

from google.protobuf.message import DecodeError

from orchestra.api.rest.formats import JSON, MAGIC, PROTOBUF, YAML, Type
from orchestra.api.rest.status import UnsupportedMediaType
from orchestra.base.errors import BadRequest, too_many_values
from orchestra.objects.codec import decode, render_path
from orchestra.objects.codec.problems import UNKNOWN
from orchestra.objects.codec.wire import count_values, from_wire
from orchestra.objects.codec.zero_values import clear_zeros
from orchestra.objects.generic.strict import wrong_kind
from orchestra.objects.ownership.recording import with_explicit_reset
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.syntax.json_values import NotJson, check_tree, load_json
from orchestra.objects.syntax.tree import TreePath, TreeProblem, Unreadable
from orchestra.pb.rest_v1_pb2 import Unknown

if TYPE_CHECKING:
    from orchestra.pb import custom

_REMARKS_MAX: Final = 100
_BODY: Final = "the request's body"

# An unknown or a repeated field, and what is said of it.
_Remark = tuple[TreePath, str]


def media_type(header: str) -> str:
    """Returns the type that a header Content-Type names. Without one, a body is JSON."""
    return header.partition(";")[0].strip().lower() or JSON


def read_tree(media: str, body: bytes, values_max: int) -> tuple[Any, list[str]]:
    """Parses the body of an apply. Returns it, and a remark for each repeated key. Raises: BadRequest."""
    value, repeated = _parsed(media, body, values_max)
    if repeated and body.lstrip()[:1] == b"{":
        # Kubernetes reads this JSON as YAML, so its remarks have lines.
        value, repeated = _parsed_yaml(body, values_max)
    return value, [remark for _, remark in repeated]


def check_json(media: str, body: bytes, values_max: int) -> None:
    """Raises BadRequest for a patch that is no JSON, or is beyond the limits."""
    # A JSON patch may have 10,000 operations, and each is four values.
    load_json(body, "the patch", max(values_max, 50_000) if "json-patch" in media else values_max)


def _parsed(media: str, body: bytes, values_max: int) -> tuple[Any, list[_Remark]]:
    if media == JSON or body.lstrip()[:1] == b"{":
        try:
            value, repeated = load_json(body, _BODY, values_max)
        except NotJson:
            # YAML has braces too.
            if media == JSON:
                raise
        else:
            return value, _remarks("duplicate", repeated)
    return _parsed_yaml(body, values_max)


def _parsed_yaml(body: bytes, values_max: int) -> tuple[Any, list[_Remark]]:
    # Imported here, because most clients send no YAML, and the first request should not wait for it.
    from orchestra.objects.syntax.documents import read_value

    repeated: list[TreeProblem] = []
    try:
        value = read_value(body, repeated)
    except Unreadable as error:
        raise BadRequest(f"error decoding YAML: line {error.line}: {error}") from None
    check_tree(value, _BODY, values_max)
    return value, [
        (each.path, f'line {each.line}: key "{each.path[-1]}" already set in map') for each in repeated
    ]


def _remarks(word: str, paths: list[TreePath]) -> list[_Remark]:
    return [(path, f'{word} field "{render_path(path)}"') for path in paths]


def decode_object(
    media: str, body: bytes, type_: Type, values_max: int = Strategy.values_max, form: Any = None
) -> tuple[Any, list[str]]:
    """Decodes an object. Returns it, and a remark for each unknown or repeated field. Raises: BadRequest.

    form: the version of a custom object, which prunes it.
    """
    remarks: list[str] = []
    if media == PROTOBUF and form is None:
        obj = _from_protobuf(body, type_, values_max)
    elif media in (JSON, YAML):
        tree, repeated = _parsed(media, body, values_max)
        if form is not None and isinstance(tree, dict):
            _check_custom_type(tree, type_)
        obj, unknown = _from_tree(tree, type_)
        if form is not None:
            found = repeated + _remarks("unknown", unknown + _pruned(form, obj, type_))
        else:
            found = _remarks("unknown", unknown) + repeated
            if unknown and repeated:
                found.sort(key=lambda each: _place(tree, each[0]))
        remarks = [remark for _, remark in found]
    else:
        raise unsupported(media, (JSON, YAML, PROTOBUF) if form is None else (JSON, YAML))
    if media != PROTOBUF and type_.kind == "CustomResourceDefinition" and form is None:
        # A schema counts as several values, and even copying too many of them is a long pause.
        _check_values(type_, obj.SerializeToString(), values_max)
    clear_zeros(obj)
    return obj, remarks


def _check_values(type_: Type, encoded: bytes, values_max: int) -> None:
    # No message has more values than twice its bytes.
    may_be_over = 2 * len(encoded) > values_max
    if may_be_over and count_values(type_.message.DESCRIPTOR, encoded, values_max) > values_max:
        raise too_many_values(_BODY, values_max)


def _pruned(form: Any, obj: "custom.CustomObject", type_: Type) -> list[TreePath]:
    """Makes a custom object one of its version. Returns the paths of its unknown fields."""
    sent = obj.content
    problems = form.normalize(form.adopt(obj))
    if problems:
        # The chain prunes it, by a newer schema if this master has lagged.
        obj.content = sent
        obj.schemaHash = 0
    if wrong := [each for each in problems if each.reason != UNKNOWN]:
        raise unhandled(type_, "; ".join(str(each.violation()) for each in wrong[:10]))
    paths = sorted((each.path for each in problems), key=lambda path: ("metadata" in path, render_path(path)))
    return paths[:_REMARKS_MAX]


def unsupported(media: str, accepted: tuple[str, ...]) -> UnsupportedMediaType:
    """Returns the error for a body of another type than these."""
    return UnsupportedMediaType(
        f"the body of the request was in an unknown format ({media[:100]}) - accepted media types include: "
        + ", ".join(accepted)
    )


def unhandled(type_: Type, why: str) -> BadRequest:
    """Returns the error for a body that is no object of the path's type, in Kubernetes' words."""
    version = type_.api_version.rpartition("/")[2]
    return BadRequest(f'{type_.kind} in version "{version}" cannot be handled as a {type_.kind}: {why}')


def _place(tree: Any, path: TreePath) -> list[int]:
    """Returns where a field stands in its document, because Kubernetes names fields in that order."""
    place = []
    for step in path:
        steps = list(tree) if isinstance(tree, dict) else range(len(tree) if isinstance(tree, list) else 0)
        if step not in steps:
            break
        place.append(steps.index(step))  # type: ignore[arg-type]
        tree = tree[step]
    return place


def _from_tree(tree: Any, type_: Type) -> tuple[Any, list[TreePath]]:
    if not isinstance(tree, dict):
        raise unhandled(type_, "the body is no object")
    _check_type(tree.pop("apiVersion", None), tree.pop("kind", None), type_)
    decoded = decode(type_.message, with_explicit_reset(tree), null_items=True)
    unknown = [each for each in decoded.problems if each.reason == UNKNOWN]
    # Many unknown fields may have used up the room for other mistakes.
    problems = (
        decode(type_.message, tree, strict=False, null_items=True).problems if unknown else decoded.problems
    )
    if problems:
        raise unhandled(type_, "; ".join(str(each.violation()) for each in problems[:10]))
    return decoded.message, [each.path for each in unknown[:_REMARKS_MAX]]


def _from_protobuf(body: bytes, type_: Type, values_max: int) -> Any:
    if not body.startswith(MAGIC):
        raise unhandled(type_, 'a body in protobuf begins with the bytes "k8s" and 0')
    try:
        envelope = Unknown.FromString(body[len(MAGIC) :])
        _check_type(envelope.typeMeta.apiVersion, envelope.typeMeta.kind, type_)
        raw = envelope.raw
        _check_values(type_, raw, values_max)
        return from_wire(type_.message, raw)
    except (DecodeError, ValueError) as error:
        raise unhandled(type_, f"the body is not valid protobuf: {error}") from None


def _check_custom_type(tree: dict[str, Any], type_: Type) -> None:
    """Refuses a custom object that does not state its type, or states another kind."""
    for field in ("kind", "apiVersion"):
        if not tree.get(field):
            word = "Kind" if field == "kind" else field
            why = f"Object '{word}' is missing"
            raise BadRequest(f"the object provided is unrecognized (must be of type {type_.kind}): {why}")
    if tree["kind"] != type_.kind and tree["apiVersion"] == type_.api_version:
        metadata = tree.get("metadata")
        name = metadata.get("name") if isinstance(metadata, dict) else None
        raise wrong_kind(tree["kind"], type_.kind, str(name or "")[:253])


def _check_type(api_version: Any, kind: Any, type_: Type) -> None:
    """Refuses a body that says that it is something else. One that says nothing is of the path's type."""
    if kind and kind != type_.kind:
        raise BadRequest(
            f"the kind in the data ({kind!s:.100}) does not match the expected kind ({type_.kind})"
        )
    # Clients send the options of a delete in the version of the object, and evictions in an older one.
    if api_version and api_version != type_.api_version and type_.kind not in ("DeleteOptions", "Eviction"):
        raise BadRequest(
            f"the API version in the data ({api_version!s:.100}) does not match the expected API version "
            f"({type_.api_version})"
        )

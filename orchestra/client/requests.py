"""Converts the kinds and objects that callers pass to `Client` to the fields of gRPC requests, and back.

Requests and responses carry an object in an envelope: the message `api.Object`, which has a `oneof` with a
field for each built-in kind, and the field `custom` for custom resources. Callers pass a custom resource as a
manifest (a dictionary), or as a `ParsedObject`.
"""

from collections.abc import Mapping
from typing import Any, cast

from orchestra.base.errors import BadRequest, invalid
from orchestra.client.custom_forms import from_message, to_message
from orchestra.client.types import kind_of_argument
from orchestra.objects.kinds import ApiObject, Kind, ObjectOrAnyT, kind_named, unwrap, wrap
from orchestra.objects.kinds.served import CustomKind, ParsedObject, is_custom
from orchestra.pb import api_v1_pb2 as api


def kind_fields(kind: Kind | str) -> dict[str, Any]:
    """Returns the request field that identifies a kind, as keyword arguments.

    A built-in kind is resolved here to its number in the enum `api.Kind`. A custom kind is sent as a name
    that includes its API group, such as `widgets.example.com`, for the server to resolve. Raises: NotFound.
    """
    if isinstance(kind, CustomKind):
        # This name also has the version, as in `widgets.v1.example.com`.
        return {"resource": kind.served.resource}
    # A custom kind's group always contains a dot, so PLURAL.GROUP has at least two. So do some built-in
    # names, such as `ingresses.networking.k8s.io`. `kind_named` finds only built-in kinds.
    if isinstance(kind, str) and kind.count(".") > 1 and kind_named(kind) is None:
        return {"resource": kind}
    return {"kind": kind_of_argument(kind).number}


def to_envelope(obj: ApiObject | Mapping[str, Any]) -> api.Object:
    """Copies an object or a manifest into an envelope. Raises: BadRequest or Invalid for a bad manifest."""
    if isinstance(obj, ParsedObject) or (isinstance(obj, Mapping) and is_custom(obj)):
        return api.Object(custom=to_message(obj))
    if isinstance(obj, Mapping):
        from orchestra.objects.codec import from_manifest

        decoded, violations = from_manifest(dict(obj))
        if decoded is None:
            raise BadRequest(f"the manifest names no known type: {', '.join(map(str, violations))}")
        if violations:
            raise invalid(obj["kind"], decoded.metadata.name, violations)
        return wrap(decoded)
    return wrap(obj)


def from_envelope(
    envelope: api.Object, like: ObjectOrAnyT | Kind[ObjectOrAnyT] | Mapping[str, Any] | str
) -> ObjectOrAnyT:
    """Returns the object in a response's envelope.

    `like` is the kind or the object that the caller has passed. A custom resource is returned as a
    ParsedObject if `like` is a ParsedObject or a CustomKind, and otherwise as a dictionary.
    """
    obj: ObjectOrAnyT
    if envelope.HasField("custom"):
        kind = like.custom_kind if isinstance(like, ParsedObject) else like
        obj = cast("ObjectOrAnyT", from_message(envelope.custom, kind))
    else:
        obj = unwrap(envelope)
    return obj

"""How requests name a kind and carry an object, and how responses give one back."""

from collections.abc import Mapping
from typing import Any, cast

from orchestra.base.errors import BadRequest, invalid
from orchestra.client.custom_forms import from_message, to_message
from orchestra.client.types import kind_of_argument
from orchestra.objects.kinds import ApiObject, Kind, ObjectOrAnyT, kind_named, unwrap, wrap
from orchestra.objects.kinds.served import CustomKind, ParsedObject, is_custom
from orchestra.pb import api_v1_pb2 as api


def naming(kind: Kind | str) -> dict[str, Any]:
    """The field of a request that names a kind.

    Only a name with a domain, as `widgets.example.com`, is left to the master. Raises: NotFound.
    """
    if isinstance(kind, CustomKind):
        return {"resource": kind.served.resource}
    if isinstance(kind, str) and kind.count(".") > 1 and kind_named(kind) is None:
        return {"resource": kind}
    return {"kind": kind_of_argument(kind).number}


def sent(obj: ApiObject | Mapping[str, Any]) -> api.Object:
    """A copy of the object for a request. Raises: BadRequest or Invalid for a wrong manifest."""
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


def received(
    envelope: api.Object, like: ObjectOrAnyT | Kind[ObjectOrAnyT] | Mapping[str, Any] | str
) -> ObjectOrAnyT:
    """The object of a response. `like` is the kind or the object that the caller has given."""
    obj: ObjectOrAnyT
    if envelope.HasField("custom"):
        kind = like.custom_kind if isinstance(like, ParsedObject) else like
        obj = cast("ObjectOrAnyT", from_message(envelope.custom, kind))
    else:
        obj = unwrap(envelope)
    return obj

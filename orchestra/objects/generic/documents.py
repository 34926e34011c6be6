"""Converts between stored objects and the JSON documents that admission webhooks and CEL expressions see.

Callers pass the resource that the webhook or admission policy asks for.
"""

from typing import TYPE_CHECKING, Any, cast

from orchestra.objects.codec import Decoded, decode, served_json
from orchestra.objects.codec.zero_values import clear_zeros
from orchestra.objects.kinds import ApiObject
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.objects.ownership.recording import with_explicit_reset

if TYPE_CHECKING:
    from orchestra.pb import custom


def document_of(resource: Resource, obj: ApiObject) -> dict[str, Any]:
    """Returns a stored object as the REST API serves it in `resource`, with apiVersion and kind.

    The exception is an object of a custom resource, which is not converted: its document has the object's own
    apiVersion, even if `resource` has another. The caller may change the result.
    """
    api_version = (
        resource.api_version if resource.stored.is_built_in else cast("custom.CustomObject", obj).apiVersion
    )
    return {
        "apiVersion": api_version,
        "kind": resource.kind,
        **served_json(resource.from_stored(with_expanded_fields(obj))),
    }


def object_of(resource: Resource, document: dict[str, Any], *, strict: bool = False) -> Decoded[Any]:
    """Decodes a document of `resource`. Returns the object in its stored version, and its field errors.

    It does not check apiVersion and kind. Of a custom object it checks only the metadata: the rest is pruned
    and validated when the object is written. With `strict`, an unknown field is an error too.

    Raises: BadRequest.
    """
    body = {name: value for name, value in document.items() if name not in ("apiVersion", "kind")}
    # Both `managedFields: []` and `[{}]` ask to clear the managed fields. Protobuf cannot distinguish an
    # empty list from a missing one, so `with_explicit_reset` replaces the first by the second.
    decoded = decode(resource.message, with_explicit_reset(body), strict=strict)
    clear_zeros(decoded.message)
    return Decoded(resource.to_stored(resource.set_type_fields(decoded.message)), decoded.problems)

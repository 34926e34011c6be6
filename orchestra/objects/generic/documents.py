"""Converts between stored objects and the JSON documents that admission webhooks and CEL expressions see.

A `form` is a built-in or custom kind in one API version, such as HorizontalPodAutoscaler in autoscaling/v1.
Callers pass the form that the webhook or admission policy asks for. `form.message` is its protobuf class.
`form.stored` is the same kind in the version in which it is stored, which may be another one.
`form.from_stored` and `form.to_stored` convert an object between the two versions.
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


def document_of(form: Resource, obj: ApiObject) -> dict[str, Any]:
    """Returns a stored object as the REST API serves it in `form`, with apiVersion and kind.

    The exception is an object of a custom resource, which is not converted: its document has the object's own
    apiVersion, even if `form` has another. The caller may change the result.
    """
    api_version = form.api_version if form.stored.is_built_in else cast("custom.CustomObject", obj).apiVersion
    # `with_expanded_fields` expands the managed fields, which the store keeps in a compact encoding.
    # `served_json` returns a dictionary with exactly the fields that Kubernetes' API server would write.
    return {
        "apiVersion": api_version,
        "kind": form.kind,
        **served_json(form.from_stored(with_expanded_fields(obj))),
    }


def object_of(form: Resource, document: dict[str, Any], *, strict: bool = False) -> Decoded[Any]:
    """Decodes a document in `form`. Returns the object in its stored version, and the errors in its fields.

    It does not check apiVersion and kind. Of a custom object it checks only the metadata: the rest is pruned
    and validated when the object is written. With `strict`, an unknown field is an error too.

    Raises: BadRequest.
    """
    body = {name: value for name, value in document.items() if name not in ("apiVersion", "kind")}
    # Both `managedFields: []` and `[{}]` ask to clear the managed fields. Protobuf cannot distinguish an
    # empty list from a missing one, so `with_explicit_reset` replaces the first by the second.
    decoded = decode(form.message, with_explicit_reset(body), strict=strict)
    # `clear_zeros` normalizes the message to what Kubernetes would see: for example, it unsets a field with a
    # zero value unless the field is a pointer in Go.
    clear_zeros(decoded.message)
    # All custom kinds share one message class, so `adopt` writes the form's apiVersion and kind into a custom
    # object. It returns a built-in object unchanged.
    return Decoded(form.to_stored(form.adopt(decoded.message)), decoded.problems)

"""Converts between stored objects and the JSON documents that admission webhooks and CEL expressions see.

`form` is a built-in or custom kind in the API version that the webhook or admission policy asks for, such as
HorizontalPodAutoscaler in autoscaling/v1. `form.message` is its protobuf class. The store may keep the kind
in another version, `form.stored`. `form.from_stored` and `form.to_stored` convert an object between the two.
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

    A custom object is not converted to the version of `form`: the document has the object's own apiVersion.
    The caller may change the result.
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
    """Decodes a document in `form`. Returns the object of the stored kind, and the decoding problems.

    It does not check apiVersion and kind. Of a custom object it checks only the metadata: the rest is pruned
    and validated when the object is written. With `strict`, unknown fields are problems too.

    Raises: BadRequest.
    """
    body = {name: value for name, value in document.items() if name not in ("apiVersion", "kind")}
    # `managedFields: []` asks to clear the managed fields. `with_explicit_reset` rewrites it as `[{}]`, which
    # means the same, because in protobuf an empty list cannot be distinguished from a missing one.
    decoded = decode(form.message, with_explicit_reset(body), strict=strict)
    # `clear_zeros` normalizes the message to what Kubernetes would see: for example, it unsets a field with a
    # zero value unless the field is a pointer in Go.
    clear_zeros(decoded.message)
    # For a custom object, `adopt` sets apiVersion and kind, because all custom kinds share one message class.
    return Decoded(form.to_stored(form.adopt(decoded.message)), decoded.problems)

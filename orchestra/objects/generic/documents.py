"""Any object, built in or custom, as the JSON of Kubernetes' API and back: what a webhook or CEL sees."""

from typing import TYPE_CHECKING, Any, cast

from orchestra.objects.codec import Decoded, decode, served_json
from orchestra.objects.codec.zero_values import clear_zeros
from orchestra.objects.kinds import ApiObject
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership.packing import public
from orchestra.objects.ownership.recording import with_visible_reset

if TYPE_CHECKING:
    from orchestra.pb import custom


def document_of(form: Resource, obj: ApiObject) -> dict[str, Any]:
    """An object of the stored kind as the REST API serves it in a form, with apiVersion and kind.

    A custom object keeps its own version: `ObjectStore.converted` gives it another one. The caller may change
    the result.
    """
    api_version = form.api_version if form.stored.is_built_in else cast("custom.CustomObject", obj).apiVersion
    return {"apiVersion": api_version, "kind": form.kind, **served_json(form.from_stored(public(obj)))}


def object_of(form: Resource, document: dict[str, Any], *, strict: bool = False) -> Decoded[Any]:
    """The object of the stored kind that a document in a form describes, and the document's mistakes.

    It does not check apiVersion and kind. Of a custom object it checks only the metadata: the chain prunes
    and validates the rest. strict: unknown fields are mistakes. Raises: BadRequest.
    """
    body = {name: value for name, value in document.items() if name not in ("apiVersion", "kind")}
    decoded = decode(form.message, with_visible_reset(body), strict=strict)
    clear_zeros(decoded.message)
    return Decoded(form.to_stored(form.adopt(decoded.message)), decoded.problems)

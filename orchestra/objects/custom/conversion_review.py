"""Builds the ConversionReview request for a custom kind's conversion webhook, and validates the response.

Source, also of the error messages:
k8s.io/apiextensions-apiserver/pkg/apiserver/conversion/webhook_converter.go.
"""

import json
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from orchestra.base import large_json
from orchestra.base.errors import BadRequest, OrchestraError
from orchestra.objects.codec import decode, served_text
from orchestra.objects.codec.content import encoded_content
from orchestra.objects.copying import copy_of
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.objects.syntax.json_values import check_depth_and_size
from orchestra.objects.syntax.tree import DOCUMENT_VALUES_MAX
from orchestra.objects.validation.metadata import validate_annotations, validate_labels
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import meta

if TYPE_CHECKING:
    from orchestra.pb import custom

_GROUP: Final = "apiextensions.k8s.io"
_VERSIONS: Final = ("v1", "v1beta1")
# The most JSON objects and lists in a response: twice the number of JSON values that one API object may have.
# It is checked before parsing, because a parsed response full of `{}` takes far more memory than its text.
_OBJECTS_AND_LISTS_MAX: Final = 2 * DOCUMENT_VALUES_MAX
# The most characters of a webhook's error message that are passed on.
_MESSAGE_LENGTH_MAX: Final = 2048


class ConversionError(OrchestraError):
    """A conversion failed. The caller puts `conversion webhook for KIND ` before the message."""


class ConversionReview:
    """One request to convert some objects to an apiVersion."""

    def __init__(
        self,
        webhook_versions: Sequence[str],
        uid: str,
        objects: "Sequence[custom.CustomObject]",
        desired_api_version: str,
    ) -> None:
        """Uses the first of the webhook's `conversionReviewVersions` that Orchestra supports."""
        self._version = next((version for version in webhook_versions if version in _VERSIONS), "")
        self._uid = uid
        self._objects = objects
        self._desired_api_version = desired_api_version

    def request(self) -> bytes:
        """Returns the request's body. Raises: ConversionError if the webhook supports no known version."""
        if not self._version:
            raise ConversionError("failed: no supported conversion review versions")
        request = {"uid": self._uid, "desiredAPIVersion": self._desired_api_version}
        head = {"kind": "ConversionReview", "apiVersion": f"{_GROUP}/{self._version}", "request": request}
        listed = b",".join(map(_object_json, self._objects))
        # The objects are already JSON. Splice them in before the two closing braces.
        return b'%b,"objects":[%b]}}' % (json.dumps(head).encode()[:-2], listed)

    def converted(self, response_body: bytes) -> "list[custom.CustomObject]":
        """Returns copies of the objects with the content, labels and annotations from the webhook's response.

        Raises: ConversionError.
        """
        documents = self._parse_response(response_body)
        if len(documents) != len(self._objects):
            raise ConversionError(f"returned {len(documents)} objects, expected {len(self._objects)}")
        results = []
        for index, (obj, document) in enumerate(zip(self._objects, documents, strict=True)):
            try:
                results.append(self._apply_result(obj, document))
            except BadRequest as error:
                position = f" at index {index}" if len(documents) > 1 else ""
                raise ConversionError(f"returned invalid object{position}: {error}") from None
        return results

    def _parse_response(self, response_body: bytes) -> list[Any]:
        """Validates the response's envelope, and returns its `convertedObjects`."""
        if response_body.count(b"{") + response_body.count(b"[") > _OBJECTS_AND_LISTS_MAX:
            raise ConversionError(
                f"failed: its answer has more than {_OBJECTS_AND_LISTS_MAX} objects and lists"
            )
        try:
            review = _as_dict(large_json.loads(response_body.decode(errors="replace")))
        except (ValueError, RecursionError) as error:
            raise ConversionError(f"failed: its answer is not JSON: {error!s:.200}") from None
        response = _as_dict(review.get("response"))
        is_v1 = self._version == "v1"
        actual = f"{review.get('apiVersion') or '/'!s:.100}, Kind={review.get('kind') or ''!s:.100}"
        expected = f"{_GROUP}/v1, Kind=ConversionReview"
        if is_v1 and actual != expected:
            raise ConversionError(f"failed: expected webhook response of {expected}, got {actual}")
        if not isinstance(review.get("response"), dict):
            raise ConversionError("failed: no response provided")
        uid = response.get("uid") or ""
        if is_v1 and uid != self._uid:
            raise ConversionError(f'failed: expected response.uid="{self._uid}", got "{uid!s:.100}"')
        result = _as_dict(response.get("result"))
        if (status := result.get("status") or "") != "Success":
            message = result.get("message") or f"response.result.status was '{status!s:.100}', not 'Success'"
            raise ConversionError(f"failed: {str(message)[:_MESSAGE_LENGTH_MAX]}")
        documents = response.get("convertedObjects")
        return documents if isinstance(documents, list) else []

    def _apply_result(self, obj: "custom.CustomObject", document: Any) -> "custom.CustomObject":
        """Validates the webhook's result for `obj`, and returns a converted copy. Raises: BadRequest."""
        if not isinstance(document, dict):
            raise BadRequest("it is no JSON object")
        # The metadata is exempt from these limits, because its managedFields repeat the content's structure a
        # few levels deeper.
        check_depth_and_size(document | {"metadata": None}, subject="it", values_max=DOCUMENT_VALUES_MAX)
        for label, field, wanted in (
            ("groupVersion", "apiVersion", self._desired_api_version),
            ("kind", "kind", obj.kind),
        ):
            if (got := document.get(field) or "") != wanted:
                raise BadRequest(f"invalid {label} (expected {wanted}, received {got!s:.100})")
        returned_metadata = _as_dict(document.get("metadata"))
        for label, field in (("name", "name"), ("namespace", "namespace"), ("UID", "uid")):
            got = returned_metadata.get(field) or ""
            wanted = getattr(obj.metadata, field)
            if got != wanted:
                raise BadRequest(f"must have the same {label}: {wanted} != {got!s:.253}")
        converted = copy_of(obj)
        _copy_labels_and_annotations(converted.metadata, returned_metadata)
        converted.apiVersion = self._desired_api_version
        converted.content = encoded_content(document)
        # The webhook's content has not been pruned or defaulted yet.
        converted.ClearField("schemaHash")
        return converted


def _object_json(obj: "custom.CustomObject") -> bytes:
    """Returns an object's JSON as clients see it, with apiVersion and kind."""
    head = json.dumps({"apiVersion": obj.apiVersion, "kind": obj.kind}).encode()
    return b"%b,%b" % (head[:-1], served_text(type(obj), with_expanded_fields(obj).SerializeToString())[1:])


def _as_dict(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def _copy_labels_and_annotations(metadata: meta.ObjectMeta, returned_metadata: dict[str, Any]) -> None:
    """Copies the labels and annotations, the only metadata that a webhook may change. Raises: BadRequest."""
    for field, validate in (("labels", validate_labels), ("annotations", validate_annotations)):
        values = getattr(metadata, field)
        if (returned_metadata.get(field) or {}) == dict(values):
            continue
        decoded = decode(meta.ObjectMeta, {field: returned_metadata.get(field)})
        errors = FieldErrors()
        validate(errors, getattr(decoded.message, field), f"metadata.{field}")
        violations = [each.violation(prefix="metadata") for each in decoded.problems] + errors.violations
        if violations:
            raise BadRequest(f"invalid metadata: {violations[0]}")
        values.clear()
        values.update(getattr(decoded.message, field))

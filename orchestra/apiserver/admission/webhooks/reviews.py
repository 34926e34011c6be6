"""Encodes the AdmissionReview for an admission webhook, and decodes and checks the webhook's response.

A response is untrusted input, so the sizes of all its parts are limited.
"""

import base64
import json
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from orchestra.base import large_json
from orchestra.base.errors import ApiError, BadRequest, Forbidden, TooManyRequests
from orchestra.objects.syntax.json_values import load_json

Json = dict[str, Any]

GROUP: Final = "admission.k8s.io"
# A response may have this many bytes plus twice the request's size, because some webhooks echo the request.
RESPONSE_BYTES: Final = 3 << 20
# JSON with more commas and opening brackets than this is not parsed: that would take too long.
JSON_DELIMITERS_MAX: Final = 300_000
ANNOTATIONS_MAX: Final = 64
WARNINGS_MAX: Final = 32
# As in Kubernetes, if the warnings together are longer than _WARNINGS_CHARS_MAX, each of them is truncated.
_WARNINGS_CHARS_MAX: Final = 4096
_CUT_WARNING_CHARS: Final = 256
# A denial's message, a warning and an annotation's value are each cut to this length.
_TEXT_CHARS_MAX: Final = 16 << 10
_CAUSES_MAX: Final = 64
_JSON_PATCH: Final = "JSONPatch"


class InvalidResponse(Exception):
    """A response is not a valid AdmissionReview. It counts as a failed call, so the failurePolicy applies."""


class ReviewResponse(NamedTuple):
    """The checked content of a webhook's response."""

    # None if the request is allowed.
    refusal: ApiError | None
    # A JSON patch as text, b"" for none.
    patch: bytes = b""
    warnings: Sequence[str] = ()
    # Audit annotations as (key, value).
    annotations: Sequence[tuple[str, str]] = ()


def review_version(accepted: Sequence[str]) -> str:
    """Returns the first of a webhook's admissionReviewVersions that Orchestra supports."""
    return next((each for each in accepted if each in ("v1", "v1beta1")), "v1")


def encode_review(version: str, uid: str, request: Json, obj: bytes, old: bytes) -> bytes:
    """Encodes an AdmissionReview. `obj` and `old` are the new and the old object, already encoded as JSON."""
    request = {"uid": uid, **request}
    review = {"kind": "AdmissionReview", "apiVersion": f"{GROUP}/{version}", "request": request}
    # Remove the two closing braces, to append the objects to `request` without encoding them again.
    head = json.dumps(review, separators=(",", ":")).encode()[:-2]
    return b'%b,"object":%b,"oldObject":%b}}' % (head, obj, old)


def decode_response(body: bytes, name: str, version: str, uid: str, *, is_mutating: bool) -> ReviewResponse:
    """Decodes the response of the webhook `name` to the review `uid`. Raises: InvalidResponse."""
    try:
        _check_delimiter_count(body, subject="the answer")
        review = large_json.loads(body.decode(errors="replace"))
    except (BadRequest, ValueError, RecursionError) as error:
        why = "it is nested too deeply" if isinstance(error, RecursionError) else error
        raise InvalidResponse(f"failed to call webhook: cannot read the answer: {why}") from None
    if not isinstance(review, dict):
        raise _invalid("the answer is no JSON object")
    response = _field(review, "response", dict)
    if review.get("response") is None:
        raise _invalid("webhook response was absent")
    try:
        patch = base64.b64decode(_field(response, "patch", str).replace("\n", ""), validate=True)
    except ValueError:
        raise _invalid("response.patch is not base64") from None
    if version == "v1":
        _check_v1(review, response, uid, bool(patch), is_mutating)
    annotations = list(_field(response, "auditAnnotations", dict).items())[:ANNOTATIONS_MAX]
    return ReviewResponse(
        None if _field(response, "allowed", bool) else _refusal(name, _field(response, "status", dict)),
        patch if is_mutating else b"",
        _warnings(_field(response, "warnings", list)),
        [(f"{name}/{_safe_string(key, chars_max=63)}", _safe_string(value)) for key, value in annotations],
    )


def parse_patch_operations(patch: bytes, values_max: int) -> list[Any]:
    """Parses a response's JSON patch of at most `values_max` JSON values. Raises: InvalidResponse."""
    try:
        _check_delimiter_count(patch, subject="the patch")
        operations, _duplicate_keys = load_json(patch, subject="the patch", values_max=values_max)
        if operations is not None and not (
            isinstance(operations, list) and all(isinstance(each, dict) for each in operations)
        ):
            raise BadRequest("a JSON patch is a list of operations")
    except BadRequest as error:
        raise InvalidResponse(f"received undecodable patch in webhook response: {error}") from None
    return operations or []


def _check_delimiter_count(data: bytes, subject: str) -> None:
    """Raises BadRequest if JSON text would take too long to parse. `subject` names the text in the error."""
    if len(data) > JSON_DELIMITERS_MAX and sum(map(data.count, (b",", b"[", b"{"))) > JSON_DELIMITERS_MAX:
        raise BadRequest(f"{subject} has more than {JSON_DELIMITERS_MAX} values")


def _check_v1(review: Json, response: Json, uid: str, has_patch: bool, is_mutating: bool) -> None:
    """Runs the checks that Kubernetes applies to a v1 response, but not to v1beta1.

    Raises: InvalidResponse.
    """
    if (response_uid := _field(response, "uid", str)) != uid:
        raise _invalid(f'expected response.uid="{uid}", got "{_safe_string(response_uid, chars_max=64)}"')
    api_version = _safe_string(_field(review, "apiVersion", str), chars_max=64)
    kind = _safe_string(_field(review, "kind", str), chars_max=64)
    if (api_version, kind) != (f"{GROUP}/v1", "AdmissionReview"):
        got = f"{api_version if '/' in api_version else f'/{api_version}'}, Kind={kind}"
        raise _invalid(f"expected webhook response of {GROUP}/v1, Kind=AdmissionReview, got {got}")
    patch_type = _field(response, "patchType", str)
    has_type = response.get("patchType") is not None
    if not is_mutating and (has_patch or has_type):
        raise _invalid(f"validating webhook may not return response.{'patch' if has_patch else 'patchType'}")
    if has_patch != has_type:
        given, missing = ("patch", "patchType") if has_patch else ("patchType", "patch")
        raise _invalid(f"webhook returned response.{given} but not response.{missing}")
    if has_patch and patch_type != _JSON_PATCH:
        raise InvalidResponse(f'unsupported patch type "{_safe_string(patch_type, chars_max=64)}"')


def _refusal(name: str, given: Json) -> ApiError:
    """Returns the error for a denial. `given` is the Status object in the webhook's response."""
    reason = _safe_string(_field(given, "reason", str), chars_max=1024)
    code = _field(given, "code", int)
    why = _safe_string(_field(given, "message", str)) or reason
    message = f'admission webhook "{name}" denied the request' + (
        f": {why}" if why else " without explanation"
    )
    status: Json = {"message": message, "reason": reason or None, "code": code if 400 <= code < 600 else 400}
    if details := _field(given, "details", dict):
        status["details"] = {
            **_string_fields(details, "name", "group", "kind", "uid"),
            "causes": [
                _string_fields(each, "reason", "message", "field")
                for each in _field(details, "causes", list)[:_CAUSES_MAX]
                if isinstance(each, dict)
            ],
            "retryAfterSeconds": min(max(_field(details, "retryAfterSeconds", int), 0), 3600) or None,
        }
    # Inside Orchestra, every denial is Forbidden, so that no controller mistakes a webhook's 404 or 409 for a
    # missing object or a conflict. The exception is 429, after which a node drain retries an eviction.
    error = (TooManyRequests if code == 429 else Forbidden)(message)
    # The REST API sends this Status to its client instead of the error's own code and reason.
    error.given_status = status
    return error


def _warnings(given: list[Any]) -> list[str]:
    """Returns the printable warnings, truncated so that they fit into HTTP headers."""
    texts = [text for text in map(_safe_string, given[:WARNINGS_MAX]) if text and text.isprintable()]
    if sum(map(len, texts)) > _WARNINGS_CHARS_MAX:
        return [each[:_CUT_WARNING_CHARS] for each in texts[: _WARNINGS_CHARS_MAX // _CUT_WARNING_CHARS]]
    return texts


def _field(holder: Mapping[str, Any], name: str, expected: type) -> Any:
    """Returns a field's value, or the zero value of its type if it is absent or null."""
    value = holder.get(name)
    if value is not None and type(value) is not expected:
        raise _invalid(f'the field "{name}" has the wrong type')
    return value or expected()


def _string_fields(holder: Json, *names: str) -> dict[str, str]:
    return {name: text for name in names if (text := _safe_string(_field(holder, name, str), 1024))}


def _safe_string(value: Any, chars_max: int = _TEXT_CHARS_MAX) -> str:
    """Truncates a string, and replaces lone surrogates, which cannot be encoded as UTF-8."""
    if not isinstance(value, str | None):
        raise _invalid("a warning or an annotation is no string")
    return (value or "")[:chars_max].encode(errors="replace").decode()


def _invalid(why: str) -> InvalidResponse:
    return InvalidResponse(f"received invalid webhook response: {why}")

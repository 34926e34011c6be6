"""Writes an AdmissionReview, and reads a webhook's answer within limits. Pure."""

import base64
import json
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from orchestra.base import large_json
from orchestra.base.errors import ApiError, BadRequest, Forbidden, TooManyRequests
from orchestra.objects.syntax.json_values import load_json

Json = dict[str, Any]

GROUP: Final = "admission.k8s.io"
# An answer may be this much longer than twice the review, which some webhooks send back.
ANSWER_BYTES: Final = 3 << 20
# JSON with more commas and opening brackets than this is not parsed: that would take too long.
MARKS_MAX: Final = 300_000
ANNOTATIONS_MAX: Final = 64
WARNINGS_MAX: Final = 32
# Warnings that are longer together are each cut, as in Kubernetes.
_WARNINGS_CHARS_MAX: Final = 4096
_CUT_WARNING_CHARS: Final = 256
_TEXT_CHARS_MAX: Final = 16 << 10
_CAUSES_MAX: Final = 64
_JSON_PATCH: Final = "JSONPatch"


class BadAnswer(Exception):
    """An answer is no valid review. It counts as a failed call, so the failure policy decides."""


class Verdict(NamedTuple):
    """What a webhook has answered."""

    # None if the request is allowed.
    refusal: ApiError | None
    # A JSON patch as text, b"" for none.
    patch: bytes = b""
    warnings: Sequence[str] = ()
    annotations: Sequence[tuple[str, str]] = ()


def review_version(accepted: Sequence[str]) -> str:
    """The first of a webhook's admissionReviewVersions that Orchestra speaks."""
    return next((each for each in accepted if each in ("v1", "v1beta1")), "v1")


def review_of(version: str, uid: str, request: Json, obj: bytes, old: bytes) -> bytes:
    """Encodes the review of a request, whose objects are JSON text."""
    request = {"uid": uid, **request}
    review = {"kind": "AdmissionReview", "apiVersion": f"{GROUP}/{version}", "request": request}
    head = json.dumps(review, separators=(",", ":")).encode()[:-2]
    return b'%b,"object":%b,"oldObject":%b}}' % (head, obj, old)


def verdict_of(answer: bytes, name: str, version: str, uid: str, *, is_mutating: bool) -> Verdict:
    """Reads the answer of the webhook `name` to the review `uid`. Raises: BadAnswer."""
    try:
        review = large_json.loads(_bounded(answer, "the answer").decode(errors="replace"))
    except (BadRequest, ValueError, RecursionError) as error:
        why = "it is nested too deeply" if isinstance(error, RecursionError) else error
        raise BadAnswer(f"failed to call webhook: cannot read the answer: {why}") from None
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
    return Verdict(
        None if _field(response, "allowed", bool) else _refusal(name, _field(response, "status", dict)),
        patch if is_mutating else b"",
        _warnings(_field(response, "warnings", list)),
        [(f"{name}/{_text(key, 63)}", _text(value)) for key, value in annotations],
    )


def operations_of(patch: bytes, values_max: int) -> list[Any]:
    """Parses a verdict's patch. Raises: BadAnswer."""
    try:
        operations, _ = load_json(_bounded(patch, "the patch"), "the patch", values_max)
        if operations is not None and not (
            isinstance(operations, list) and all(isinstance(each, dict) for each in operations)
        ):
            raise BadRequest("a JSON patch is a list of operations")
    except BadRequest as error:
        raise BadAnswer(f"received undecodable patch in webhook response: {error}") from None
    return operations or []


def _bounded(data: bytes, subject: str) -> bytes:
    if len(data) > MARKS_MAX and sum(map(data.count, (b",", b"[", b"{"))) > MARKS_MAX:
        raise BadRequest(f"{subject} has more than {MARKS_MAX} values")
    return data


def _check_v1(review: Json, response: Json, uid: str, has_patch: bool, is_mutating: bool) -> None:
    if (answered := _field(response, "uid", str)) != uid:
        raise _invalid(f'expected response.uid="{uid}", got "{_text(answered, 64)}"')
    api_version, kind = (_text(_field(review, each, str), 64) for each in ("apiVersion", "kind"))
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
        raise BadAnswer(f'unsupported patch type "{_text(patch_type, 64)}"')


def _refusal(name: str, given: Json) -> ApiError:
    """The error of a denial. REST sends its Status, with whatever code and reason the webhook has chosen."""
    reason = _text(_field(given, "reason", str), 1024)
    code = _field(given, "code", int)
    why = _text(_field(given, "message", str)) or reason
    message = f'admission webhook "{name}" denied the request' + (
        f": {why}" if why else " without explanation"
    )
    status: Json = {"message": message, "reason": reason or None, "code": code if 400 <= code < 600 else 400}
    if details := _field(given, "details", dict):
        status["details"] = {
            **_texts(details, "name", "group", "kind", "uid"),
            "causes": [
                _texts(each, "reason", "message", "field")
                for each in _field(details, "causes", list)[:_CAUSES_MAX]
                if isinstance(each, dict)
            ],
            "retryAfterSeconds": min(max(_field(details, "retryAfterSeconds", int), 0), 3600) or None,
        }
    # A drain tries again after 429. No other code may pass for a missing object or a conflict.
    error = (TooManyRequests if code == 429 else Forbidden)(message)
    error.given_status = status
    return error


def _warnings(given: list[Any]) -> list[str]:
    """The warnings that fit into headers and onto a terminal."""
    texts = [text for each in given[:WARNINGS_MAX] if (text := _text(each)) and text.isprintable()]
    if sum(map(len, texts)) > _WARNINGS_CHARS_MAX:
        return [each[:_CUT_WARNING_CHARS] for each in texts[: _WARNINGS_CHARS_MAX // _CUT_WARNING_CHARS]]
    return texts


def _field(holder: Mapping[str, Any], name: str, expected: type) -> Any:
    """The value of a field, or its type's zero if it is absent or null."""
    value = holder.get(name)
    if value is not None and type(value) is not expected:
        raise _invalid(f'the field "{name}" has the wrong type')
    return value or expected()


def _texts(holder: Json, *names: str) -> dict[str, str]:
    return {name: text for name in names if (text := _text(_field(holder, name, str), 1024))}


def _text(value: Any, chars_max: int = _TEXT_CHARS_MAX) -> str:
    """Bounds a text, and replaces half of a surrogate pair, which has no UTF-8 form."""
    if not isinstance(value, str | None):
        raise _invalid("a warning or an annotation is no string")
    return (value or "")[:chars_max].encode(errors="replace").decode()


def _invalid(why: str) -> BadAnswer:
    return BadAnswer(f"received invalid webhook response: {why}")

"""ConversionReview: the request to a conversion webhook, and the checks of its answer.

Source: k8s.io/apiextensions-apiserver/pkg/apiserver/conversion/webhook_converter.go, whose errors these are.
"""

import json
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from orchestra.base import large_json
from orchestra.base.errors import BadRequest, OrchestraError
from orchestra.objects.codec import decode
from orchestra.objects.codec.content import encoded_content
from orchestra.objects.codec.text import json_of
from orchestra.objects.copying import copy_of
from orchestra.objects.ownership.packing import public
from orchestra.objects.syntax.json_values import check_tree
from orchestra.objects.syntax.tree import VALUES_MAX
from orchestra.objects.validation.metadata import validate_annotations, validate_labels
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import meta

if TYPE_CHECKING:
    from orchestra.pb import custom

_GROUP: Final = "apiextensions.k8s.io"
_VERSIONS: Final = ("v1", "v1beta1")
# Parsed, the smallest object or list takes some twenty times its bytes.
_CONTAINERS_MAX: Final = 2 * VALUES_MAX
_QUOTED_CHARS: Final = 2048


class WrongAnswer(OrchestraError):
    """A webhook has not converted the objects. The message follows `conversion webhook for KIND `."""


class Review:
    """One request to convert some objects to an apiVersion."""

    def __init__(
        self, offered: Sequence[str], uid: str, objects: "Sequence[custom.CustomObject]", wanted: str
    ) -> None:
        """Makes the request, in the first version that the webhook has `offered` and that masters speak."""
        self._version = next((each for each in offered if each in _VERSIONS), "")
        self._uid = uid
        self._objects = objects
        self._wanted = wanted

    def request(self) -> bytes:
        """The body of the request. Raises: WrongAnswer if the webhook takes no known version."""
        if not self._version:
            raise WrongAnswer("failed: no supported conversion review versions")
        request = {"uid": self._uid, "desiredAPIVersion": self._wanted}
        head = {"kind": "ConversionReview", "apiVersion": f"{_GROUP}/{self._version}", "request": request}
        listed = b",".join(map(_typed, self._objects))
        return b'%b,"objects":[%b]}}' % (json.dumps(head).encode()[:-2], listed)

    def converted(self, answer: bytes) -> "list[custom.CustomObject]":
        """Copies of the objects with the answer's content, labels and annotations. Raises: WrongAnswer."""
        documents = self._documents(answer)
        if len(documents) != len(self._objects):
            raise WrongAnswer(f"returned {len(documents)} objects, expected {len(self._objects)}")
        found = []
        for index, (obj, document) in enumerate(zip(self._objects, documents, strict=True)):
            try:
                found.append(self._converted(obj, document))
            except BadRequest as error:
                raise WrongAnswer(
                    f"returned invalid object{f' at index {index}' * (len(documents) > 1)}: {error}"
                ) from None
        return found

    def _documents(self, answer: bytes) -> list[Any]:
        if answer.count(b"{") + answer.count(b"[") > _CONTAINERS_MAX:
            raise WrongAnswer(f"failed: its answer has more than {_CONTAINERS_MAX} objects and lists")
        try:
            review = _object(large_json.loads(answer.decode(errors="replace")))
        except (ValueError, RecursionError) as error:
            raise WrongAnswer(f"failed: its answer is not JSON: {error!s:.200}") from None
        response = _object(review.get("response"))
        is_v1 = self._version == "v1"
        stated = f"{review.get('apiVersion') or '/'!s:.100}, Kind={review.get('kind') or ''!s:.100}"
        if is_v1 and stated != (expected := f"{_GROUP}/v1, Kind=ConversionReview"):
            raise WrongAnswer(f"failed: expected webhook response of {expected}, got {stated}")
        if not isinstance(review.get("response"), dict):
            raise WrongAnswer("failed: no response provided")
        if is_v1 and (uid := response.get("uid") or "") != self._uid:
            raise WrongAnswer(f'failed: expected response.uid="{self._uid}", got "{uid!s:.100}"')
        result = _object(response.get("result"))
        if (status := result.get("status") or "") != "Success":
            why = result.get("message") or f"response.result.status was '{status!s:.100}', not 'Success'"
            raise WrongAnswer(f"failed: {str(why)[:_QUOTED_CHARS]}")
        documents = response.get("convertedObjects")
        return documents if isinstance(documents, list) else []

    def _converted(self, obj: "custom.CustomObject", document: Any) -> "custom.CustomObject":
        """The object that the webhook's `document` makes of `obj`. Raises: BadRequest."""
        if not isinstance(document, dict):
            raise BadRequest("it is no JSON object")
        # Managed fields are as large as the content, and some levels deeper.
        check_tree(document | {"metadata": None}, "it", VALUES_MAX)
        for word, field, wanted in (("groupVersion", "apiVersion", self._wanted), ("kind", "kind", obj.kind)):
            if (got := document.get(field) or "") != wanted:
                raise BadRequest(f"invalid {word} (expected {wanted}, received {got!s:.100})")
        given = _object(document.get("metadata"))
        for word, field in (("name", "name"), ("namespace", "namespace"), ("UID", "uid")):
            if (got := given.get(field) or "") != (wanted := getattr(obj.metadata, field)):
                raise BadRequest(f"must have the same {word}: {wanted} != {got!s:.253}")
        converted = copy_of(obj)
        _take_metadata(converted.metadata, given)
        converted.apiVersion, converted.content = self._wanted, encoded_content(document)
        converted.ClearField("schemaHash")
        return converted


def _typed(obj: "custom.CustomObject") -> bytes:
    head = json.dumps({"apiVersion": obj.apiVersion, "kind": obj.kind}).encode()
    return b"%b,%b" % (head[:-1], json_of(type(obj), public(obj).SerializeToString())[1:])


def _object(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def _take_metadata(metadata: meta.ObjectMeta, given: dict[str, Any]) -> None:
    """A conversion may change the labels and the annotations, and nothing else. Raises: BadRequest."""
    for field, validate in (("labels", validate_labels), ("annotations", validate_annotations)):
        values = getattr(metadata, field)
        if (given.get(field) or {}) == dict(values):
            continue
        decoded = decode(meta.ObjectMeta, {field: given.get(field)})
        errors = FieldErrors()
        validate(errors, getattr(decoded.message, field), f"metadata.{field}")
        for wrong in (*(each.violation("metadata") for each in decoded.problems), *errors.violations):
            raise BadRequest(f"invalid metadata: {wrong}")
        values.clear()
        values.update(getattr(decoded.message, field))

"""What a write of a custom object stores, and what refuses it, beyond the rules of all metadata.

Source: k8s.io/apiextensions-apiserver/pkg/registry/customresource. The objects are in the request's version.
"""

from typing import TYPE_CHECKING, Any

from orchestra.base import large_json
from orchestra.base.errors import Violation
from orchestra.objects.codec.content import content_of, encoded_content
from orchestra.objects.custom.version import Version
from orchestra.objects.validation.metadata import STANDARD_FINALIZERS

if TYPE_CHECKING:
    from orchestra.pb import custom


def with_status_of(content: bytes, source: bytes) -> bytes:
    """The content of an object with the status that another content has, or without one if that has none."""
    if content == source or (b'"status":' not in content and b'"status":' not in source):
        return content
    joined = _parsed(content)
    status = _parsed(source)
    joined.pop("status", None)
    if "status" in status:
        joined["status"] = status["status"]
    return encoded_content(joined)


def _parsed(content: bytes) -> dict[str, Any]:
    found: dict[str, Any] = large_json.loads(content or b"{}")
    return found


def violations(
    form: Version,
    new: "custom.CustomObject",
    old: "custom.CustomObject | None",
    *,
    status_only: bool,
    warnings: list[str],
) -> list[Violation]:
    """Checks an object against its schema and the paths of its scale. `warnings` gets what only warns."""
    document = _document(new)
    found = form.schema.validate(
        document, None if old is None else _document(old), status_only=status_only, warnings=warnings
    )
    if form.scale is not None:
        found += form.scale.violations(document, status_only=status_only)
    return found


def _document(obj: "custom.CustomObject") -> dict[str, Any]:
    """As much of an object as a schema can restrict."""
    metadata = {name: value for name in ("name", "generateName") if (value := getattr(obj.metadata, name))}
    return {"apiVersion": obj.apiVersion, "kind": obj.kind, "metadata": metadata, **content_of(obj)}


def finalizer_warnings(new: "custom.CustomObject", old: "custom.CustomObject | None") -> list[Violation]:
    """Only custom objects may have finalizers without a slash, and each new one gets a warning."""
    added = set(new.metadata.finalizers).difference(
        STANDARD_FINALIZERS, old.metadata.finalizers if old else ()
    )
    return [
        Violation(
            "metadata.finalizers",
            f'"{name}": prefer a domain-qualified finalizer name {"including a path (/) " * ("." in name)}to '
            "avoid accidental conflicts with other finalizer writers",
        )
        for name in sorted(added)
        if "/" not in name
    ]

"""The rules for writing a custom object, apart from the checks of metadata that apply to every kind.

They cover the status subresource, validation against the schema, and warnings about finalizers. The objects
must be in the request's API version.

Source: k8s.io/apiextensions-apiserver/pkg/registry/customresource.
"""

from typing import TYPE_CHECKING, Any

from orchestra.base import large_json
from orchestra.base.errors import Violation
from orchestra.objects.codec.content import content_of, encoded_content
from orchestra.objects.custom.version import CustomVersion
from orchestra.objects.validation.metadata import STANDARD_FINALIZERS

if TYPE_CHECKING:
    from orchestra.pb import custom


def with_status_of(content: bytes, source: bytes) -> bytes:
    """Returns `content` with its status replaced by that of `source`, or removed if `source` has none.

    Both arguments are the content of an object, as encoded JSON.
    """
    if content == source or (b'"status":' not in content and b'"status":' not in source):
        return content
    result = _parse_content(content)
    parsed_source = _parse_content(source)
    result.pop("status", None)
    if "status" in parsed_source:
        result["status"] = parsed_source["status"]
    return encoded_content(result)


def _parse_content(content: bytes) -> dict[str, Any]:
    parsed: dict[str, Any] = large_json.loads(content or b"{}")
    return parsed


def violations(
    crd_version: CustomVersion,
    new: "custom.CustomObject",
    old: "custom.CustomObject | None",
    *,
    status_only: bool,
    warnings: list[str],
) -> list[Violation]:
    """Validates an object against its schema and its scale subresource.

    `old` is None for a create. `status_only` is set for a write to the status subresource. A CEL rule that
    fails for a value that the update leaves unchanged is no violation: its message is appended to `warnings`.
    """
    document = _document_for_schema(new)
    errors = crd_version.schema.validate(
        document,
        None if old is None else _document_for_schema(old),
        status_only=status_only,
        warnings=warnings,
    )
    if crd_version.scale is not None:
        errors += crd_version.scale.violations(document, status_only=status_only)
    return errors


def _document_for_schema(obj: "custom.CustomObject") -> dict[str, Any]:
    """Returns the JSON that a schema can restrict. Of the metadata, that is only name and generateName."""
    metadata = {name: value for name in ("name", "generateName") if (value := getattr(obj.metadata, name))}
    return {"apiVersion": obj.apiVersion, "kind": obj.kind, "metadata": metadata, **content_of(obj)}


def finalizer_warnings(new: "custom.CustomObject", old: "custom.CustomObject | None") -> list[Violation]:
    """Warns about each added finalizer without a "/" in its name. For a built-in kind, that is an error."""
    added = set(new.metadata.finalizers).difference(
        STANDARD_FINALIZERS, old.metadata.finalizers if old else ()
    )
    warnings = []
    for name in sorted(added):
        if "/" not in name:
            path_hint = "including a path (/) " if "." in name else ""
            message = (
                f'"{name}": prefer a domain-qualified finalizer name {path_hint}to '
                "avoid accidental conflicts with other finalizer writers"
            )
            warnings.append(Violation("metadata.finalizers", message))
    return warnings

"""Prints objects as YAML and JSON."""

import json
from collections.abc import Callable, Sequence
from typing import Any

from orchestra.client.custom_forms import manifest_of
from orchestra.objects.codec import to_manifest
from orchestra.objects.kinds import ApiObject
from orchestra.objects.kinds.served import ParsedObject
from orchestra.objects.syntax.yaml_writer import yaml_text


def manifest(obj: ApiObject, *, managed_fields: bool = False) -> dict[str, Any]:
    """Returns the object as a manifest. It has metadata.managedFields only if `managed_fields` is set."""
    data = manifest_of(obj) if isinstance(obj, ParsedObject) else to_manifest(obj)
    if not managed_fields:
        data.get("metadata", {}).pop("managedFields", None)
    return data


def listed(manifests: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Manifests in one `kind: List`."""
    return {"apiVersion": "v1", "items": list(manifests), "kind": "List", "metadata": {"resourceVersion": ""}}


def json_text(data: Any) -> str:
    """JSON, indented as kubectl does."""
    return json.dumps(data, indent=4, sort_keys=True, ensure_ascii=False) + "\n"


STRUCTURED: dict[str, Callable[[Any], str]] = {"json": json_text, "yaml": yaml_text}

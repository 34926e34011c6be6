"""Converts objects to their JSON form, and formats data for `-o json` and `-o yaml`."""

import json
from collections.abc import Callable, Sequence
from typing import Any

from orchestra.client.custom_forms import manifest_of as custom_resource_to_manifest
from orchestra.objects.codec import to_manifest
from orchestra.objects.kinds import ApiObject
from orchestra.objects.kinds.served import ParsedObject
from orchestra.objects.syntax.yaml_writer import yaml_text


def manifest(obj: ApiObject, *, managed_fields: bool = False) -> dict[str, Any]:
    """Returns the object as a manifest. It has metadata.managedFields only if `managed_fields` is set."""
    data = custom_resource_to_manifest(obj) if isinstance(obj, ParsedObject) else to_manifest(obj)
    if not managed_fields:
        data.get("metadata", {}).pop("managedFields", None)
    return data


def as_list_manifest(manifests: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Wraps manifests in one `kind: List`."""
    return {"apiVersion": "v1", "items": list(manifests), "kind": "List", "metadata": {"resourceVersion": ""}}


def json_text(data: Any) -> str:
    """JSON, indented as kubectl does."""
    return json.dumps(data, indent=4, sort_keys=True, ensure_ascii=False) + "\n"


# The function that formats data, by the value of -o.
FORMATTERS: dict[str, Callable[[Any], str]] = {"json": json_text, "yaml": yaml_text}

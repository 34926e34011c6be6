"""Reads the manifest that `apply` has recorded in an object, which shows what its user has stated."""

import json
from typing import Any

from orchestra.objects.kinds import ApiObject
from orchestra.objects.ownership.last_applied import LAST_APPLIED


def applied_manifest(obj: ApiObject) -> Any:
    """Returns the manifest as JSON. It is None if there is none, or if a user has damaged it."""
    try:
        return json.loads(obj.metadata.annotations.get(LAST_APPLIED, "null"))
    except (ValueError, RecursionError):
        return None


def applied_container(manifest: Any, pod_spec_path: str, field: str, name: str) -> Any:
    """Returns a container of the list `field` in the pod spec at a path such as "spec", or None."""
    for key in (*pod_spec_path.split("."), field):
        manifest = manifest.get(key) if isinstance(manifest, dict) else None
    containers = manifest if isinstance(manifest, list) else []
    return next((each for each in containers if isinstance(each, dict) and each.get("name") == name), None)

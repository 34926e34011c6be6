"""The revisions of StatefulSets and DaemonSets.

A ControllerRevision holds a pod template as a strategic merge patch of its owner, as kubectl expects it.
"""

import json
from collections.abc import Iterable
from typing import Any, Final

from orchestra.objects.codec import decode, served_json
from orchestra.objects.kinds import ApiObject
from orchestra.pb import apps, core, meta

# On a revision, this label holds the hash that its name ends with. On a pod, it says which revision the pod
# was made from.
REVISION_LABEL: Final = "controller-revision-hash"
_ESCAPED_BY_GO: Final = {code: f"\\u{code:04x}" for code in map(ord, "<>&\u2028\u2029")}


def data_of(template: core.PodTemplateSpec) -> meta.RawExtension:
    """Returns the data of the revision that holds a template.

    It has the very bytes that Go would write, because kubectl finds a workload's revision by comparing them.
    """
    patch = {"spec": {"template": {"$patch": "replace", **served_json(template)}}}
    text = json.dumps(patch, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    return meta.RawExtension(raw=text.translate(_ESCAPED_BY_GO).encode())


def patch_in(revision: apps.ControllerRevision) -> dict[str, Any] | None:
    """The revision's data, None if it is no JSON object."""
    try:
        patch = json.loads(revision.data.raw)
    except (ValueError, RecursionError):
        return None
    return patch if isinstance(patch, dict) else None


def template_in(revision: apps.ControllerRevision) -> core.PodTemplateSpec | None:
    """Returns the revision's pod template, or None if it holds other data, as another program's may."""
    spec = (patch_in(revision) or {}).get("spec")
    template = spec.get("template") if isinstance(spec, dict) else None
    if not isinstance(template, dict):
        return None
    template.pop("$patch", None)
    decoded = decode(core.PodTemplateSpec, template, strict=False)
    return None if decoded.problems else decoded.message


def hash_of(revision: apps.ControllerRevision) -> str:
    """The hash of the revision's template."""
    return revision.metadata.labels.get(REVISION_LABEL) or revision.metadata.name.rpartition("-")[2]


def in_order(revisions: Iterable[apps.ControllerRevision]) -> list[apps.ControllerRevision]:
    """Sorts the oldest revision first."""
    return sorted(
        revisions, key=lambda r: (r.revision, r.metadata.creationTimestamp.seconds, r.metadata.name)
    )


def owned_revisions(
    owner: ApiObject, revisions: Iterable[apps.ControllerRevision]
) -> list[apps.ControllerRevision]:
    """The revisions that a workload controls, oldest first."""
    uid = owner.metadata.uid
    return in_order(
        r for r in revisions if any(o.controller and o.uid == uid for o in r.metadata.ownerReferences)
    )

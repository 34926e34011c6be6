"""Reads and writes ControllerRevisions, which hold the template history of StatefulSets and DaemonSets.

A ControllerRevision's data is a strategic merge patch that restores the workload's pod template, as kubectl
expects.
"""

from collections.abc import Iterable
from typing import Any, Final

from orchestra.base import large_json
from orchestra.objects.codec import decode, served_json
from orchestra.objects.kinds import ApiObject
from orchestra.pb import apps, core, meta

# On a revision, this label holds the hash that its name ends with. On a pod, it says which revision the pod
# was made from.
REVISION_LABEL: Final = "controller-revision-hash"
# A table for str.translate with the characters that Go's JSON encoder escapes and Python's does not.
_ESCAPED_BY_GO: Final = {code: f"\\u{code:04x}" for code in map(ord, "<>&\u2028\u2029")}
_encode_json: Final = large_json.encoder(sort_keys=True, ensure_ascii=False)


def revision_data(template: core.PodTemplateSpec) -> meta.RawExtension:
    """Returns the data of the revision that holds a template.

    The bytes must equal those that Kubernetes' Go code produces. kubectl encodes a workload's template
    itself, and finds the matching revision by comparing the bytes.
    """
    patch = {"spec": {"template": {"$patch": "replace", **served_json(template)}}}
    text = _encode_json(patch)
    return meta.RawExtension(raw=text.translate(_ESCAPED_BY_GO).encode())


def patch_in(revision: apps.ControllerRevision) -> dict[str, Any] | None:
    """Returns the revision's parsed data, or None if that is not a JSON object."""
    try:
        patch = large_json.loads(revision.data.raw)
    except (ValueError, RecursionError):
        return None
    return patch if isinstance(patch, dict) else None


def template_in(revision: apps.ControllerRevision) -> core.PodTemplateSpec | None:
    """Returns the revision's pod template, or None if it holds other data, as a third-party revision may."""
    spec = (patch_in(revision) or {}).get("spec")
    template = spec.get("template") if isinstance(spec, dict) else None
    if not isinstance(template, dict):
        return None
    template.pop("$patch", None)
    decoded = decode(core.PodTemplateSpec, template, strict=False)
    return None if decoded.problems else decoded.message


def hash_of(revision: apps.ControllerRevision) -> str:
    """Returns the hash of the revision's template, from its label or else from its name."""
    return revision.metadata.labels.get(REVISION_LABEL) or revision.metadata.name.rpartition("-")[2]


def oldest_first(revisions: Iterable[apps.ControllerRevision]) -> list[apps.ControllerRevision]:
    """Returns the revisions sorted by revision number, then by creation time and name."""
    return sorted(
        revisions,
        key=lambda each: (each.revision, each.metadata.creationTimestamp.seconds, each.metadata.name),
    )


def owned_revisions(
    owner: ApiObject, revisions: Iterable[apps.ControllerRevision]
) -> list[apps.ControllerRevision]:
    """Returns the revisions that a workload controls, oldest first."""
    uid = owner.metadata.uid
    return oldest_first(
        each
        for each in revisions
        if any(reference.controller and reference.uid == uid for reference in each.metadata.ownerReferences)
    )


def revision_of(pod: core.Pod) -> str:
    """Returns the revision that a pod was made from: its name for a StatefulSet, its hash for a DaemonSet."""
    return pod.metadata.labels.get(REVISION_LABEL, "")

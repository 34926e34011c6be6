"""Finds the names under `orchestra.dev/` in an object. It is cheap, since every write pays for it."""

import re
from collections.abc import Iterator, Mapping, MutableMapping
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, cast

from orchestra.objects import kinds, names
from orchestra.objects.codec.content import content_of
from orchestra.objects.kinds import ApiObject, Kind, kind_of
from orchestra.objects.network.gateways import GROUP
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.pb import core, meta

if TYPE_CHECKING:
    from orchestra.pb import apps, batch, custom, resource

# `selector` is a key by which a pod chooses its nodes.
Form = Literal["annotation", "label", "selector"]

# Our domain in any letter case, also with a dot in place of the slash.
_OWN_KEY: Final = re.compile(r"(?:[^/]*\.)?orchestra\.dev/|orchestra[._-]dev[._-][^/]*$", re.IGNORECASE)
# A mistake in the domain of these two would publish an application.
_ENDINGS: Final = ("exposure", "sign-in")
_SIMILARITY_MIN: Final = 0.8
# The groups of the custom kinds that Orchestra reads. A Gateway of another group, such as Istio's, is none.
_KNOWN_GROUPS: Final = (GROUP, "traefik.io", "traefik.containo.us")


class Usage(NamedTuple):
    """One occurrence of a name."""

    # The path of the map that has it, such as `spec.template.metadata.annotations`.
    path: str
    form: Form
    # The kind of the object that has it or will get it, or "" if that is unknown.
    kind: str
    key: str
    value: str


def is_own_key(key: str) -> bool:
    """Whether a key is under `orchestra.dev/`, or is evidently meant to be."""
    lowered = key.lower()
    if "orchestra" in lowered and _OWN_KEY.match(key):
        return True
    if not lowered.endswith(_ENDINGS):
        return False
    from difflib import SequenceMatcher

    meant = (f"orchestra.dev/{ending}" for ending in _ENDINGS)
    return any(SequenceMatcher(None, lowered[:64], each).ratio() >= _SIMILARITY_MIN for each in meant)


def usages_in(obj: ApiObject) -> list[Usage]:
    """Returns the names in an object's metadata, in its templates, and in its choice of nodes."""
    kind = kind_of(obj)
    found = [
        Usage(f"{prefix}metadata.{form}s", form, owner, key, entries[key])
        for prefix, owner, metadata in _metadata_in(obj, kind)
        for form, entries in _maps_of(metadata)
        for key in entries
        if is_own_key(key)
    ]
    if not kind.is_built_in:
        found += _in_custom_content(cast("custom.CustomObject", obj), kind)
    elif (pod := pod_in(obj)) is not None:
        found += _in_node_choice(pod.spec, f"{_pod_prefix(kind)}spec")
    return found


def remove(obj: ApiObject, usage: Usage) -> None:
    """Removes an annotation or a label from the metadata of an object or of one of its templates."""
    for prefix, _, metadata in _metadata_in(obj, kind_of(obj)):
        for form, entries in _maps_of(metadata):
            if usage.path == f"{prefix}metadata.{form}s":
                del entries[usage.key]


def pod_in(obj: ApiObject) -> core.Pod | core.PodTemplateSpec | None:
    """Returns a pod itself, or an object's pod template."""
    return obj if isinstance(obj, core.Pod) else strategy_of(kind_of(obj)).pod_template(obj)


def _maps_of(metadata: meta.ObjectMeta) -> tuple[tuple[Form, MutableMapping[str, str]], ...]:
    return ("annotation", metadata.annotations), ("label", metadata.labels)


def _pod_prefix(kind: Kind) -> str:
    if kind is kinds.CRON_JOB:
        return "spec.jobTemplate.spec.template."
    return {"Pod": "", "PodTemplate": "template."}.get(kind.kind, "spec.template.")


def _metadata_in(obj: ApiObject, kind: Kind) -> Iterator[tuple[str, str, meta.ObjectMeta]]:
    """Yields the object's metadata and its templates', each after its path's prefix and its kind."""
    is_known = kind.is_built_in or kind.group in _KNOWN_GROUPS
    yield "", kind.kind if is_known else f"{kind.kind}.{kind.group}", obj.metadata
    if kind is kinds.RESOURCE_CLAIM_TEMPLATE:
        yield "spec.", "ResourceClaim", cast("resource.ResourceClaimTemplate", obj).spec.metadata
    pod = pod_in(obj)
    if pod is None:
        return
    prefix = _pod_prefix(kind)
    if prefix:
        yield prefix, "Pod", pod.metadata
    for index, volume in enumerate(pod.spec.volumes):
        if volume.volumeSource.HasField("ephemeral"):
            path = f"{prefix}spec.volumes[{index}].ephemeral.volumeClaimTemplate."
            yield path, "PersistentVolumeClaim", volume.volumeSource.ephemeral.volumeClaimTemplate.metadata
    if kind is kinds.CRON_JOB:
        yield "spec.jobTemplate.", "Job", cast("batch.CronJob", obj).spec.jobTemplate.metadata
    elif kind is kinds.STATEFUL_SET:
        for index, claim in enumerate(cast("apps.StatefulSet", obj).spec.volumeClaimTemplates):
            yield f"spec.volumeClaimTemplates[{index}].", "PersistentVolumeClaim", claim.metadata


def _in_node_choice(spec: core.PodSpec, path: str) -> Iterator[Usage]:
    for key in filter(is_own_key, spec.nodeSelector):
        yield Usage(f"{path}.nodeSelector", "selector", "Node", key, "")
    if spec.HasField("affinity"):
        affinity = spec.affinity.nodeAffinity
        required = affinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms
        preferred = (each.preference for each in affinity.preferredDuringSchedulingIgnoredDuringExecution)
        keys = (each.key for term in (*required, *preferred) for each in term.matchExpressions)
        for key in filter(is_own_key, keys):
            yield Usage(f"{path}.affinity.nodeAffinity", "selector", "Node", key, "")


def _in_custom_content(obj: "custom.CustomObject", kind: Kind) -> Iterator[Usage]:
    """Yields the names in the maps of a custom object that are called like `annotations` or `podLabels`."""
    if b"orchestra.dev" not in obj.content.lower():
        return
    is_gateway = (kind.group, kind.kind) == (GROUP, "Gateway")
    pending = [(key, value) for key, value in content_of(obj).items() if key != "status"]
    while pending:
        path, value = pending.pop()
        if isinstance(value, list):
            pending += [(f"{path}[{index}]", item) for index, item in enumerate(value)]
        elif isinstance(value, dict) and path.lower().endswith(("annotations", "labels")):
            # A Gateway's Service gets them.
            owner = "Service" if is_gateway and path.startswith("spec.infrastructure.") else ""
            yield from _in_custom_map(value, path, owner)
        elif isinstance(value, dict):
            pending += [(f"{path}.{key}", member) for key, member in value.items()]


def _in_custom_map(entries: Mapping[str, object], path: str, owner: str) -> Iterator[Usage]:
    form: Form = "label" if path.lower().endswith("labels") else "annotation"
    for key in filter(is_own_key, entries):
        # A policy may have a pattern such as `orchestra.dev/*`.
        if names.qualified_name(key.lower()) is None:
            yield Usage(path, form, owner, key, str(entries[key]))

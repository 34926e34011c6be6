"""Compares pod templates, ignoring what the server has added to them.

The comparison decides whether a template is a new revision.
"""

from orchestra.base.memo import Memo
from orchestra.objects.codec.zero_values import same
from orchestra.objects.defaults import set_pod_defaults, set_pod_level_defaults
from orchestra.pb import core

HASH_LABEL = "pod-template-hash"


def same_template(one: core.PodTemplateSpec, other: core.PodTemplateSpec) -> bool:
    """Whether both templates result in equal pods.

    A resource request that equals its limit makes no difference, because a pod gets that request by default.
    """
    if one.spec == other.spec and bare_template(one) == bare_template(other):
        return True
    return _HAVE_SAME_PODS[
        one.SerializeToString(deterministic=True), other.SerializeToString(deterministic=True)
    ]


def _have_same_pods(templates: tuple[bytes, bytes]) -> tuple[bool, int]:
    """Returns whether two serialized templates result in equal pods, and their size."""
    one, other = map(core.PodTemplateSpec.FromString, templates)
    return same(comparable_pod(one), comparable_pod(other)), sum(map(len, templates))


# Each step of a rollout compares the new template with those of all earlier revisions.
_HAVE_SAME_PODS = Memo(_have_same_pods, bytes_max=256 << 10)


def comparable_pod(template: core.PodTemplateSpec) -> core.Pod:
    """Returns the template as a pod, with the defaults that the API server would give a new pod."""
    bare = bare_template(template)
    pod = core.Pod(metadata=bare.metadata, spec=bare.spec)
    set_pod_defaults(pod)
    set_pod_level_defaults(pod.spec)
    return pod


def bare_template(template: core.PodTemplateSpec) -> core.PodTemplateSpec:
    """Returns a copy of the template without the label pod-template-hash and without a creationTimestamp."""
    bare = core.PodTemplateSpec()
    bare.CopyFrom(template)
    bare.metadata.labels.pop(HASH_LABEL, None)
    bare.metadata.ClearField("creationTimestamp")
    return bare

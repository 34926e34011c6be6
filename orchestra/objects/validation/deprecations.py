"""Warnings about labels and annotations that Kubernetes has given up. Source: its pkg/api/{pod,node}."""

from collections.abc import Iterator

from orchestra.base.errors import Violation
from orchestra.objects.pods.restrictions import APP_ARMOR
from orchestra.objects.validation.pod_annotations import POD_SECCOMP, SECCOMP
from orchestra.pb import core

# Since which release each label of nodes is deprecated, and its successor.
_NODE_LABELS = {
    "beta.kubernetes.io/arch": ("1.14", "kubernetes.io/arch"),
    "beta.kubernetes.io/os": ("1.14", "kubernetes.io/os"),
    "beta.kubernetes.io/instance-type": ("1.17", "node.kubernetes.io/instance-type"),
    "failure-domain.beta.kubernetes.io/region": ("1.17", "topology.kubernetes.io/region"),
    "failure-domain.beta.kubernetes.io/zone": ("1.17", "topology.kubernetes.io/zone"),
    "node-role.kubernetes.io/master": ("", "node-role.kubernetes.io/control-plane"),
}
# By the beginning of an annotation of pods: what has become of it, and the field that replaces it.
_ANNOTATIONS = {
    "scheduler.alpha.kubernetes.io/critical-pod": ("non-functional in v1.16+", "priorityClassName"),
    "security.alpha.kubernetes.io/sysctls": ("non-functional in v1.11+", "sysctls"),
    "security.alpha.kubernetes.io/unsafe-sysctls": ("non-functional in v1.11+", "sysctls"),
    POD_SECCOMP: ("non-functional in v1.27+", "seccompProfile"),
    SECCOMP: ("non-functional in v1.27+", "seccompProfile"),
    APP_ARMOR: ("deprecated since v1.30", "appArmorProfile"),
}


def annotation_warnings(template: core.Pod | core.PodTemplateSpec, path: str) -> Iterator[Violation]:
    """Warns of each deprecated annotation, unless the pod also has the field that replaces it."""
    spec = template.spec
    contexts = {each.name: each.securityContext for each in (*spec.initContainers, *spec.containers)}
    for key in sorted(template.metadata.annotations):
        domain, _, container = key.partition("/")
        fate, field = _ANNOTATIONS.get(key) or _ANNOTATIONS.get(f"{domain}/") or ("", "")
        context = spec.securityContext if key == POD_SECCOMP else contexts.get(container)
        if fate and not getattr(getattr(context, field, None), "type", ""):
            yield Violation(f"{path}[{key}]", f'{fate}; use the "{field}" field instead')


def node_label_warnings(spec: core.PodSpec, path: str) -> Iterator[Violation]:
    """Warns of each deprecated label by which a pod chooses its nodes."""
    for key in sorted(spec.nodeSelector):
        if key in _NODE_LABELS:
            yield Violation(f"{path}.nodeSelector[{key}]", _advice(key))
    for at, key in _label_keys(spec, path):
        if key in _NODE_LABELS:
            yield Violation(at, f"{key} is {_advice(key)}")


def _label_keys(spec: core.PodSpec, path: str) -> Iterator[tuple[str, str]]:
    affinity, at = spec.affinity.nodeAffinity, f"{path}.affinity.nodeAffinity"
    terms = [
        (f"{at}.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[{index}]", term)
        for index, term in enumerate(
            affinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms
        )
    ] + [
        (f"{at}.preferredDuringSchedulingIgnoredDuringExecution[{index}].preference", term.preference)
        for index, term in enumerate(affinity.preferredDuringSchedulingIgnoredDuringExecution)
    ]
    for term_path, term in terms:
        for index, expression in enumerate(term.matchExpressions):
            yield f"{term_path}.matchExpressions[{index}].key", expression.key
    for index, constraint in enumerate(spec.topologySpreadConstraints):
        yield f"{path}.topologySpreadConstraints[{index}].topologyKey", constraint.topologyKey


def _advice(label: str) -> str:
    release, successor = _NODE_LABELS[label]
    since = release and f"deprecated since v{release}; "
    return f'{since}use "{successor}" instead'

"""Warnings about deprecated labels, annotations and volume types, with the same texts as in Kubernetes.

Source: Kubernetes' pkg/api/{pod,node,storage}.
"""

from collections.abc import Iterable, Iterator

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.pods.restrictions import (
    APP_ARMOR_ANNOTATION_PREFIX,
    CONTAINER_SECCOMP_PREFIX,
    POD_SECCOMP,
)
from orchestra.pb import core, meta

WARNING_BY_DEPRECATED_LABEL = {
    "beta.kubernetes.io/arch": 'deprecated since v1.14; use "kubernetes.io/arch" instead',
    "beta.kubernetes.io/os": 'deprecated since v1.14; use "kubernetes.io/os" instead',
    "beta.kubernetes.io/instance-type": (
        'deprecated since v1.17; use "node.kubernetes.io/instance-type" instead'
    ),
    "failure-domain.beta.kubernetes.io/region": (
        'deprecated since v1.17; use "topology.kubernetes.io/region" instead'
    ),
    "failure-domain.beta.kubernetes.io/zone": (
        'deprecated since v1.17; use "topology.kubernetes.io/zone" instead'
    ),
    "app.kubernetes.io/created-by": "deprecated since v1.9",
    "scheduler.alpha.kubernetes.io/preferAvoidPods": (
        "deprecated since v1.22; use Taints and Tolerations instead"
    ),
    "node-role.kubernetes.io/master": 'use "node-role.kubernetes.io/control-plane" instead',
}
# For each deprecated pod annotation, the start of its warning and the field that replaces it. A key that ends
# in a slash is a prefix, which a container's name follows.
_DEPRECATED_ANNOTATIONS = {
    "scheduler.alpha.kubernetes.io/critical-pod": ("non-functional in v1.16+", "priorityClassName"),
    "security.alpha.kubernetes.io/sysctls": ("non-functional in v1.11+", "sysctls"),
    "security.alpha.kubernetes.io/unsafe-sysctls": ("non-functional in v1.11+", "sysctls"),
    POD_SECCOMP: ("non-functional in v1.27+", "seccompProfile"),
    CONTAINER_SECCOMP_PREFIX: ("non-functional in v1.27+", "seccompProfile"),
    APP_ARMOR_ANNOTATION_PREFIX: ("deprecated since v1.30", "appArmorProfile"),
}
_REMOVED_VOLUMES = {
    "photonPersistentDisk": "deprecated in v1.11, non-functional in v1.16+",
    "gitRepo": "deprecated in v1.11, and disabled by default in v1.33+",
    "scaleIO": "deprecated in v1.16, non-functional in v1.22+",
    "flocker": "deprecated in v1.22, non-functional in v1.25+",
    "storageos": "deprecated in v1.22, non-functional in v1.25+",
    "quobyte": "deprecated in v1.22, non-functional in v1.25+",
    "glusterfs": "deprecated in v1.25, non-functional in v1.26+",
    "cephfs": "deprecated in v1.28, non-functional in v1.31+",
    "rbd": "deprecated in v1.28, non-functional in v1.31+",
}


def unavailable_volume_warning(path: str, field: str) -> Violation:
    """Returns the warning about a volume type, such as "rbd", that Orchestra does not implement."""
    if field not in _REMOVED_VOLUMES:
        return Violation(
            f"{path}.{field}", "no node provides such volumes: a pod that mounts it cannot start"
        )
    # Kubernetes' warning spells the field `storageos` as "storageOS".
    return Violation(f"{path}.{'storageOS' if field == 'storageos' else field}", _REMOVED_VOLUMES[field])


def deprecated_annotation_warnings(
    template: core.Pod | core.PodTemplateSpec, path: str
) -> Iterator[Violation]:
    """Warns of each deprecated annotation, except a seccomp or AppArmor one whose replacement is set too."""
    spec = template.spec
    contexts = {each.name: each.securityContext for each in (*spec.initContainers, *spec.containers)}
    for key in sorted(template.metadata.annotations):
        domain, _, container = key.partition("/")
        deprecation = _DEPRECATED_ANNOTATIONS.get(key) or _DEPRECATED_ANNOTATIONS.get(f"{domain}/")
        if deprecation is None:
            continue
        notice, field = deprecation
        context = spec.securityContext if key == POD_SECCOMP else contexts.get(container)
        # Only the replacements seccompProfile and appArmorProfile have a `type`, which is "" if they are
        # unset. For any other `field`, the warning is always given.
        replacement = getattr(context, field, None)
        if not getattr(replacement, "type", ""):
            yield Violation(f"{path}[{key}]", f'{notice}; use the "{field}" field instead')


def node_label_warnings(spec: core.PodSpec, path: str) -> Iterator[Violation]:
    """Warns of each deprecated label by which a pod chooses its nodes, and of invalid label values."""
    for key in sorted(spec.nodeSelector):
        if key in WARNING_BY_DEPRECATED_LABEL:
            yield Violation(f"{path}.nodeSelector[{key}]", WARNING_BY_DEPRECATED_LABEL[key])
    affinity = spec.affinity.nodeAffinity
    affinity_path = f"{path}.affinity.nodeAffinity"
    yield from node_selector_warnings(
        affinity.requiredDuringSchedulingIgnoredDuringExecution,
        f"{affinity_path}.requiredDuringSchedulingIgnoredDuringExecution",
    )
    for index, term in enumerate(affinity.preferredDuringSchedulingIgnoredDuringExecution):
        term_path = f"{affinity_path}.preferredDuringSchedulingIgnoredDuringExecution[{index}].preference"
        yield from expression_warnings(term.preference.matchExpressions, term_path)
        yield from _invalid_value_warnings(term.preference, term_path)
    for index, constraint in enumerate(spec.topologySpreadConstraints):
        yield from _key_warning(
            constraint.topologyKey, f"{path}.topologySpreadConstraints[{index}].topologyKey"
        )


def node_selector_warnings(selector: core.NodeSelector, path: str) -> Iterator[Violation]:
    """Warns of the deprecated labels in the required node affinity of a pod or a volume."""
    for index, term in enumerate(selector.nodeSelectorTerms):
        yield from expression_warnings(term.matchExpressions, f"{path}.nodeSelectorTerms[{index}]")


def expression_warnings(
    expressions: Iterable[core.NodeSelectorRequirement | meta.LabelSelectorRequirement], path: str
) -> Iterator[Violation]:
    """Warns of the deprecated labels in the matchExpressions of the selector at `path`."""
    for index, expression in enumerate(expressions):
        yield from _key_warning(expression.key, f"{path}.matchExpressions[{index}].key")


def _key_warning(key: str, path: str) -> Iterator[Violation]:
    if key in WARNING_BY_DEPRECATED_LABEL:
        yield Violation(path, f"{key} is {WARNING_BY_DEPRECATED_LABEL[key]}")


def _invalid_value_warnings(term: core.NodeSelectorTerm, path: str) -> Iterator[Violation]:
    for index, expression in enumerate(term.matchExpressions):
        for number, value in enumerate(expression.values):
            if problem := names.label_value(value):
                value_path = f"{path}.matchExpressions[{index}].values[{number}]"
                yield Violation(value_path, f"{value} is invalid, {problem}")

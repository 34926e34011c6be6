"""Names the field of a violation as Kubernetes does, for programs that read the causes of a Status.

Our own paths lead to the very value, so that the command line finds its line. Kubernetes often names the list
or the map around it, and has a few paths that are no fields at all.
"""

import re
from functools import cache
from typing import Final, NamedTuple

from orchestra.base.errors import Violation

_INVALID: Final = ("Invalid value", "FieldValueInvalid")
_REQUIRED: Final = ("Required value", "FieldValueRequired")


class _Rule(NamedTuple):
    """What Kubernetes has in the place of a part of a path."""

    # A regular expression, in which `.` is a dot, `[]` any index, and `[*]` any key.
    ours: str
    theirs: str
    # The rule holds only for messages that contain this, and for this kind.
    message: str = ""
    kind: str = ""
    # Kubernetes' phrase and reason, if they are not ours.
    reason: tuple[str, str] | None = None


# The rules apply in this order, each to the result of those before it.
_RULES: Final = (
    _Rule(r"^spec\S*", "spec", "pod updates may not change fields"),
    _Rule(r"^spec\S*", "spec", "updates to statefulset spec"),
    _Rule(r"^spec\S*", "spec", "spec is immutable after creation", "PersistentVolumeClaim"),
    _Rule("(.command)$", ".image", "a container without an image"),
    _Rule("(labels[*])$", r"\1", "supported values", reason=_INVALID),
    _Rule("(labels|matchLabels|nodeSelector|^spec.selector)[*]$", r"\1", "characters"),
    _Rule("(annotations)[*]$", r"\1", "name part"),
    _Rule("template.metadata.labels$", "template.labels", "characters"),
    _Rule("template.metadata.annotations", "template.annotations"),
    _Rule("(finalizers)[]$", r"\1", "name part"),
    _Rule(
        "(ownerReferences|envFrom|scopes|scopeSelector.matchExpressions)[](?=$|.(?!prefix|\\w+Ref))", r"\1"
    ),
    _Rule("(volumeMounts)[](?=.mountPropagation|.recursiveReadOnly)", r"\1"),
    _Rule("(volumeMounts)[](?=.subPath)", r"\1", "must"),
    _Rule("(httpHeaders)[].name$", r"\1"),
    _Rule("(resizePolicy[]).resourceName$", r"\1", "Duplicate"),
    _Rule(r"(resizePolicy)[].\w+$", r"\1"),
    _Rule("(resources.requests)[*]$", r"\1", "limit of"),
    _Rule("(sleep).seconds$", r"\1"),
    _Rule("(fieldPath)$", r"\1", "Unsupported", reason=_INVALID),
    _Rule("(downwardAPI).items[]", r"\1"),
    _Rule("(projected).sources[]$", r"\1", "conflicting"),
    _Rule("(projected).sources[].serviceAccountToken(?=.path)", r"\1"),
    _Rule("gcePersistentDisk(?=.)", "persistentDisk"),
    _Rule("(tolerations[]).value$", r"\1.operator"),
    _Rule("(schedulingGates[]).name$", r"\1", "value"),
    _Rule("namespaces[]$", "namespace"),
    _Rule("(topologySpreadConstraints[])$", r"\1.{topologyKey, whenUnsatisfiable}"),
    _Rule("(os).name$", r"\1", "Unsupported"),
    _Rule("^(spec.(?:strategy|updateStrategy)).type$", r"\1"),
    _Rule("^(spec.(?:updateStrategy|podManagementPolicy))$", r"\1", kind="StatefulSet", reason=_INVALID),
    _Rule("^(spec.updateStrategy.rollingUpdate)$", r"\1", kind="StatefulSet", reason=_INVALID),
    _Rule(r"^(spec.scope\S*)$", r"\1", "supported values", reason=_INVALID),
    _Rule("^(spec.scopeSelector.matchExpressions)$", r"\1.scopeName", "supported values"),
    _Rule("^(spec.scopeSelector.matchExpressions.values)$", r"\1", ": []:", reason=_REQUIRED),
    _Rule("^spec.clusterIP$", "spec.clusterIPs[0]", "Invalid"),
    _Rule("^spec.clusterIP$", "spec.clusterIPs"),
    _Rule("^spec.loadBalancerSourceRanges", "spec.LoadBalancerSourceRanges"),
    _Rule("^spec.taints", "metadata.taints", kind="Node"),
    _Rule("^spec.(nodeAffinity|volumeMode)$", r"\1", "immutable", "PersistentVolume"),
    _Rule("^scheduling.tolerations(?=[].)", "scheduling.tolerations.tolerations"),
)


@cache
def _pattern(ours: str) -> re.Pattern[str]:
    for short, long in ((".", r"\."), ("[]", r"\[\d+\]"), ("[*]", r"\[[^]]*\]")):
        ours = ours.replace(short, long)
    return re.compile(ours)


def as_in_kubernetes(kind: str, violation: Violation) -> Violation:
    """The violation of an object of this kind with Kubernetes' path and reason.

    The message ends with our own path if that says more.
    """
    path, message, reason = violation
    for rule in _RULES:
        if rule.message in violation.message and rule.kind in ("", kind):
            path, count = _pattern(rule.ours).subn(rule.theirs, path)
            if count and rule.reason and not message.startswith(rule.reason[0]):
                message = f"{rule.reason[0]}: {message.partition(': ')[2]}"
                reason = rule.reason[1]
    if len(path) < len(violation.path) and not message.startswith("Required"):
        message += f" (at {violation.path})"
    return Violation(path, message, reason)

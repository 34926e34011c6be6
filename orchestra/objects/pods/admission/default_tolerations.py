"""Admission of pods: adds the two default tolerations, and tells them apart from those that a user wrote.

In Kubernetes, these tolerations keep a pod on a not-ready or unreachable node for five minutes. Orchestra
adds them only so that pods look the same. The node lifecycle controller ignores the default one for
unreachable nodes, and replaces the pod after the master's --node-eviction-grace. It honors every explicit
toleration.
"""

from collections.abc import Sequence
from typing import Final

from orchestra.objects.pods import token_volume
from orchestra.pb import core

NOT_READY_TAINT: Final = "node.kubernetes.io/not-ready"
UNREACHABLE_TAINT: Final = "node.kubernetes.io/unreachable"
# Marks a pod whose author explicitly wrote a toleration that equals the default one for unreachable nodes.
WRITTEN: Final = "orchestra.dev/own-toleration"

_DEFAULTS: Final = tuple(
    core.Toleration(key=key, operator="Exists", effect="NoExecute", tolerationSeconds=300)
    for key in (NOT_READY_TAINT, UNREACHABLE_TAINT)
)
_OF_LOST_NODES: Final = _DEFAULTS[1]


def add_defaults(pod: core.Pod, old: core.Pod | None) -> None:
    """Adds the missing default tolerations, and annotates a pod that has an explicit copy of the default.

    `old` is the stored pod for an update, and None for a new pod.
    """
    given = pod.spec.tolerations[:]
    if old is None:
        # A new pod with a token volume is a copy of an admitted pod, so its tolerations came from admission.
        is_written = _OF_LOST_NODES in given and token_volume.named(pod.spec) is None
    else:
        is_written = WRITTEN in old.metadata.annotations or (
            _OF_LOST_NODES in given and _OF_LOST_NODES not in old.spec.tolerations[:]
        )
    if is_written:
        pod.metadata.annotations[WRITTEN] = UNREACHABLE_TAINT
    add_missing(pod, old)


def add_missing(pod: core.Pod, old: core.Pod | None) -> None:
    """Adds each default toleration for a taint that the pod does not tolerate yet.

    An update gets only the default tolerations that `old` has.
    """
    tolerations = pod.spec.tolerations
    given = tolerations[:]
    before = [] if old is None else old.spec.tolerations[:]
    for default in _DEFAULTS:
        is_covered = any(each.key in ("", default.key) and each.effect in ("", "NoExecute") for each in given)
        if not is_covered and (old is None or default in before):
            tolerations.append(default)


def written(pod: core.Pod) -> Sequence[core.Toleration]:
    """Returns the tolerations that decide how long the pod stays on an unreachable node."""
    spec = pod.spec
    # Admission sets each pod's ServiceAccount and priority. A pod that lacks either was created by Orchestra
    # 0.4.0, which added no default tolerations.
    if WRITTEN in pod.metadata.annotations or not (spec.serviceAccountName and spec.HasField("priority")):
        return spec.tolerations
    return [each for each in spec.tolerations if each != _OF_LOST_NODES]

"""Admission of pods: adds the two default tolerations, and tells them apart from those that a user wrote.

They keep a pod on a not-ready or unreachable node for five minutes. A request for fast failover, such as
--node-eviction-grace, overrides the default for unreachable nodes, but no toleration of the pod's author.
"""

from collections.abc import Sequence
from typing import Final

from orchestra.objects.pods import token_volume
from orchestra.pb import core

NOT_READY_TAINT: Final = "node.kubernetes.io/not-ready"
UNREACHABLE_TAINT: Final = "node.kubernetes.io/unreachable"
# This annotation marks a pod whose author wrote a toleration that equals the default for unreachable nodes.
# Only its presence matters here, not its value.
EXPLICIT_TOLERATION: Final = "orchestra.dev/own-toleration"

DEFAULT_SECONDS: Final = 300

_DEFAULTS: Final = tuple(
    core.Toleration(key=key, operator="Exists", effect="NoExecute", tolerationSeconds=DEFAULT_SECONDS)
    for key in (NOT_READY_TAINT, UNREACHABLE_TAINT)
)
DEFAULT_UNREACHABLE: Final = _DEFAULTS[1]


def add_defaults(pod: core.Pod, old: core.Pod | None) -> None:
    """Adds the missing default tolerations, and sets EXPLICIT_TOLERATION on a pod that needs it.

    `old` is the stored pod for an update, and None for a new pod.
    """
    existing = pod.spec.tolerations[:]
    if old is None:
        # A manifest from `kubectl get -o yaml` has the default tolerations, although no user wrote them. It
        # is recognized by the volume kube-api-access-…, which admission also added to the original pod.
        is_copy = token_volume.find_token_volume(pod.spec) is not None
        is_explicit = DEFAULT_UNREACHABLE in existing and not is_copy
    else:
        is_explicit = EXPLICIT_TOLERATION in old.metadata.annotations or (
            DEFAULT_UNREACHABLE in existing and DEFAULT_UNREACHABLE not in old.spec.tolerations[:]
        )
    if is_explicit:
        pod.metadata.annotations[EXPLICIT_TOLERATION] = UNREACHABLE_TAINT
    add_missing(pod, old)


def add_missing(pod: core.Pod, old: core.Pod | None) -> None:
    """Adds each default toleration for a taint that the pod does not tolerate yet.

    An update gets only the default tolerations that `old` has.
    """
    tolerations = pod.spec.tolerations
    existing = tolerations[:]
    old_tolerations = [] if old is None else old.spec.tolerations[:]
    for default in _DEFAULTS:
        is_covered = any(
            each.key in ("", default.key) and each.effect in ("", "NoExecute") for each in existing
        )
        if not is_covered and (old is None or default in old_tolerations):
            tolerations.append(default)


def own_tolerations(pod: core.Pod) -> Sequence[core.Toleration]:
    """Returns the pod's tolerations, without the one for unreachable nodes if admission has added it."""
    spec = pod.spec
    if EXPLICIT_TOLERATION in pod.metadata.annotations:
        return spec.tolerations
    return [each for each in spec.tolerations if each != DEFAULT_UNREACHABLE]

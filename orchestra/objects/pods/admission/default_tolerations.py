"""The two tolerations that every new pod gets, and how they are told from those that its author wrote.

In Kubernetes they keep a pod on a lost node for five minutes. Here they only make the pod look the same: its
replacement starts after the master's --node-eviction-grace. An author's toleration holds as it is written.
"""

from collections.abc import Sequence
from typing import Final

from orchestra.objects.pods import token_volume
from orchestra.pb import core

NOT_READY_TAINT: Final = "node.kubernetes.io/not-ready"
UNREACHABLE_TAINT: Final = "node.kubernetes.io/unreachable"
# A pod has this annotation if its author wrote a toleration of lost nodes that equals the default one.
WRITTEN: Final = "orchestra.dev/own-toleration"

_DEFAULTS: Final = tuple(
    core.Toleration(key=key, operator="Exists", effect="NoExecute", tolerationSeconds=300)
    for key in (NOT_READY_TAINT, UNREACHABLE_TAINT)
)
_OF_LOST_NODES: Final = _DEFAULTS[1]


def add_defaults(pod: core.Pod, old: core.Pod | None) -> None:
    """Notes whether the pod's author has written a default toleration, and adds the missing ones."""
    given = pod.spec.tolerations[:]
    if old is None:
        # A copy of another pod comes with all that admission gave to that one.
        is_written = _OF_LOST_NODES in given and token_volume.named(pod.spec) is None
    else:
        is_written = WRITTEN in old.metadata.annotations or (
            _OF_LOST_NODES in given and _OF_LOST_NODES not in old.spec.tolerations[:]
        )
    if is_written:
        pod.metadata.annotations[WRITTEN] = UNREACHABLE_TAINT
    add_missing(pod, old)


def add_missing(pod: core.Pod, old: core.Pod | None) -> None:
    """Adds the default tolerations that the pod has no own ones for. An update gets only those of `old`."""
    tolerations = pod.spec.tolerations
    given = tolerations[:]
    before = [] if old is None else old.spec.tolerations[:]
    for default in _DEFAULTS:
        is_covered = any(each.key in ("", default.key) and each.effect in ("", "NoExecute") for each in given)
        if not is_covered and (old is None or default in before):
            tolerations.append(default)


def written(pod: core.Pod) -> Sequence[core.Toleration]:
    """The tolerations that decide how long the pod stays on a lost node."""
    spec = pod.spec
    # Admission gives each pod an account and a priority. One that lacks either is from 0.4.0.
    if WRITTEN in pod.metadata.annotations or not (spec.serviceAccountName and spec.HasField("priority")):
        return spec.tolerations
    return [each for each in spec.tolerations if each != _OF_LOST_NODES]

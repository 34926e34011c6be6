"""Reports whether the replica of a replicated volume is up to date, and why the volume cannot fail over.

When the volume's pods have stopped, one *last copy* makes the replica complete. A node that is going down
waits for that copy.

The control plane writes two annotations on the volume, REPLICA_STATE and NO_FAILOVER.
"""

from collections.abc import Iterable
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.objects import volumes
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.volumes.copies import read_copies
from orchestra.pb import core, storage

# This annotation has the state of the replica, which is one of the three values below.
REPLICA_STATE: Final = "orchestra.dev/replica"
# Pods are running, so a crash of the node would lose their writes since the most recent copy.
AGEING: Final = "ageing"
# The pods or their node have stopped cleanly, but the last copy is not made yet. No failover happens in this
# state.
OWED: Final = "owed"
# The replica is complete: no pod has run since the most recent copy began.
WHOLE: Final = "whole"
# This annotation explains why the volume does not fail over, or would not if its node were lost.
NO_FAILOVER: Final = "orchestra.dev/no-failover"


def lacks_last_copy(volume: storage.PersistentVolume) -> bool:
    """Whether a replicated volume may have data that is missing from its replica."""
    state = volume.metadata.annotations.get(REPLICA_STATE, WHOLE)
    return state != WHOLE and not volumes.is_marked_for_erasure(volume)


def why_no_last_copy(volume: storage.PersistentVolume) -> str:
    """Returns why it is useless to wait for a volume's last copy, or "" if the copy can be expected."""
    try:
        copies = read_copies(volume)
    except BadRequest as error:
        return error.message
    if copies.problem:
        return copies.problem
    # A task, such as a move, holds the volume only until the task ends, so then it is still worth waiting.
    return "" if copies.task else volumes.why_held(volume)


def claim_of(volume: storage.PersistentVolume) -> tuple[str, str]:
    """Returns the namespace and the name of a volume's claim."""
    return volume.spec.claimRef.namespace, volume.spec.claimRef.name


def volumes_due_for_last_copy(
    all_volumes: Iterable[storage.PersistentVolume], node: str, pods: Iterable[core.Pod]
) -> list[storage.PersistentVolume]:
    """Returns the volumes stored on `node` that lack their last copy, and that none of its `pods` uses."""
    running = [pod for pod in pods if pod.status.phase not in FINISHED]
    used = {(pod.metadata.namespace, name) for pod in running for name in volumes.claim_names(pod)}
    unused = [
        volume for volume in all_volumes if volumes.node_of(volume) == node and claim_of(volume) not in used
    ]
    return list(filter(lacks_last_copy, unused))


def awaited_copies(
    all_volumes: Iterable[storage.PersistentVolume], node: str, pods: Iterable[core.Pod]
) -> list[storage.PersistentVolume]:
    """Returns the volumes whose last copy is due and can succeed. The node should stay up for these."""
    return [
        volume
        for volume in volumes_due_for_last_copy(all_volumes, node, pods)
        if not why_no_last_copy(volume)
    ]

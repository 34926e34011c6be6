"""What a failover of a replicated volume would lose, and what keeps it from one.

The leading master keeps both in annotations of the volume. They are not in the record of copies, because
programs of 0.4.0 refuse a record with fields that they do not know.
"""

from collections.abc import Iterable
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.objects import volumes
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.volumes.copies import read_copies
from orchestra.pb import core, storage

# The value of this annotation is one of the three below.
STANDING: Final = "orchestra.dev/replica"
# Pods run, so a crash of the node loses what they have written since the last copy.
AGEING: Final = "ageing"
# Pods or their node have stopped in good order, and no copy has been made since. There is no failover.
OWED: Final = "owed"
# No pod has run since the last copy began.
WHOLE: Final = "whole"
# Why the volume does not fail over, or would not.
NO_FAILOVER: Final = "orchestra.dev/no-failover"


def lacks_last_copy(volume: storage.PersistentVolume) -> bool:
    """Whether a replicated volume may have data that its replica has not."""
    return volume.metadata.annotations.get(STANDING, WHOLE) != WHOLE and not volumes.is_to_erase(volume)


def why_no_last_copy(volume: storage.PersistentVolume) -> str:
    """Why it is useless to wait for a volume's last copy; "" if it is not."""
    try:
        copies = read_copies(volume)
    except BadRequest as error:
        return error.message
    return copies.problem or ("" if copies.task else volumes.why_held(volume))


def claim_of(volume: storage.PersistentVolume) -> tuple[str, str]:
    """The namespace and the name of a volume's claim."""
    return volume.spec.claimRef.namespace, volume.spec.claimRef.name


def left_uncopied(
    found: Iterable[storage.PersistentVolume], node: str, pods: Iterable[core.Pod]
) -> list[storage.PersistentVolume]:
    """The volumes on a node that lack their last copy, and that none of the node's `pods` uses any more."""
    running = [pod for pod in pods if pod.status.phase not in FINISHED]
    used = {(pod.metadata.namespace, name) for pod in running for name in volumes.claim_names(pod)}
    here = [volume for volume in found if volumes.node_of(volume) == node and claim_of(volume) not in used]
    return list(filter(lacks_last_copy, here))


def awaited_copies(
    found: Iterable[storage.PersistentVolume], node: str, pods: Iterable[core.Pod]
) -> list[storage.PersistentVolume]:
    """Those of `left_uncopied` for which the node should stay on."""
    return [volume for volume in left_uncopied(found, node, pods) if not why_no_last_copy(volume)]

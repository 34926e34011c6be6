"""The final step of `orchestra drain`: waits until the replicas of the node's volumes are up to date.

A replicated volume is copied periodically to another node. Its "last copy" is the one that is made after its
pods have stopped. Only with that copy can the volume fail over to the other node without losing data. Until
then, its pods cannot start on another node.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from orchestra.base.errors import Forbidden, NotFound, NotSupported
from orchestra.client.client import Client
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, POD
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.volumes.failover_readiness import (
    claim_of,
    lacks_last_copy,
    volumes_due_for_last_copy,
    why_no_last_copy,
)

# The pause between polls is 0.1 s at first (twice the first value), and doubles up to 2 s.
_POLL_SECONDS: Final = (0.05, 2.0)


async def wait_for_last_copies(
    client: Client, node: str, waiting: dict[str, str], warn: Callable[[str], None]
) -> None:
    """Returns when no last copy is under way, and warns of each that has failed. Raises: ApiError.

    `waiting` is an output parameter, from which the caller builds its error message if it times out. After
    each poll, it has one entry {"the last copy of claim NAMESPACE/NAME": "it is under way"} per unfinished
    copy.
    """
    pause, pause_max = _POLL_SECONDS
    reported = set[str]()
    while True:
        problems = await _claims_without_last_copy(client, node)
        waiting.clear()
        for name, problem in problems.items():
            if not problem:
                waiting[f"the last copy of claim {name}"] = "it is under way"
        if not waiting:
            break
        for description in sorted(waiting.keys() - reported):
            reported.add(description)
            warn(f"waiting for {description}")
        pause = min(pause * 2, pause_max)
        await asyncio.sleep(pause)
    for name, problem in problems.items():
        warn(f"Warning: claim {name} has no last copy, so its pods wait for node {node}: {problem}")


async def _claims_without_last_copy(client: Client, node: str) -> dict[str, str]:
    """Returns the PersistentVolumeClaims (namespace/name) on the node that lack their last copy.

    Each is mapped to the reason why no copy will be made, or to "" if the copy is under way.
    """
    try:
        # These are the replicated volumes that may have data which is missing from their replicas.
        unsynced = list(filter(lacks_last_copy, (await client.list(PERSISTENT_VOLUME)).items))
        if not unsynced:
            return {}
        node_problem = "" if is_ready(await client.get(NODE, "", node)) else "the node is not ready"
    except (Forbidden, NotFound, NotSupported):
        # The state cannot be read, so do not wait. That is safe, because the control plane itself does not
        # fail a volume over before it has its last copy.
        return {}
    pods = (await client.list(POD, "", fields=f"spec.nodeName={node}")).items
    # A volume is due for its last copy if it is stored on this node, and no unfinished pod there uses it.
    return {
        "/".join(claim_of(each)): why_no_last_copy(each) or node_problem
        for each in volumes_due_for_last_copy(unsynced, node, pods)
    }


# The name of `wait_for_last_copies` in an earlier release, kept so that programs which import it still work.
last_copies = wait_for_last_copies

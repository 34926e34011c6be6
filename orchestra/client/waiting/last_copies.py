"""Waits until the replicas of a drained node's volumes have all that its pods have written."""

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
    left_uncopied,
    why_no_last_copy,
)

_POLL_SECONDS: Final = (0.05, 2.0)


async def last_copies(
    client: Client, node: str, waiting: dict[str, str], warn: Callable[[str], None]
) -> None:
    """Returns when no last copy is under way, and warns of each that has failed.

    `waiting` has an entry for each copy meanwhile. Raises: ApiError.
    """
    pause = _POLL_SECONDS[0]
    said = set[str]()
    while True:
        left = await _left(client, node)
        waiting.clear()
        waiting.update(
            {f"the last copy of claim {name}": "it is under way" for name in left if not left[name]}
        )
        if not waiting:
            break
        for what in sorted(waiting.keys() - said):
            said.add(what)
            warn(f"waiting for {what}")
        await asyncio.sleep(pause := min(pause * 2, _POLL_SECONDS[1]))
    for name, why in left.items():
        warn(f"Warning: claim {name} has no last copy, so its pods wait for node {node}: {why}")


async def _left(client: Client, node: str) -> dict[str, str]:
    """Maps each claim that lacks its last copy to why it gets none, or to "" if it does."""
    try:
        found = list(filter(lacks_last_copy, (await client.list(PERSISTENT_VOLUME, "")).items))
        if not found:
            return {}
        away = "" if is_ready(await client.get(NODE, "", node)) else "the node is not ready"
    except (Forbidden, NotFound, NotSupported):
        # Nothing is lost without this wait: a volume that lacks its last copy does not fail over.
        return {}
    pods = (await client.list(POD, "", fields=f"spec.nodeName={node}")).items
    return {
        "/".join(claim_of(each)): why_no_last_copy(each) or away for each in left_uncopied(found, node, pods)
    }

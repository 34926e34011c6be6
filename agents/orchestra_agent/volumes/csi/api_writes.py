"""Changes an API object with the node's credentials, and repeats the change after a conflict."""

from collections.abc import Callable
from typing import Final

from orchestra.base.errors import Conflict
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import Kind, ObjectT
from orchestra_agent.volumes.csi.credentials import API_SECONDS
from orchestra_agent.volumes.csi.dependencies import CsiDependencies

_ATTEMPTS: Final = 5


async def change_object(
    agent: CsiDependencies,
    kind: Kind[ObjectT],
    namespace: str,
    name: str,
    change: Callable[[ObjectT], None],
    *,
    subresource: str = "",
) -> ObjectT:
    """Applies `change` to the stored object, and writes it if it differs. Raises: ApiError."""
    attempts_left = _ATTEMPTS
    while True:
        client = await agent.api()
        stored = await client.get(kind, namespace, name, timeout=API_SECONDS)
        changed = copy_of(stored)
        change(changed)
        if changed == stored:
            return stored
        try:
            return await client.update(changed, subresource=subresource, timeout=API_SECONDS)
        except Conflict:
            attempts_left -= 1
            if not attempts_left:
                raise

"""Reports the agent's actors that keep crashing in the Node condition ActorsCrashing."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from orchestra.aio.actor import Actor
from orchestra.aio.supervisor import ActorStatus
from orchestra.objects.nodes.crashing_actors import ACTORS_CRASHING
from orchestra.objects.times import time_from_ns
from orchestra.pb import core

# The interval between checks while an actor keeps crashing. An actor's recovery has no notification.
_CHECK_SECONDS: Final = 1.0


class CrashLoopMonitor(Actor):
    """Is idle until `crashed` is set. `node_changed` is called when the condition has changed."""

    def __init__(
        self,
        actors: Callable[[], Sequence[ActorStatus]],
        crashed: asyncio.Event,
        node_changed: Callable[[], None],
    ) -> None:
        self._actors = actors
        self._node_changed = node_changed
        self._crashed = crashed
        # The actors that keep crashing. The message changes only with them, because each change is a write.
        self._names: list[str] = []
        self._message = ""

    def conditions(self, now_ns: int) -> list[core.NodeCondition]:
        """Returns the condition, which exists only while it is true."""
        if not self._names:
            return []
        now = time_from_ns(now_ns)
        condition = core.NodeCondition(
            type=ACTORS_CRASHING,
            status="True",
            reason="CrashLoop",
            message=self._message,
            lastHeartbeatTime=now,
            lastTransitionTime=now,
        )
        return [condition]

    async def run(self) -> None:
        while True:
            self._crashed.clear()
            self._check()
            if self._names:
                await asyncio.sleep(_CHECK_SECONDS)
            else:
                await self._crashed.wait()

    def _check(self) -> None:
        crashing = [each for each in self._actors() if each.keeps_crashing]
        names = ["/".join((*each.ancestors, each.name)) for each in crashing]
        if names == self._names:
            return
        self._names = names
        if crashing:
            others = f" (and {len(names) - 1} more)" if len(names) > 1 else ""
            # An exception's text may have surrogates, which protobuf refuses.
            self._message = f"{names[0]}{others}: {crashing[0].last_error}".encode(errors="replace").decode()
        self._node_changed()

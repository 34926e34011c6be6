"""Reports the agent's broken parts: actors that keep crashing, and a spawner that does not answer."""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from orchestra.aio.actor import Actor
from orchestra.aio.supervisor import ActorStatus
from orchestra.objects.nodes.agent_failure import (
    ACTORS_CRASHING,
    AGENT_FAILING,
    SPAWNER_UNRESPONSIVE,
    VITAL_ACTOR_CRASHING,
)
from orchestra.objects.times import time_from_ns
from orchestra.pb import core
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.runtime.contract import Runtime

# The interval between checks while an actor keeps crashing. An actor's recovery has no notification.
_CHECK_SECONDS: Final = 1.0


@dataclass(frozen=True, slots=True)
class _CrashLoop:
    """Some actors that keep crashing. The message changes only with them, because each change is a write."""

    paths: tuple[str, ...] = ()
    message: str = ""

    def updated(self, actors: Sequence[ActorStatus]) -> "_CrashLoop":
        paths = tuple("/".join((*each.ancestors, each.name)) for each in actors)
        if paths == self.paths:
            return self
        if not paths:
            return _CrashLoop()
        others = f" (and {len(paths) - 1} more)" if len(paths) > 1 else ""
        message = f"{paths[0]}{others}: {actors[0].last_error}"
        # An exception's text may have surrogates, which protobuf refuses.
        return _CrashLoop(paths, message.encode(errors="replace").decode())


class HealthMonitor(Actor):
    """Is idle until `changed` is set, which a crash and a change of the spawner's responsiveness must do."""

    def __init__(
        self,
        actors: Callable[[], Sequence[ActorStatus]],
        runtime: Runtime,
        registry: PodRegistry,
        changed: asyncio.Event,
        node_changed: Callable[[], None],
    ) -> None:
        self._actors = actors
        self._runtime = runtime
        self._registry = registry
        self._changed = changed
        self._node_changed = node_changed
        self._crashing = _CrashLoop()
        self._exhausted = _CrashLoop()
        # The uids of the pods whose workers keep crashing.
        self._stuck_pods: set[str] = set()
        self._why_unresponsive = ""

    def why_unseen(self, uid: str) -> str:
        """Returns why the agent would not notice the end of a pod's containers, or ""."""
        return self._why_unresponsive or ("its worker keeps crashing" if uid in self._stuck_pods else "")

    def conditions(self, now_ns: int) -> list[core.NodeCondition]:
        """Returns the conditions, which exist only while they are true."""
        faults = []
        if self._crashing.paths:
            faults.append((ACTORS_CRASHING, "CrashLoop", self._crashing.message))
        if self._why_unresponsive:
            faults.append((AGENT_FAILING, SPAWNER_UNRESPONSIVE, self._why_unresponsive))
        elif self._exhausted.paths:
            message = f"a vital actor keeps crashing: {self._exhausted.message}"
            faults.append((AGENT_FAILING, VITAL_ACTOR_CRASHING, message))
        now = time_from_ns(now_ns)
        return [
            core.NodeCondition(
                type=type_,
                status="True",
                reason=reason,
                message=message,
                lastHeartbeatTime=now,
                lastTransitionTime=now,
            )
            for type_, reason, message in faults
        ]

    async def run(self) -> None:
        while True:
            self._changed.clear()
            self._check()
            if self._crashing.paths:
                await asyncio.sleep(_CHECK_SECONDS)
            else:
                await self._changed.wait()

    def _check(self) -> None:
        conditions = self.conditions(now_ns=0)
        workers = [(each, self.why_unseen(each.uid)) for each in self._registry]
        crashing = [each for each in self._actors() if each.keeps_crashing]
        exhausted = [each for each in crashing if each.is_exhausted]
        self._crashing = self._crashing.updated(crashing)
        self._exhausted = self._exhausted.updated([each for each in exhausted if each.is_vital])
        self._stuck_pods = self._registry.uids_of_actors({each.name for each in exhausted})
        self._why_unresponsive = self._runtime.why_unresponsive
        if self.conditions(now_ns=0) != conditions:
            self._node_changed()
        for worker, why_unseen in workers:
            if self.why_unseen(worker.uid) != why_unseen:
                worker.report()

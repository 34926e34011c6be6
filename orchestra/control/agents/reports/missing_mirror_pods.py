"""Shows the static pods whose mirror pods the API has refused, in their Node's condition StaticPodsHidden.

Such a pod runs all the same, as it does under a kubelet, so nothing else in the API would tell of it.
"""

import asyncio
from functools import partial
from typing import Final

from orchestra.apiserver import ObjectStore
from orchestra.objects.kinds import NODE
from orchestra.objects.pods.static_pods import STATIC_PODS_HIDDEN
from orchestra.objects.times import time_from_ns
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

_PODS_MAX: Final = 256
_REASON_CHARS_MAX: Final = 500


class MissingMirrors:
    """Maintains the condition during one session.

    A registration removes the condition, and the agent then reports all its static pods again.
    """

    def __init__(self, objects: ObjectStore, node: str) -> None:
        self._objects = objects
        self._node = node
        # Each hidden pod's name and refusal, by uid. It changes only after the Node has been written.
        self._reasons: dict[str, str] = {}
        self._lock = asyncio.Lock()

    async def add(self, report: agent.PodReport, why: str) -> None:
        reason = f"{report.namespace}/{report.name}: {why}"[:_REASON_CHARS_MAX]
        async with self._lock:
            if len(self._reasons) < _PODS_MAX:
                await self._write(self._reasons | {report.uid: reason})

    async def discard(self, report: agent.PodReport) -> None:
        if report.uid in self._reasons:
            async with self._lock:
                await self._write({uid: why for uid, why in self._reasons.items() if uid != report.uid})

    async def _write(self, reasons: dict[str, str]) -> None:
        if reasons != self._reasons:
            change = partial(self._set_condition, reasons=sorted(reasons.values()))
            await self._objects.mutate(NODE, "", self._node, change, subresource="status")
            self._reasons = reasons

    def _set_condition(self, node: core.Node, reasons: list[str]) -> None:
        conditions = node.status.conditions
        condition = next((each for each in conditions if each.type == STATIC_PODS_HIDDEN), None)
        if condition is None:
            now = time_from_ns(self._objects.clock.wall_ns())
            condition = conditions.add(
                type=STATIC_PODS_HIDDEN, status="True", reason="MirrorPodRefused", lastTransitionTime=now
            )
        if reasons:
            others = f" (and {len(reasons) - 1} more)" if len(reasons) > 1 else ""
            condition.message = reasons[0] + others
        else:
            conditions.remove(condition)

"""Writes an agent's NodeReports (conditions, addresses, images and devices) to its Node's status."""

import asyncio
from functools import partial

from orchestra.aio.backoff import Backoff
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.authors import AUTHOR, node_author
from orchestra.base.errors import ApiError, NotFound
from orchestra.base.log import get_logger
from orchestra.control.agents.nodes.registration import update_report, update_reported_annotations
from orchestra.objects.kinds import NODE
from orchestra.pb import agent_v1_pb2 as agent

log = get_logger("agents")


class NodeStatusWriter:
    """Writes one session's newest NodeReport."""

    def __init__(self, objects: ObjectStore, node: str) -> None:
        self._objects = objects
        self._node = node
        self._newest = agent.NodeReport()
        self._wake = asyncio.Event()

    def enqueue(self, report: agent.NodeReport) -> None:
        """Queues a report. It replaces an older one, since an agent sends current values and not changes."""
        self._newest = report
        self._wake.set()

    async def run(self) -> None:
        """Writes reports until it is cancelled. A failed write is retried with the newest report."""
        # Admission sees this task's writes as made by system:node:NAME, as for a kubelet.
        AUTHOR.set(node_author(self._node))
        backoff = Backoff(initial_ms=50, limit_ms=2000, rng=self._objects.rng)
        while True:
            await self._wake.wait()
            self._wake.clear()
            merge_into_status = partial(update_report, report=self._newest)
            try:
                annotate = partial(update_reported_annotations, report=self._newest)
                await self._objects.mutate(NODE, "", self._node, annotate)
                await self._objects.mutate(NODE, "", self._node, merge_into_status, subresource="status")
            except NotFound:
                # The Node was deleted. The master then closes the session, and the agent registers again.
                continue
            except ApiError as error:
                log.debug("cannot write a node report yet", node=self._node, why=error)
                await asyncio.sleep(backoff.next_ms() / 1000)
                self._wake.set()
            else:
                backoff.reset()

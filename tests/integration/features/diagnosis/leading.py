"""Adds the leader's diagnosis to a master that runs no controllers."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from orchestra.control.controllers.framework.selector_index import PodSelectorIndex
from orchestra.features.diagnosis.control.service import InsightLeader
from orchestra.features.diagnosis.control.sources import InsightSources, MastersInfo
from orchestra.objects.kinds import POD
from tests.integration.api_master import Master
from tests.waiting import until


@asynccontextmanager
async def diagnosing(master: Master) -> AsyncIterator[None]:
    insight = master.services.insight
    sources = InsightSources(master.hub, PodSelectorIndex(master.informers.of(POD)), lambda: None)
    leader = InsightLeader(master.objects, sources, insight.history, MastersInfo("m1"), master.server.usage)
    task = asyncio.create_task(insight.lead(leader, interval_seconds=0))
    try:
        await until(insight.leading)
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])

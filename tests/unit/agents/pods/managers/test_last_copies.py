"""A machine that shuts down stays for the last copies of its volumes."""

import asyncio
from types import SimpleNamespace

from orchestra.objects.volumes.failover_readiness import OWED, REPLICA_STATE, WHOLE
from orchestra_agent.pods.managers.node_shutdown import wait_for_last_copies
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from tests.unit.features.volume_copies.plans.test_planner import World


async def test_the_wait_ends_with_the_copy_the_session_or_the_time():
    catalog, loop = VolumeCatalog(), asyncio.get_running_loop()
    notes = catalog.volumes.setdefault("v", World().volume).metadata.annotations
    notes[REPLICA_STATE] = OWED

    async def waited(connected=True):
        began, session = loop.time(), SimpleNamespace(connected=connected)
        await wait_for_last_copies(session, SimpleNamespace(pods=list), catalog, "n1", 50)
        return round(loop.time() - began)

    assert [await waited(), await waited(connected=False)] == [50, 0]
    loop.call_later(7, notes.update, {REPLICA_STATE: WHOLE})
    assert await waited() == 7

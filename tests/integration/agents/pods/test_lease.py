"""The node's lease, as the agent passes it on to a real spawner."""

import asyncio
from pathlib import Path
from typing import cast

from orchestra.base.units import NS_PER_SECOND
from orchestra_agent.masters.session.handler import SessionHandler
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.pods.managers.lease import NodeLease
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.runtime.local import LocalRuntime


async def test_a_renewal_reaches_a_spawner_that_is_still_handling_the_one_before(tmp_path: Path) -> None:
    runtime = await LocalRuntime.open(tmp_path, "host")
    try:
        session = MasterSession(["one:1"], cast(SessionHandler, None))
        registration = session.registration
        registration.on_welcome("one:1", lease_ms=3_600_000)
        lease = NodeLease(session, runtime, PodRegistry(), until_ns=0)
        # The first renewal is already over, so only the second one lets `wait_until_held` return.
        registration.renew_lease(registration.now() - 3600 * NS_PER_SECOND)
        running = asyncio.create_task(lease.run())
        # The task sends the first renewal, and waits for the spawner's reply.
        await asyncio.sleep(0)
        registration.renew_lease(registration.now())
        await lease.wait_until_held()
        running.cancel()
        await asyncio.wait([running])
        assert (await runtime.recover()).lease_ns == registration.lease_until_ns
    finally:
        await runtime.close(stop=True)

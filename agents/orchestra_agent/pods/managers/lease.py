"""The node's lease, which pods need that must never run twice.

Each heartbeat that a master acknowledges renews the lease. Shortly before it expires the agent stops these
pods gracefully. When it expires the spawner kills what is left of them, even if the agent is dead, and the
master may replace them on other nodes."""

import asyncio

from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.runtime.contract import Runtime

log = get_logger("agent.lease")

_REASON = "LeaseLost"
_MESSAGE = "no master could be reached for the time of the node's lease, so the pod may be replaced elsewhere"


class NodeLease:
    """Passes the lease on to the spawner, and stops pods before it expires. Give `run` to a supervisor.

    until_ns: when the previous agent's lease expires.
    """

    def __init__(
        self, session: MasterSession, runtime: Runtime, registry: PodRegistry, until_ns: int
    ) -> None:
        self._session = session
        self._registration = session.registration
        self._runtime = runtime
        self._registry = registry
        # The expiry that the spawner knows.
        self._enforced_ns = self._registration.lease_until_ns = until_ns

    async def wait_until_held(self) -> None:
        """Waits until the node holds a lease that the spawner enforces. Leased pods start after it."""
        if not self._registration.lease_wanted:
            self._session.request_lease()
        while True:
            seen = self._registration.version
            if self._enforced_ns > self._registration.now():
                return
            await self._registration.wait_for_change(seen)

    async def run(self) -> None:
        """Gives the spawner each renewed lease, and stops leased pods before it expires. Endless.

        Raises: RuntimeLost.
        """
        registration = self._registration
        while True:
            seen = registration.version
            if registration.lease_until_ns > self._enforced_ns:
                await self._runtime.set_lease(registration.lease_until_ns)
                self._enforced_ns = registration.lease_until_ns
                registration.notify()
                continue
            left_s = (registration.stop_at_ns(self._enforced_ns) - registration.now()) / NS_PER_SECOND
            pods = [worker for worker in self._registry if worker.leased]
            if pods and not registration.lease_wanted:
                self._session.request_lease()
            if left_s <= 0:
                for worker in pods:
                    log.warning("the lease expires: stopping a pod that must not run twice", pod=worker.title)
                    await self._registry.tell(worker, events.PodFailed(_REASON, _MESSAGE))
            try:
                async with asyncio.timeout(left_s if pods and left_s > 0 else None):
                    await registration.wait_for_change(seen)
            except TimeoutError:
                continue

"""Enforces the node's lease, which fences pods that must never run on two nodes at once.

A pod with the annotation `orchestra.dev/at-most-one: "true"` is "leased": it runs only while its node holds
the lease, the masters' promise not to start the node's leased pods elsewhere until a certain time.

Once the agent has requested a lease, each heartbeat that a master acknowledges renews it. When only a third
of its duration is left, the agent stops the leased pods gracefully. At the expiry the spawner, which outlives
the agent, kills any leased pod that is left. Times are by CLOCK_BOOTTIME.
"""

import asyncio

from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.pods.fencing import LEASE_LOST
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.runtime.contract import Runtime

log = get_logger("agent.lease")

_MESSAGE = "no master could be reached for the time of the node's lease, so the pod may be replaced elsewhere"


class NodeLease:
    """Passes the lease on to the spawner, and stops leased pods before it expires. `run` does the work.

    `until_ns` is the expiry of the lease that the spawner has kept from before the agent's restart.
    """

    def __init__(
        self, session: MasterSession, runtime: Runtime, registry: PodRegistry, until_ns: int
    ) -> None:
        self._session = session
        self._registration = session.registration
        self._runtime = runtime
        self._registry = registry
        # The expiry time that the spawner has been given.
        self._enforced_ns = self._registration.lease_until_ns = until_ns

    async def wait_until_held(self) -> None:
        """Waits until the node holds a lease that the spawner enforces. Leased pods start only then.

        A lease in its last third does not count: `run` has stopped the leased pods by then, and would not
        stop a pod that starts afterwards.
        """
        if not self._registration.lease_wanted:
            self._session.request_lease()
        while True:
            seen_version = self._registration.version
            if self._registration.stop_at_ns(self._enforced_ns) > self._registration.now():
                return
            await self._registration.wait_for_change(seen_version)

    async def run(self) -> None:
        """Gives the spawner each renewed lease, and stops leased pods before it expires. It never returns.

        Raises: RuntimeLost if the spawner has ended.
        """
        registration = self._registration
        while True:
            seen_version = registration.version
            if registration.lease_until_ns > self._enforced_ns:
                # A master may renew the lease again during the call.
                until_ns = registration.lease_until_ns
                await self._runtime.set_lease(until_ns)
                self._enforced_ns = until_ns
                # This wakes `wait_until_held`.
                registration.notify()
                continue
            left_s = (registration.stop_at_ns(self._enforced_ns) - registration.now()) / NS_PER_SECOND
            leased_workers = [worker for worker in self._registry if worker.leased]
            if leased_workers and not registration.lease_wanted:
                self._session.request_lease()
            if left_s <= 0:
                for worker in leased_workers:
                    log.warning("the lease expires: stopping a pod that must not run twice", pod=worker.title)
                    await self._registry.tell(worker, events.PodFailed(LEASE_LOST, _MESSAGE))
            try:
                # The timeout is needed without leased pods too, because one may start during the wait.
                async with asyncio.timeout(left_s if left_s > 0 else None):
                    await registration.wait_for_change(seen_version)
            except TimeoutError:
                continue

"""Starts the controllers of dynamic resource allocation when they are first needed.

A cluster without ResourceClaims thus saves their import time and memory. `manager.ControllerGroup` runs the
loader's methods as background tasks, and restarts one that crashes.
"""

import asyncio

from orchestra.aio.loading import import_in_thread
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.controllers.framework.runner import AnyController, Controller
from orchestra.objects.devices import BY_RESOURCE_CLAIM, index_keys
from orchestra.objects.kinds import POD, RESOURCE_CLAIM
from orchestra.pb import core
from orchestra.store.change_detection import NO_PART

_WORKERS = 4


class DevicesLoader:
    """Creates the controllers on demand. A task that is restarted after a crash reuses its controller."""

    def __init__(self, context: ControllerContext) -> None:
        self._context = context
        self._is_used = asyncio.Event()
        self._controllers: dict[str, AnyController] = {}
        pods = context.informers.of(POD)
        # Adding the index to a filled cache would block the event loop, so it exists from the start.
        pods.add_index(BY_RESOURCE_CLAIM, index_keys, sparse=True)
        # With NO_PART, the handlers are called only for creations and deletions.
        pods.subscribe(self._pod_changed, parts=NO_PART)
        context.informers.of(RESOURCE_CLAIM).subscribe(lambda old, new: self._is_used.set(), parts=NO_PART)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if new is not None and new.spec.resourceClaims:
            self._is_used.set()

    async def run_claims(self) -> None:
        """Waits for the first use, then runs the ResourceClaim controller until cancelled."""
        await self._run("resource-claim", "claims")

    async def run_taint_eviction(self) -> None:
        """Waits for the first use, then runs the device taint eviction controller until cancelled."""
        await self._run("device-taint-eviction", "taint_eviction")

    async def _run(self, name: str, module_name: str) -> None:
        await self._is_used.wait()
        if name not in self._controllers:
            module = await import_in_thread(f"orchestra.control.controllers.devices.{module_name}")
            self._controllers[name] = Controller(name, module.create_reconciler(self._context), _WORKERS)
        await self._controllers[name].run()

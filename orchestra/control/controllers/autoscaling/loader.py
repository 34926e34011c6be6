"""Imports and starts the HorizontalPodAutoscaler controller when the cluster gets its first autoscaler.

A cluster without autoscalers thus saves the controller's import time and memory. `manager.ControllerGroup`
runs the loader as a background task, and restarts it if it crashes.
"""

import asyncio
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.control.controllers.aggregation.apis import AggregatedApis
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.objects.kinds import HORIZONTAL_POD_AUTOSCALER

if TYPE_CHECKING:
    from orchestra.control.controllers.autoscaling.reconciler import AutoscalersReconciler


class AutoscalingLoader:
    """Creates the reconciler on demand. If `run` is called again after a crash, it reuses that reconciler."""

    def __init__(self, context: ControllerContext, apis: AggregatedApis) -> None:
        self._context = context
        # The APIs of aggregated API servers (APIServices), whose objects an autoscaler may also scale.
        self._apis = apis
        self._is_used = asyncio.Event()
        self.reconciler: AutoscalersReconciler | None = None
        context.informers.of(HORIZONTAL_POD_AUTOSCALER).subscribe(lambda old, new: self._is_used.set())

    async def run(self) -> None:
        """Waits for the first autoscaler, then runs the controller until cancelled."""
        await self._is_used.wait()
        if self.reconciler is None:
            module = await import_in_thread("orchestra.control.controllers.autoscaling.reconciler")
            self.reconciler = module.AutoscalersReconciler(self._context, self._apis)
        await self.reconciler.run()

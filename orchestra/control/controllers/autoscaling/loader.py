"""Loads and starts the controller when the cluster first has an autoscaler."""

import asyncio
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.control.controllers.aggregation.apis import AggregatedApis
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.objects.kinds import HORIZONTAL_POD_AUTOSCALER

if TYPE_CHECKING:
    from orchestra.control.controllers.autoscaling.reconciler import AutoscalersReconciler


class Autoscaling:
    """Give `run` to a supervisor. The reconciler and its histories outlive a crash of that task."""

    def __init__(self, context: ControllerContext, apis: AggregatedApis) -> None:
        self._context = context
        self._apis = apis
        self._is_used = asyncio.Event()
        self.reconciler: AutoscalersReconciler | None = None
        context.informers.of(HORIZONTAL_POD_AUTOSCALER).subscribe(lambda old, new: self._is_used.set())

    async def run(self) -> None:
        """Works until it is cancelled."""
        await self._is_used.wait()
        if self.reconciler is None:
            module = await import_in_thread("orchestra.control.controllers.autoscaling.reconciler")
            self.reconciler = module.AutoscalersReconciler(self._context, self._apis)
        await self.reconciler.run()

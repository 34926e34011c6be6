"""Loads and runs the controller of sleep once the cluster has a workload that may sleep."""

from orchestra.aio.loading import import_in_thread
from orchestra.control.controllers.contract import ControllerContext
from orchestra.control.controllers.sleep.sleepers import Sleepers
from orchestra.control.controllers.sleep.use import ServiceUse


async def run_when_used(context: ControllerContext, sleepers: Sleepers, use: ServiceUse) -> None:
    """Works until it is cancelled."""
    await sleepers.used.wait()
    await (await import_in_thread("orchestra.control.controllers.sleep.controller")).run(
        context, sleepers, use
    )

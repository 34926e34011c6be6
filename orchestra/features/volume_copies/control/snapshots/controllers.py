"""Runs the two controllers of VolumeSnapshots and clones."""

import contextlib
from collections.abc import Mapping
from functools import partial
from typing import Final

from orchestra.aio.supervisor import Supervisor
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.controllers.framework.custom_caches import run_with_caches
from orchestra.control.controllers.framework.runner import Controller
from orchestra.features.volume_copies.control.snapshots.filler import VolumeFiller
from orchestra.features.volume_copies.control.snapshots.reconciler import SnapshotsReconciler
from orchestra.features.volume_copies.control.volume_copies import RunCommands
from orchestra.informers import Informer
from orchestra.objects.volumes.snapshots import CONTENT, GROUP, SNAPSHOT, SNAPSHOT_CLASS
from orchestra.pb import custom

_KINDS: Final = (SNAPSHOT, CONTENT, SNAPSHOT_CLASS)
_SNAPSHOT_WORKERS: Final = 2
# The most volumes that are filled at the same time.
_COPIES_MAX: Final = 4


async def run(context: ControllerContext, run_commands: RunCommands) -> None:
    with contextlib.closing(VolumeFiller(context, run_commands)) as filler:
        async with Supervisor("volume-snapshots", rng=context.rng) as tasks:
            tasks.start("filler", Controller("volume-filler", filler, _COPIES_MAX))
            await run_with_caches(context.objects, _KINDS, "snapshots", partial(_reconcile, context), GROUP)


async def _reconcile(context: ControllerContext, caches: Mapping[str, Informer[custom.CustomObject]]) -> None:
    # A kind is missing only for a moment, while a deleted CRD hands over to the bundled definition. This
    # function is called again after that.
    if len(caches) == len(_KINDS):
        with contextlib.closing(SnapshotsReconciler(context, caches)) as reconciler:
            await Controller("snapshot", reconciler, _SNAPSHOT_WORKERS).run()

"""Lets deleted pods leave the API while a disk of the node has failed, so that they can be replaced.

The usual removal may never end then: a process that waits for the disk cannot exit, the spawner may wait for
it too, and the pod's files cannot be removed. So after the grace period, the pod is reported as finished as
soon as it can never run again. Its worker cleans up when the disk is back.

The kernel may still flush a killed pod's writes to an NFS or CSI volume, which its successor would mount too.
Such a pod stays until that volume is unmounted.
"""

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.aio.waiting import in_daemon_thread
from orchestra_agent.node.disk_health.monitor import DiskMonitor
from orchestra_agent.pod_model.lifecycle.states import PodState, Stage
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.runtime.pod_processes import kill_processes

if TYPE_CHECKING:
    from orchestra_agent.pods.worker import PodWorker

_CHECK_SECONDS: Final = 1.0


async def release_deleted_pods(disks: DiskMonitor, registry: PodRegistry) -> None:
    """Runs until it is cancelled."""
    while True:
        await disks.has_unwritable_disk.wait()
        for worker in registry:
            is_due = is_grace_over(worker.state, worker.context.clock.monotonic_ns())
            is_deleted = worker.pod.metadata.HasField("deletionTimestamp")
            if not is_due or not is_deleted or worker.is_abandoned:
                continue
            if await _stop_for_good(worker) and not worker.may_write_remotely:
                worker.abandon()
        await asyncio.sleep(_CHECK_SECONDS)


def is_grace_over(state: PodState, now_ns: int) -> bool:
    """Whether a pod's containers have ended, or may be killed."""
    if state.stage is Stage.STOPPING:
        return now_ns >= state.grace_ends_ns
    return state.stage in (Stage.CLOSING, Stage.CLOSED)


async def _stop_for_good(worker: "PodWorker") -> bool:
    """Returns whether no code of the pod can ever run again, whatever the disk does later."""
    if not worker.runner.forbid_starts():
        return False
    if worker.state.stage is not Stage.STOPPING:
        return True
    has_cgroups = bool(worker.context.runtime.cgroups.version)
    return has_cgroups and await in_daemon_thread(partial(kill_processes, [worker.uid]))

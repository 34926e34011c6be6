"""Shuts the agent down, and decides what happens to its pods.

There are three cases. If the machine is shutting down, the master replaces the pods on other nodes ("moves"
them). With --stop-pods, they stop with the agent. Otherwise they keep running until the next agent takes them
over.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from orchestra.aio import notify
from orchestra.aio.actor import OnDemand, actor_of
from orchestra.aio.waiting import spawn
from orchestra.base.log import get_logger
from orchestra.objects.pods.critical import is_critical
from orchestra.objects.pods.fencing import needs_long_lease
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.daemon.local_store import NodeStateStore
from orchestra_agent.masters.session.death_notice import DeathNoticeUpdater
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.pods.managers import node_shutdown
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.kubelet_views import kubelet_paths
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.drbd_control import DrbdControl

if TYPE_CHECKING:
    from orchestra_agent.pods.worker import PodWorker
    from orchestra_agent.volumes.csi.manager import CsiManager

log = get_logger("agent")

# How long the master waits for a restarted agent before it replaces the node's pods.
RESTART_SECONDS: Final = 60
# How long CSI drivers get to unstage the volumes of stopped pods, before their own pods are stopped.
_UNSTAGE_SECONDS: Final = 5.0
# How long the mirrored volumes get to be unmounted and disconnected when the machine shuts down.
_DRBD_SECONDS: Final = 20.0


def _needs_long_lease(worker: "PodWorker") -> bool:
    return needs_long_lease(worker.pod)


def _unready_report(worker: "PodWorker") -> wire.PodReport:
    """Returns a report that takes the pod out of its Services."""
    report = worker.pod_report()
    for condition in report.status.conditions:
        if condition.type == "Ready" and condition.status == "True":
            condition.status = "False"
            condition.reason = "AgentStopping"
            condition.lastTransitionTime.seconds = int(time.time())
    return report


@dataclass(frozen=True, slots=True)
class AgentShutdown:
    settings: AgentSettings
    session: MasterSession
    registry: PodRegistry
    volumes: VolumeCatalog
    csi: "OnDemand[CsiManager]"
    drbd: OnDemand[DrbdControl] | None
    store: NodeStateStore
    death_notice: DeathNoticeUpdater
    # Called before the agent stops its pods. From then on, the agent starts no pod and reports no pod's
    # status, so that the stopped pods do not look failed.
    close: Callable[[], None]
    give_up_long_lease: Callable[[], Awaitable[None]]

    async def run(self, *, is_shutting_down: bool) -> bool:
        """Tells the master that the agent is exiting, and stops or moves the pods if that is needed.

        `is_shutting_down` refers to the machine. Returns whether to stop the spawner too.
        """
        if is_shutting_down:
            await self._shut_node_down()
            return True
        if self.settings.stop_pods_on_exit:
            await self._flush()
            # Without witnesses, only the goodbye can free the pods with the long lease, so they stop first.
            has_long_lease = any(map(_needs_long_lease, self.registry))
            if has_long_lease:
                self.close()
                for worker in filter(_needs_long_lease, self.registry):
                    self.session.outbox.report(_unready_report(worker))
                await self.registry.stop_all(self.settings.exit_grace_seconds, _needs_long_lease)
                await self.give_up_long_lease()
            is_returned = has_long_lease and not any(map(_needs_long_lease, self.registry))
            await self.session.say_goodbye(returns_long_lease=is_returned)
            self.close()
            await self._stop_csi_users(self.settings.exit_grace_seconds)
            await self.registry.stop_all(self.settings.exit_grace_seconds)
            return True
        await self.leave_pods_running()
        if len(self.registry):
            log.warning(
                "the agent stops, its pods keep running: the next agent of this data directory takes them "
                "over; without one the node counts as lost. --stop-pods stops them with the agent",
                pods=len(self.registry), wait_s=RESTART_SECONDS,
            )  # fmt: skip
        return False

    async def leave_pods_running(self) -> None:
        """Asks the master to wait for the next agent."""
        await self._flush()
        # The spawner sends the death notice only if a container is running. It then keeps that RPC open until
        # a new agent has started, to show that the node is alive.
        spawner_stays_connected = self.death_notice.stays_open and self._is_any_running()
        # `attended` tells the master to expect that RPC, and to treat the node as unreachable if it breaks.
        await self.session.say_goodbye(restarting_s=RESTART_SECONDS, attended=spawner_stays_connected)

    async def _shut_node_down(self) -> None:
        """Moves the pods to other nodes as far as time allows, and then stops the remaining pods."""
        loop = asyncio.get_running_loop()
        began = loop.time()
        # The last `critical_s` of the total `seconds` are for stopping pods with a system-critical priority.
        critical_s = self.settings.shutdown_critical_seconds
        seconds = self.settings.shutdown_seconds
        # Ask the service manager for more time before it kills this process. Even if moving the pods uses up
        # all of `seconds`, the critical pods still get `critical_s` afterwards.
        notify.extend_stop_timeout(seconds + critical_s)
        reboots = not await node_shutdown.is_switching_off()
        staying = node_shutdown.staying_pods(
            self.registry.pods(), self.volumes.volumes.values(), self.settings.name, reboots=reboots
        )
        has_move_begun = await node_shutdown.move_pods(
            self.session, self.registry, staying, seconds, critical_s
        )
        left_s = seconds - critical_s - (loop.time() - began)
        # Wait for a final copy of each replicated volume whose pods have stopped, so that their replacements
        # start without losing data.
        await node_shutdown.wait_for_last_copies(
            self.session, self.registry, self.volumes, self.settings.name, left_s
        )
        await self._flush()
        # Unless the agent says that it returns, the master deletes the remaining pods at once.
        await self.session.say_goodbye(restarting_s=0 if has_move_begun and not staying else RESTART_SECONDS)
        self.close()
        if staying:
            # The staying pods get their full time, however long the other pods took to move.
            began = loop.time()
            notify.extend_stop_timeout(seconds + critical_s)
        grace_s = max(seconds - critical_s - (loop.time() - began), 0)
        # The other pods have the same deadline, so a slow pod with a CSI volume must not delay their signals.
        stopping_others = spawn(self.registry.stop_all(grace_s, self._may_stop_early), "stop pods")
        try:
            await self._stop_csi_users(grace_s)
        finally:
            stopping_others.cancel()
        left_s = max(seconds - (loop.time() - began), critical_s)
        await node_shutdown.stop_pods(self.registry, left_s, critical_s)
        notify.extend_stop_timeout(_DRBD_SECONDS)
        if (drbd := actor_of(self.drbd)) is not None:
            await drbd.shut_down(_DRBD_SECONDS)

    def _may_stop_early(self, worker: "PodWorker") -> bool:
        """Whether a pod is not critical, and neither uses a CSI volume nor can be a CSI driver."""
        return not (is_critical(worker.pod) or self._has_csi_volumes(worker) or kubelet_paths(worker.pod))

    async def _stop_csi_users(self, grace_s: float) -> None:
        """Stops the pods that have CSI volumes, while the drivers' pods still run and can unmount them."""
        await self.registry.stop_all(grace_s, self._has_csi_volumes)
        if self.csi.actor is not None:
            await self.csi.actor.finish(_UNSTAGE_SECONDS)

    def _has_csi_volumes(self, worker: "PodWorker") -> bool:
        return self.csi.actor is not None and self.csi.actor.has_volumes(worker.uid)

    async def _flush(self) -> None:
        with contextlib.suppress(OSError):
            await self.store.flush()

    def _is_any_running(self) -> bool:
        return any(container.is_running for worker in self.registry for container in worker.state.containers)

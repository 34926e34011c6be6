"""Starts the leader's maintenance of nodes: the reboot controller, the rebalancer, and nodes by demand."""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial

from orchestra.aio.loading import import_in_thread
from orchestra.aio.supervisor import Supervisor
from orchestra.control.controllers.framework.runner import Controller
from orchestra.control.controllers.node.reboots import RebootsReconciler
from orchestra.control.scheduling.rebalancer import Rebalancer
from orchestra.master.backend import StoreBackend
from orchestra.master.control_plane import ControlPlane
from orchestra.master.settings import MaintenanceSettings
from orchestra.objects.nodes.reboots import Reboot
from orchestra.pb import agent_v1_pb2 as agent

# A new leader counts every master as alive until some checks of its quorum have passed.
_ROLL_CALL_SECONDS = 10.0


def start_maintenance(
    backend: StoreBackend,
    settings: Callable[[], MaintenanceSettings],
    plane: ControlPlane,
    supervisor: Supervisor,
) -> None:
    """Starts them for one term of leadership. `settings` returns the current settings."""
    loop = asyncio.get_running_loop()
    known_at = loop.time() + _ROLL_CALL_SECONDS

    async def masters() -> tuple[int, Sequence[str]]:
        if len(backend.addresses()) > 1:
            await asyncio.sleep(known_at - loop.time())
        live = await backend.live_addresses()
        return len(live), [address for address in backend.addresses() if address not in live]

    def order(node: str, reboot: Reboot) -> None:
        session = plane.hub.session(node)
        if session is not None and session.synced:
            session.outbox.send(
                agent.MasterMessage(reboot=agent.Reboot(id=reboot.id, boot_id=reboot.boot_id))
            )

    def is_automatic(now: int) -> bool:
        window = settings().reboot_window
        return settings().auto_reboot and (window is None or window.is_open(now))

    reboots = Controller(
        "reboot", RebootsReconciler(plane.controllers.context, masters, order, is_automatic), 1
    )
    supervisor.start("controller/reboot", reboots.run, queue_length=partial(len, reboots.queue))
    recorder = plane.recorder.for_component("rebalancer")
    rebalancer = Rebalancer(plane.objects, plane.informers, recorder, lambda: settings().rebalance_seconds)
    supervisor.start("rebalancer", rebalancer.run)
    if (demand := settings().demand) is not None:

        async def keep_nodes() -> None:
            await (
                (await import_in_thread("orchestra.master.leader.node_autoscaler"))
                .keeper_of(backend, demand, plane)
                .run()
            )

        supervisor.start("node-demand", keep_nodes)

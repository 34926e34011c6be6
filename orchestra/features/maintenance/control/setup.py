"""Connects drains, reboots and the rebalancer to the master's settings, its peers and the hub."""

import asyncio
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from orchestra.aio.actor import Actor, Factory, OnDemand
from orchestra.aio.loading import import_in_thread
from orchestra.control.controllers.framework.runner import Controller
from orchestra.features.maintenance.control.rebalancer import Rebalancer
from orchestra.features.maintenance.control.settings import MaintenanceSettings
from orchestra.features.volume_copies.control.inputs import VolumeObserver
from orchestra.informers.first_use import FirstUse
from orchestra.master.backend import StoreBackend
from orchestra.master.control_plane import ControlPlane
from orchestra.objects.kinds import NODE
from orchestra.objects.nodes.reboots import Reboot, has_pending_reboot
from orchestra.pb import agent_v1_pb2 as agent

if TYPE_CHECKING:
    from orchestra.features.maintenance.control.drains import Drainer

# Right after an election, Raft reports every master as alive. It needs up to this long to notice which
# masters do not respond.
_LIVENESS_DELAY_SECONDS = 10.0


def rebalancer(settings: Callable[[], MaintenanceSettings], plane: ControlPlane) -> Rebalancer:
    recorder = plane.recorder.for_component("rebalancer")
    return Rebalancer(plane.objects, plane.informers, recorder, lambda: settings().rebalance_seconds)


async def create_drainer(plane: ControlPlane, volumes: VolumeObserver | None) -> "Drainer":
    await import_in_thread("orchestra.features.maintenance.control.drains")
    from orchestra.features.maintenance.control.drains import Drainer

    controllers = plane.controllers
    context = controllers.context
    # A control plane that cannot copy volumes has no controller for that.
    volumes = volumes or VolumeObserver(context, controllers.why_unplaced)
    return Drainer(context, volumes, controllers.why_unplaced)


def reboots_controller(
    backend: StoreBackend,
    settings: Callable[[], MaintenanceSettings],
    plane: ControlPlane,
    volumes: VolumeObserver | None,
) -> OnDemand[Actor]:
    """Creates the controller at the start of a term. `settings` returns the current settings."""
    loop = asyncio.get_running_loop()
    liveness_known_at = loop.time() + _LIVENESS_DELAY_SECONDS

    async def master_liveness() -> tuple[int, Sequence[str]]:
        """Returns the number of running masters, and the addresses of the masters that are down."""
        if len(backend.addresses()) > 1:
            await asyncio.sleep(liveness_known_at - loop.time())
        live = await backend.live_addresses()
        return len(live), [address for address in backend.addresses() if address not in live]

    def send_reboot(node: str, reboot: Reboot) -> None:
        """Tells a node's agent to reboot. `reboot` is parsed from the Node annotation that tracks it."""
        session = plane.hub.session(node)
        # Nothing is sent until the session is synced. That is harmless, because the reboot controller repeats
        # the request.
        if session is not None and session.synced:
            # The agent ignores a request whose `id` it has already accepted, or whose `boot_id` is not the
            # kernel's current boot ID. So a repeated request causes no second reboot.
            session.outbox.send(
                agent.MasterMessage(reboot=agent.Reboot(id=reboot.id, boot_id=reboot.boot_id))
            )

    def allows_auto_reboot(now: int) -> bool:
        """Whether automatic reboots are allowed at a time, in seconds since the epoch."""
        window = settings().reboot_window
        return settings().auto_reboot and (window is None or window.is_open(now))

    def load() -> Factory[Actor]:
        from orchestra.features.maintenance.control.reboots import RebootsReconciler

        async def create() -> Actor:
            drainer = await create_drainer(plane, volumes)
            reconciler = RebootsReconciler(
                plane.controllers.context,
                drainer,
                master_liveness,
                send_reboot,
                allows_auto_reboot,
            )
            return Controller("reboot", reconciler, workers=1)

        return create

    return OnDemand(load, FirstUse(plane.informers).of(NODE, has_pending_reboot))

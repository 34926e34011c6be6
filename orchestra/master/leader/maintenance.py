"""Starts the leader's maintenance of nodes: reboots, the rebalancing of pods, and the node autoscaler.

The leader is the master (control plane server) that runs the controllers. `assembly.py` calls
`start_maintenance` at the start of each term of leadership. The rebalancer evicts pods so that they move to
better nodes, like Kubernetes' descheduler. The node autoscaler adds and removes nodes.

The `StoreBackend` is the cluster's store, which also knows the addresses of all masters. The `ControlPlane`
holds the term's informers, controllers and Event recorder. Its `objects` reads and writes API objects, and
its `hub` has a session with each connected agent (node daemon). The `Supervisor` runs named background tasks,
and restarts those that fail.
"""

import asyncio
from collections.abc import Callable, Sequence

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

# Right after an election, Raft reports every master as alive. It needs up to this long to notice which
# masters do not respond.
_LIVENESS_DELAY_SECONDS = 10.0
# The node autoscaler uses the same name in its Events.
_NODE_AUTOSCALER_TASK_NAME = "node-demand"


def start_maintenance(
    backend: StoreBackend,
    settings: Callable[[], MaintenanceSettings],
    plane: ControlPlane,
    supervisor: Supervisor,
) -> None:
    """Starts the maintenance tasks under the term's supervisor. `settings` returns the current settings."""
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
        # A session is `synced` once the agent has applied its initial snapshot of the cluster's state. Until
        # then nothing is sent, which is harmless because the reboot controller repeats the request.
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

    reconciler = RebootsReconciler(
        plane.controllers.context, master_liveness, send_reboot, allows_auto_reboot
    )
    reboots = Controller("reboot", reconciler, workers=1)
    supervisor.start("controller/reboot", reboots.run, mailbox=reboots.queue)
    recorder = plane.recorder.for_component("rebalancer")
    rebalancer = Rebalancer(plane.objects, plane.informers, recorder, lambda: settings().rebalance_seconds)
    supervisor.start("rebalancer", rebalancer.run)
    if (autoscaler_settings := settings().node_autoscaler) is not None:

        async def run_node_autoscaler() -> None:
            module = await import_in_thread("orchestra.master.leader.node_autoscaler")
            await module.create_node_autoscaler(backend, autoscaler_settings, plane).run()

        supervisor.start(_NODE_AUTOSCALER_TASK_NAME, run_node_autoscaler)

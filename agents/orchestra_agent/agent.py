"""Runs the agent: opens the runtime and the network, starts the supervision tree, and shuts down.

Containers are children of the spawner, which outlives the agent. So a restarted agent takes over the pods of
the previous one.
"""

import asyncio
from typing import TYPE_CHECKING

from orchestra.aio import notify
from orchestra.aio.supervisor import Escalated, Escalation, SupervisedFailure
from orchestra.aio.waiting import first_of
from orchestra.base.clock import Clock, SystemClock
from orchestra.base.live_settings import LiveSettings
from orchestra.base.log import get_logger
from orchestra.objects.pods.isolation import NAMESPACES
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.daemon.master_handler import MasterHandler
from orchestra_agent.daemon.parts import AgentParts
from orchestra_agent.daemon.shutdown import RESTART_SECONDS, AgentShutdown
from orchestra_agent.daemon.tree import start_tree
from orchestra_agent.masters.session.death_notice import DeathNoticeUpdater
from orchestra_agent.node import user_ids
from orchestra_agent.node.damaged_files import move_damaged_files
from orchestra_agent.node.data_dir import boot_id
from orchestra_agent.node.kubelet_root import prepare_kubelet_root, unmount_kubelet_root
from orchestra_agent.pod_model.lifecycle import instructions
from orchestra_agent.pods.managers import node_shutdown
from orchestra_agent.runtime.contract import RuntimeLost
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.freezer import LOCK_FILE, thaw_abandoned

if TYPE_CHECKING:
    from orchestra_agent.node.namespace_denial import NamespaceDenial

log = get_logger("agent")

# With stop_pods_on_exit: how long the spawner of a killed agent waits for a new one before it stops the pods.
_LINGER_SECONDS = 15.0
# How long an agent that is stopped during its start waits for a spawner, which may hang.
_OPENING_GRACE_SECONDS = 5.0


class NamespacesAllowed(Exception):
    """The agent has ended its spawner, so that a new agent process can start one that has namespaces."""


async def _wait_for_overdue_stop(stop: asyncio.Event) -> None:
    await stop.wait()
    await asyncio.sleep(_OPENING_GRACE_SECONDS)


class Agent:
    """The agent of one node. `ready` is set once `run` has started all actors.

    Without `escalation`, a vital actor that keeps crashing only makes the node not ready.
    """

    def __init__(
        self, settings: AgentSettings, clock: Clock | None = None, escalation: Escalation | None = None
    ) -> None:
        prepare_kubelet_root(settings.data_dir, settings.kubelet_dir)
        self.parts = AgentParts(settings, clock or SystemClock(), MasterHandler, escalation)
        self._escalation = escalation
        self.ready = asyncio.Event()
        # How the spawner of this process's previous Agent has ended, or "".
        self.spawner_loss = ""
        self._denial: NamespaceDenial | None = None

    async def run(self, stop: asyncio.Event, live: LiveSettings[AgentSettings] | None = None) -> None:
        """Connects to the spawner, takes over running pods, and serves until `stop` is set.

        live: supplies new settings when the configuration is reloaded.
        Raises: RuntimeFailure when containers cannot be run here, RuntimeLost when the spawner dies,
        NamespacesAllowed, Escalated.
        """
        parts = self.parts
        if live is not None:
            parts.flags = live.flags
        settings = parts.settings
        settings.data_dir.mkdir(parents=True, exist_ok=True)
        # Containers are frozen briefly while their volume is copied, and the lock file lists them meanwhile.
        # Thaw them if the copying process was killed.
        thaw_abandoned(settings.data_dir / LOCK_FILE)
        damage_messages = await asyncio.to_thread(move_damaged_files, settings.data_dir)
        # How long containers outlive a killed agent. A negative value means without a limit.
        linger_s = settings.linger_seconds
        if linger_s is None:
            linger_s = _LINGER_SECONDS if settings.stop_pods_on_exit else -1.0
        # A container must not read the logs of other pods.
        hidden = [] if settings.node_log_dir is None else [settings.node_log_dir / "pods"]
        opening = asyncio.ensure_future(
            LocalRuntime.open(settings.data_dir, settings.runtime, linger_s, hidden)
        )
        await first_of(opening, _wait_for_overdue_stop(stop))
        if opening.cancelled():
            return
        runtime = opening.result()
        stop_containers = False
        is_shutting_down = False
        network = None
        try:
            recovered = await runtime.recover()
            stored = await asyncio.to_thread(parts.store.load, boot_id())
            # Without Linux namespaces, a container cannot have its own root file system.
            parts.images.only_pushed_folders = runtime.isolation != NAMESPACES
            none_running = not recovered.running
            # A rootless agent runs in a user namespace. If that namespace's uid and gid maps have changed,
            # the unpacked images have the wrong file owners, and `open` deletes them. Passing None prevents
            # that while containers may still use the images.
            id_maps = user_ids.agent_namespace.maps if none_running and user_ids.host_uid() != 0 else None
            await parts.images.open(id_maps)
            address = await parts.create_address(stored, idle=none_running)
            await address.find()
            parts.node_port_proxy.use_sockets(runtime)
            await parts.node_port_proxy.move(address.value)
            parts.node_port_proxy.on_port = parts.reporter.record_port
            if stored.services:
                parts.node_port_proxy.catalog.load(stored.services)
            parts.assemble(runtime, address, recovered, stored)
            if runtime.isolation != NAMESPACES and settings.runtime != "host":
                await self._explain_denial(is_spawner_new=runtime.spawner_pid != 0)
            await asyncio.to_thread(parts.known_volumes.load)
            parts.fallback.restore(stored.loopback, idle=none_running)
            network = parts.network
            await parts.open_network(stored, has_pods=bool(recovered.sandboxes))
            await parts.allocatable.enforce(runtime)
            async with parts.root:
                for message in (*damage_messages, *stored.damaged):
                    self._warn("DamagedFile", message)
                if self.spawner_loss:
                    self._warn("SpawnerLost", self.spawner_loss)
                death_notice = self._create_death_notice(linger_s)
                await start_tree(parts, recovered, stored, death_notice)
                self.ready.set()
                notify.report_ready(f"node {settings.name}")
                parts.memory_trimmer.schedule()
                log.info("agent started", name=settings.name, runtime=runtime.isolation)
                try:
                    with (live or LiveSettings(settings)).subscribe(self._reconfigure):
                        await self._wait_for_stop(stop, has_pods=bool(stored.pods))
                except RuntimeLost:
                    # The pods died with the spawner, but the next agent will restart them. So the master is
                    # asked to wait for RESTART_SECONDS before it replaces them.
                    await parts.session.say_goodbye(restarting_s=RESTART_SECONDS)
                    raise
                except NamespacesAllowed:
                    self._stop_pod_updates()
                    stop_containers = True
                    await parts.session.say_goodbye(restarting_s=RESTART_SECONDS)
                    raise
                except Escalated:
                    await self._prepare_shutdown(death_notice).leave_pods_running()
                    raise
                shutdown = self._prepare_shutdown(death_notice)
                is_shutting_down = await node_shutdown.is_shutting_down()
                stop_containers = await shutdown.run(is_shutting_down=is_shutting_down)
        finally:
            parts.memory_trimmer.close()
            parts.tokens.close()
            await parts.devices.close()
            await parts.api.close()
            await parts.images.close()
            await parts.streams.close()
            await parts.kubelet_api.close()
            await parts.node_port_proxy.close()
            if stop_containers:
                await parts.netd.stop_all()
            if network is not None:
                await network.close(remove=stop_containers, keeps_mesh=is_shutting_down)
            await runtime.close(stop=stop_containers)
            parts.ports.close()
            if stop_containers:
                unmount_kubelet_root(settings.data_dir)

    def _warn(self, reason: str, message: str) -> None:
        self.parts.reporter.record(None, instructions.RecordEvent("Warning", reason, message, container=""))

    def _prepare_shutdown(self, death_notice: DeathNoticeUpdater) -> AgentShutdown:
        parts = self.parts
        parts.store.save_services(parts.node_port_proxy.catalog.dump)
        return AgentShutdown(
            parts.settings,
            parts.session,
            parts.registry,
            parts.context.volumes,
            parts.csi,
            parts.context.drbd,
            parts.store,
            death_notice,
            self._stop_pod_updates,
            self._give_up_long_lease,
        )

    async def _explain_denial(self, *, is_spawner_new: bool) -> None:
        from orchestra_agent.node.namespace_denial import NamespaceDenial

        self._denial = await asyncio.to_thread(NamespaceDenial, is_spawner_new=is_spawner_new)
        self._publish_denial(self._denial.message)
        log.warning("this node has no namespaces", why=self._denial.message)

    def _publish_denial(self, message: str) -> None:
        parts = self.parts
        parts.context.namespace_denial = parts.status.namespace_denial = message
        parts.images.namespace_denial = message

    async def _wait_for_namespaces(self, denial: "NamespaceDenial") -> None:
        """Raises NamespacesAllowed once the machine is fixed and no container runs."""
        parts = self.parts

        def report() -> None:
            self._publish_denial(denial.message)
            # The condition PodsIsolated is sent only at the start of a session.
            parts.session.replace_stream()

        await denial.wait_until_lifted(
            lambda: [each.status for each in parts.registry.reports()], changed=report
        )
        raise NamespacesAllowed

    def _reconfigure(self, settings: AgentSettings) -> None:
        """Applies the settings that can change while the agent runs."""
        parts = self.parts
        if settings.labels != parts.settings.labels:
            # The node's labels are sent only at the start of a session, so open a new one at the same master.
            parts.session.replace_stream()
        parts.settings = parts.context.settings = parts.status.settings = settings
        parts.images.registries = settings.registries
        # The eviction thresholds also determine how much disk space images may use.
        parts.images.eviction = settings.eviction

    def _stop_pod_updates(self) -> None:
        """Stops starting and reporting pods, so that pods which stop with the agent do not look failed."""
        self.parts.reporter.is_stopping = self.parts.updates.closed = True

    def _create_death_notice(self, linger_s: float) -> DeathNoticeUpdater:
        """Prepares the call with which the spawner tells the master that the pods outlive a dead agent."""
        parts = self.parts
        restart_s = RESTART_SECONDS if linger_s < 0 else min(RESTART_SECONDS, int(linger_s))
        request = wire.VouchRequest(
            node=parts.settings.name, instance=parts.instance, restart_seconds=restart_s
        )
        return DeathNoticeUpdater(parts.session, parts.runtime, request, parts.identity.tls_files)

    async def _give_up_long_lease(self) -> None:
        await (await self.parts.long_lease.get()).give_up()

    async def _wait_for_stop(self, stop: asyncio.Event, *, has_pods: bool) -> None:
        """Returns once `stop` is set. Raises: Escalated, or the error of an essential actor."""
        watches = [] if self._denial is None else [self._wait_for_namespaces(self._denial)]
        if self._escalation is not None:
            # A new agent could not start on a failed disk, whereas this one still reports and stops pods.
            watches.append(self._escalation.wait(self.parts.disk_monitor.is_data_dir_writable))
        try:
            await first_of(
                *watches,
                stop.wait(),
                self.parts.root.wait_for_failure(),
                # This raises if the masters have permanently rejected the token for joining the cluster. On a
                # node that has pods it does not raise, so that they keep running.
                self.parts.identity.fail_if_refused(has_pods=has_pods),
            )
        except SupervisedFailure as error:
            raise error.__cause__ or error from None

    def pods(self) -> list[str]:
        """The node's pods, as namespace/name."""
        return [f"{each.namespace}/{each.name}" for each in self.parts.registry.reports()]

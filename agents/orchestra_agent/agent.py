"""Runs the node agent (Orchestra's kubelet): takes over running pods, starts all tasks, and shuts down.

`main.py` calls `Agent.run`. The agent's components are created and connected in `daemon/parts.py`.

Containers are children of the spawner, a separate process that outlives the agent. So a restarted agent takes
over the pods of the previous one. The agent talks to the leading master (the control plane server that runs
the controllers) through one gRPC stream, its session.

The components in `parts` include:

    supervisor       runs the background tasks, and restarts a task that crashes
    registry         holds a worker for each pod, which runs that pod; `context` is what the workers share
    updates          starts and stops pods when the master sends changes of them
    reporter         reports Events and the statuses of pods and the node; `status` builds the node's status
    store            the on-disk copy of the node's objects, from which it starts without a master
    persistence      saves other components' state in `store`, and loads it at the start
    identity         the node's TLS credentials; `tokens` are the pods' ServiceAccount tokens
    lease            the masters' promise not to replace this node's StatefulSet pods before a certain time
                     (not a Lease object); the node kills those pods if the promise is not renewed in time
    node_port_proxy  a userspace proxy for Services; its `catalog` has all Services and EndpointSlices
    ingress          runs the node's proxy for Ingresses, as a static pod
    published_ports  serves the ports that Services publish on every node
    scale_to_zero    asks the master to start a workload without replicas when traffic arrives for it
    ports            the reservations of the host's ports that pods use
    streams          serves logs, exec, attach and port-forward
    provisioner      provisions local PersistentVolumes; `disks` reports the free space for them
    known_volumes    remembers those volumes, to correct a cluster that was restored from an old backup
    mirrors          replicates volumes synchronously to other nodes
    memory_trimmer   returns this process's free memory to the operating system
    address_change   restarts containers after the node's IP address has changed
    rebooter         runs the configured reboot command when the master requests it
    evictions        evicts pods when the node is short of resources; `pod_meter` measures the pods' usage
"""

import asyncio
from functools import partial

from orchestra.aio import notify
from orchestra.aio.supervisor import SupervisedFailure
from orchestra.aio.waiting import first_of
from orchestra.base.clock import Clock, SystemClock
from orchestra.base.live_settings import LiveSettings
from orchestra.base.log import get_logger
from orchestra.objects.pods.isolation import NAMESPACES
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.daemon.local_store import boot_id
from orchestra_agent.daemon.master_handler import MasterHandler
from orchestra_agent.daemon.parts import AgentParts
from orchestra_agent.daemon.shutdown import RESTART_SECONDS, AgentShutdown
from orchestra_agent.masters.session.death_notice import DeathNoticeUpdater
from orchestra_agent.node import user_ids
from orchestra_agent.node.address import NodeAddress, is_assigned
from orchestra_agent.node.damaged_files import move_damaged_files
from orchestra_agent.node.data_dir import DELETED_PODS_FOLDER, MESH_ADDRESS_FILE, MESH_FOLDER
from orchestra_agent.node.kubelet_root import prepare_kubelet_root, unmount_kubelet_root
from orchestra_agent.pod_model.lifecycle import instructions
from orchestra_agent.pods.messages import exit_event
from orchestra_agent.runtime.contract import RuntimeLost
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.freezer import LOCK_FILE, thaw_abandoned

log = get_logger("agent")

# With stop_pods_on_exit: how long the spawner of a killed agent waits for a new one before it stops the pods.
_LINGER_SECONDS = 15.0


class Agent:
    """The agent of one node. `ready` is set once `run` has started all tasks."""

    def __init__(self, settings: AgentSettings, clock: Clock | None = None) -> None:
        prepare_kubelet_root(settings.data_dir, settings.kubelet_dir)
        self.parts = AgentParts(settings, clock or SystemClock(), MasterHandler)
        self.ready = asyncio.Event()

    async def run(self, stop: asyncio.Event, live: LiveSettings[AgentSettings] | None = None) -> None:
        """Connects to the spawner, takes over running pods, and serves until `stop` is set.

        live: supplies new settings when the configuration is reloaded.
        Raises: RuntimeFailure when containers cannot be run here, RuntimeLost when the spawner dies.
        """
        parts = self.parts
        settings = parts.settings
        settings.data_dir.mkdir(parents=True, exist_ok=True)
        # Containers are frozen briefly while their volume is copied, and the lock file lists them meanwhile.
        # Thaw them if the copying process was killed.
        thaw_abandoned(settings.data_dir / LOCK_FILE)
        # This renames the agent's files that have the wrong type or owner, and returns warnings about them.
        damage_messages = await asyncio.to_thread(move_damaged_files, settings.data_dir)
        # How long containers outlive a killed agent. A negative value means without a limit.
        linger_s = settings.linger_seconds
        if linger_s is None:
            linger_s = _LINGER_SECONDS if settings.stop_pods_on_exit else -1.0
        # A container must not read the logs of other pods.
        hidden = [] if settings.node_log_dir is None else [settings.node_log_dir / "pods"]
        runtime = await LocalRuntime.open(settings.data_dir, settings.runtime, linger_s, hidden)
        stop_containers = False
        network = None
        try:
            # What the spawner has kept: the running containers, the pods' sandboxes, and their `checkpoints`
            # (the state that the previous agent saved for each pod).
            recovered = await runtime.recover()
            # What the previous agent has saved on disk, such as the node's address, pods and Services.
            stored = await asyncio.to_thread(parts.store.load, boot_id())
            # Without Linux namespaces, a container cannot have its own root file system. It can then only run
            # from a "pushed folder": plain application files, uploaded with the command `orchestra push`.
            parts.images.only_pushed_folders = runtime.isolation != NAMESPACES
            none_running = not recovered.running
            # A rootless agent runs in a user namespace. If that namespace's uid and gid maps have changed,
            # the unpacked images have the wrong file owners, and `open` deletes them. Passing None prevents
            # that while containers may still use the images.
            id_maps = user_ids.agent_namespace.maps if none_running and user_ids.host_uid() != 0 else None
            await parts.images.open(id_maps)
            # If no container is running (`idle`), a node that finds no address may fall back to 127.0.0.1.
            address = NodeAddress(
                configured=settings.address,
                masters=settings.masters,
                former=stored.address,
                idle=none_running,
                mesh_file=settings.data_dir / MESH_FOLDER / MESH_ADDRESS_FILE,
            )
            await address.find()
            # The spawner holds the proxy's listening sockets too, so they stay open while the agent restarts.
            parts.node_port_proxy.use_sockets(runtime)
            # This sets the address at which the node ports listen.
            await parts.node_port_proxy.move(address.value)
            # This records an Event about a Service whose port cannot be bound.
            parts.node_port_proxy.on_port = parts.reporter.record_port
            if stored.services:
                parts.node_port_proxy.catalog.load(stored.services)
            parts.assemble(runtime, address, recovered)
            await asyncio.to_thread(parts.known_volumes.load)
            # If cluster IPs do not work on the host network, `fallback` gives each Service a loopback address
            # for the pods that use that network, and a substitute port if it cannot bind the Service's own.
            # This restores the addresses, and also the substitute ports if containers may still use them.
            parts.fallback.restore(stored.loopback, idle=none_running)
            network = parts.network
            # The stored state is the cluster's address ranges, and the NetworkPolicies.
            network.restore_topology(stored.network)
            # The Service rules must avoid a site that is cut off from their first version on.
            parts.load_site_support()
            await network.open(stored.policies, has_pods=bool(recovered.sandboxes))
            # `sync` makes the proxy listen on the node ports of the Services in its catalog. With an empty
            # catalog, it would close the ports that the previous agent left open. Published ports are
            # known only once `published_ports` has started, which then makes this call.
            if stored.services and not parts.published_ports.is_used:
                await parts.node_port_proxy.sync()
            # Limit all pods together to the node's allocatable memory.
            await parts.allocatable.enforce(runtime)
            async with parts.supervisor:
                await parts.devices.start()
                await parts.csi.start()
                if recovered.checkpoints or recovered.sandboxes:
                    # This imports the pods' state machine, which a new node does not need yet.
                    from orchestra_agent.pods.managers.recovery import recover_pods

                    await recover_pods(recovered, parts.context, parts.registry)
                    parts.resume_long_lease(recovered.sandboxes)
                # Pods whose IP addresses are no longer routable fail, so that controllers replace them.
                await parts.updates.fail_unroutable_pods()
                # The event `synced` is set once a master has sent all objects for this node.
                network.start(parts.supervisor, parts.session.synced)
                parts.start_site_support()
                # `stored.damaged` has a message for each file of `store` that could not be read.
                for message in (*damage_messages, *stored.damaged):
                    event = instructions.RecordEvent("Warning", "DamagedFile", message, container="")
                    # With None, the Event is about the node.
                    parts.reporter.record(None, event)
                parts.persistence.start(stored, parts.supervisor)
                parts.ingress.start(
                    stored.ingress, parts.supervisor, parts.updates.start_static, parts.reporter.record
                )
                parts.vpn.start()
                if (settings.data_dir / DELETED_PODS_FOLDER).exists():
                    parts.start_log_archiver()
                await parts.published_ports.start(parts.supervisor, stored.taken_ports)
                parts.supervisor.start("address", partial(self._follow_address, stored.address))
                parts.supervisor.start("address-change", parts.address_change.run)
                parts.supervisor.start("exits", self._handle_exits, restart=False)
                parts.supervisor.start("lease", parts.lease.run)
                death_notice = self._create_death_notice(linger_s)
                parts.supervisor.start("death-notice", death_notice.run)
                parts.supervisor.start("name", self._stop_if_displaced)
                # Load the static pods before the session starts. Otherwise the agent would remove their
                # mirror pods when the master sends them.
                await parts.static_pods.sync()
                parts.supervisor.start("static", parts.static_pods.run)
                parts.supervisor.start("session", parts.session.run)
                # Each master tells the agent the addresses of all masters, which `registration` holds. This
                # task saves them whenever they change, for the next agent and for pods.
                parts.supervisor.start(
                    "masters", partial(parts.identity.remember_masters, parts.session.registration)
                )
                # This task renews the node's certificate, and the pods' tokens if the cluster's CA changes.
                parts.supervisor.start(
                    "identity", partial(parts.identity.run, parts.session, renew_tokens=parts.tokens.renew)
                )
                parts.plugins.start(parts.supervisor)
                parts.supervisor.start("volumes", parts.provisioner.run)
                parts.supervisor.start("disks", parts.disks.run)
                parts.supervisor.start("disk-health", parts.disk_monitor.run)
                parts.supervisor.start("known-volumes", parts.known_volumes.run)
                parts.supervisor.start("mirrors", parts.mirrors.run)
                parts.supervisor.start("mirror-support", parts.mirror_support.run)
                # After the cluster is restored from a backup, the master's objects are out of date. So for a
                # grace period the node keeps its pods and endpoints. This task runs that period's timers.
                parts.supervisor.start("restore-grace", parts.updates.run)
                parts.supervisor.start("scale-to-zero", parts.scale_to_zero.run)
                parts.supervisor.start("pressure", parts.evictions.run)
                if settings.reboot_command:
                    parts.supervisor.start("reboots", parts.rebooter.run)
                if settings.metrics_listen:
                    parts.supervisor.start("metrics", self._serve_metrics, restart=False)
                self.ready.set()
                # This sends READY=1 to systemd.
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
                parts.store.save_services(parts.node_port_proxy.catalog.dump)
                shutdown = AgentShutdown(
                    parts.settings,
                    parts.session,
                    parts.registry,
                    parts.context.volumes,
                    parts.csi,
                    parts.mirrors,
                    parts.store,
                    death_notice,
                    self._stop_pod_updates,
                    parts.give_up_long_lease,
                )
                # This tells the master that the agent is exiting, and returns whether to stop the spawner.
                stop_containers = await shutdown.run()
        finally:
            parts.memory_trimmer.close()
            parts.tokens.close()
            await parts.devices.close()
            await parts.api.close()
            await parts.images.close()
            await parts.streams.close()
            await parts.kubelet_api.close()
            await parts.node_port_proxy.close()
            if network is not None:
                parts.published_ports.close()
                await network.close(remove=stop_containers)
            await runtime.close(stop=stop_containers)
            parts.ports.close()
            if stop_containers:
                unmount_kubelet_root(settings.data_dir)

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
        """Prepares the "death notice", a call that the spawner makes if the agent dies.

        With it, the spawner "vouches" for the node's pods: it tells the master that they still run, and how
        long to wait for the next agent. `parts.instance` is the random id of this run of the agent.
        """
        parts = self.parts
        restart_s = RESTART_SECONDS if linger_s < 0 else min(RESTART_SECONDS, int(linger_s))
        request = wire.VouchRequest(
            node=parts.settings.name, instance=parts.instance, restart_seconds=restart_s
        )
        return DeathNoticeUpdater(parts.session, parts.runtime, request, parts.identity.tls_files)

    async def _follow_address(self, former: str) -> None:
        """Notifies the other components whenever the node's IP address changes. Never returns.

        former: the address that the previous agent stored, or "".
        """
        parts = self.parts
        if former and former != parts.address.value:
            await parts.address_change.address_changed(former)
            await parts.network.sync()
        parts.store.save_address(parts.address.value)
        # `changes` yields the previous address. `before` equals `now` if the address has only disappeared
        # from the machine's interfaces, or has reappeared there, or if only the machine's uplink has changed.
        async for before in parts.address.changes():
            now = parts.context.node.address = parts.address.value
            parts.store.save_address(now)
            await parts.node_port_proxy.move(now)
            # `configure` adapts the node's network to the address, and `sync` updates the rules for Services.
            await parts.network.configure()
            await parts.network.sync()
            parts.reporter.node_changed()
            if now != before:
                await parts.address_change.address_changed(before)
                # If the machine no longer has the old address, the session's connection cannot work.
                if not is_assigned(before):
                    parts.session.reconnect()

    async def _stop_if_displaced(self) -> None:
        """Stops all but the static pods if another machine, such as a clone, has this node's name."""
        # `version` counts the changes of `registration`. `displaced` means that a master has refused this
        # agent, because another agent is registered under its name and is still sending messages.
        registration = self.parts.session.registration
        while True:
            seen = registration.version
            if registration.displaced:
                await self.parts.updates.stop_duplicates()
            await registration.wait_for_change(seen)

    async def _wait_for_stop(self, stop: asyncio.Event, *, has_pods: bool) -> None:
        """Returns once `stop` is set. Raises the error of a background task that has failed permanently."""
        try:
            await first_of(
                stop.wait(),
                self.parts.supervisor.wait_for_failure(),
                # This raises if the masters have permanently rejected the token for joining the cluster. On a
                # node that has pods it does not raise, so that they keep running.
                self.parts.identity.fail_if_refused(has_pods=has_pods),
            )
        except SupervisedFailure as error:
            raise error.__cause__ or error from None

    async def _serve_metrics(self) -> None:
        from orchestra_agent.server.monitoring.prometheus import serve

        await serve(self.parts, self.parts.settings.metrics_listen)

    async def _handle_exits(self) -> None:
        """Passes the exit of each container from the spawner to the worker of its pod."""
        parts = self.parts
        async for exit_ in parts.runtime.exits():
            worker = parts.registry.get(exit_.pod)
            if worker is not None:
                await parts.registry.tell(worker, exit_event(exit_))

    def pods(self) -> list[str]:
        """The node's pods, as namespace/name."""
        return [f"{each.namespace}/{each.name}" for each in self.parts.registry.reports()]

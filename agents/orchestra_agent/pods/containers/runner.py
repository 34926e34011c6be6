"""Starts the containers of one pod, and runs their lifecycle hooks and probes.

The instructions come from the pod's state machine, and the outcomes go back to it as events.

- `spec.root.base` is "image" only for an ordinary image, and not for a container that sees the node's files,
  with or without a pushed folder. `spec.root.layers` has the layers of the image or the pushed folder, and is
  empty if the container uses neither.
- A pod may have no network namespace of its own, as on a node without a pod network. Unlike in Kubernetes,
  the node then allocates a port (`host_port`) for each containerPort, possibly with another number. It tells
  the program where to listen through the environment variables HOST and PORT.
"""

import asyncio
import traceback
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.pods.fencing import LEASE_LOST
from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.pods.readiness import STARTING
from orchestra.objects.pods.restrictions import has_user_namespace
from orchestra.objects.pods.static_pods import is_ingress_proxy
from orchestra.pb import core
from orchestra_agent.images.contract import ImageFailure
from orchestra_agent.node import user_ids
from orchestra_agent.node.limit_support import not_enforced, why_not_enforced
from orchestra_agent.node.operations import OPERATIONS
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.plugins.contract import DeviceFailure
from orchestra_agent.pod_model.lifecycle import events, instructions
from orchestra_agent.pod_model.lifecycle.plans import container_of
from orchestra_agent.pod_model.lifecycle.status import container_id
from orchestra_agent.pod_model.spec.configs import NotKnownYet
from orchestra_agent.pod_model.spec.docker_annotation import hook_user
from orchestra_agent.pod_model.spec.environment import EnvironmentFailure, VariableSources, port_mismatch
from orchestra_agent.pod_model.spec.image_settings import expects_port_variables
from orchestra_agent.pod_model.spec.restrictions import (
    ignored_fields,
    ignored_user_settings,
    require_group,
    with_apparmor_profile,
)
from orchestra_agent.pod_model.spec.security import SecurityFailure
from orchestra_agent.pod_model.spec.service_variables import cluster_ip_variables, service_variables
from orchestra_agent.pods.containers.container_spec import StartContext, container_spec
from orchestra_agent.pods.containers.pod_images import PodImages
from orchestra_agent.pods.containers.redaction import Redactor
from orchestra_agent.pods.containers.resizing import PodResizer
from orchestra_agent.pods.containers.termination_message import with_termination_message
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.sandboxes.network_attachment import NetworkAttachment
from orchestra_agent.pods.start_errors import explain_start_error
from orchestra_agent.runtime.contract import (
    ContainerSpec,
    LeaseOver,
    RunningContainer,
    RuntimeFailure,
    RuntimeLost,
)
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.env_files import env_file_reader
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.files.blocking import BlockingCalls
from orchestra_agent.volumes.mounts import hidden_volume_warnings, is_persistent
from orchestra_agent.volumes.tokens.pod_tokens import PodTokens

if TYPE_CHECKING:
    from orchestra_agent.pods.containers.docker_start import DockerStart
    from orchestra_agent.pods.devices import PodDevices
    from orchestra_agent.pods.probing.handlers import HandlerRunner
    from orchestra_agent.pods.probing.probes import ProbeCounts, Prober

log = get_logger("agent.pod")

# The timeout of a postStart hook.
_HOOK_MAX_S = 3600.0
# How long an exit waits for its termination message. The pod's worker handles nothing else meanwhile.
_MESSAGE_READ_MAX_S = 10.0


class ContainerRunner:
    """Runs the containers of one pod. `send` delivers an event to the pod's state machine."""

    def __init__(
        self,
        pod: core.Pod,
        context: WorkerContext,
        directory: PodDirectory,
        send: Callable[[events.Event], Awaitable[None]],
        tokens: PodTokens,
        network: NetworkAttachment,
        images: PodImages,
        resizer: PodResizer,
    ) -> None:
        self._resizer = resizer
        self._tokens = tokens
        # The pod's newest manifest. The worker updates it, but applies an in-place resize only once the node
        # has accepted the new resources.
        self.pod = pod
        self._network = network
        self._images = images
        self._context = context
        self._directory = directory
        self._deliver = send
        self._redactor = Redactor(context.configs, pod.metadata.namespace)
        self._blocking = BlockingCalls()
        # Held while a log gets its symlink, which would be left behind if the logs were removed meanwhile.
        self.linking_log = asyncio.Lock()
        # The worker sets this for a pod that may need devices.
        self.devices: PodDevices | None = None
        # The probes and the running hook of each container, by the container's name.
        self._probers: dict[str, Prober] = {}
        self._hooks: dict[str, asyncio.Task[str]] = {}
        # The results of each container's probes in all its runs, by the container's name.
        self.probe_counts: dict[str, ProbeCounts] = {}
        # The mountPaths that `_check_unmounted_volumes` has passed. Files that appear there are the pod's.
        self._passed_mount_paths: set[str] = set()
        self._may_start = True
        # The runs whose start the runtime has been asked for, and has not answered yet.
        self._requested_starts: set[str] = set()

    def name(self, container: str, run: int) -> str:
        """Returns the name under which the container runtime knows a run."""
        return f"{self.pod.metadata.uid}/{container}/{run}"

    def manifest_of(self, name: str) -> core.Container:
        return container_of(self.pod, name)

    async def _send(self, event: events.Event) -> None:
        await self._deliver(self._redactor.event(event, self.pod))

    async def start(self, instruction: instructions.StartContainer) -> None:
        """Starts a container, sends Started or StartFailed, and removes the files of its earlier runs."""
        await self._tokens.first_attempt_done.wait()
        name = self.name(instruction.container, instruction.run)
        spec = None
        try:
            docker = self.docker_start(instruction.container)
            spec = await self._build_spec(instruction, name, docker)
            self._record(instruction.container, "Normal", "Created", "Container created")
            with OPERATIONS.runtime("start_container"):
                running = await self._request_start(name, spec)
        except ImageFailure as error:
            await self._send(
                events.StartFailed(instruction.container, instruction.run, error.reason, str(error))
            )
            return
        # NotKnownYet: the container needs a ConfigMap or Secret, and the agent's cache has not synced yet.
        except (
            DeviceFailure,
            EnvironmentFailure,
            SecurityFailure,
            VolumeFailure,
            NotKnownYet,
            OSError,
        ) as error:
            await self._send(
                events.StartFailed(instruction.container, instruction.run, events.CONFIG_ERROR, str(error))
            )
            return
        except RuntimeLost:
            # The spawner has died, and all containers with it. The agent will restart.
            raise
        except LeaseOver as error:
            # A renewal has reached the spawner too late. Only a new pod can run again.
            await self._send(events.PodFailed(LEASE_LOST, str(error)))
            await self._send(
                events.StartFailed(instruction.container, instruction.run, "StartError", str(error))
            )
        except RuntimeFailure as error:
            container = self.manifest_of(instruction.container)
            in_image = spec is not None and spec.root.base == "image"
            # The message splits the program's name into words, after which a value could not be recognized.
            words = spec.argv if spec is not None else container.command or container.args
            program = self._redactor.text(next(iter(words), ""), container)
            message = explain_start_error(error, [program], in_image=in_image)
            await self._send(
                events.StartFailed(instruction.container, instruction.run, "StartError", message)
            )
        except Exception as error:  # noqa: BLE001 - the state machine needs an answer
            trace = self._redactor.text(traceback.format_exc(), self.manifest_of(instruction.container))
            log.error("a container could not be started because of a bug", container=name, why=trace)
            message = f"{type(error).__name__}: {error}"
            await self._send(
                events.StartFailed(instruction.container, instruction.run, "StartError", message)
            )
        else:
            if self.devices is not None:
                await self.devices.started(instruction.container, instruction.run, running.pid)
            await self._send(
                events.Started(instruction.container, instruction.run, running.started_ns, running.user)
            )
            run_id = container_id(self.pod.metadata.uid, instruction.container, instruction.run)
            if docker is not None:
                docker.started()
            if self._context.settings.node_log_dir is not None:
                link = self._directory.link_log_for_shippers
                async with self.linking_log:
                    await in_daemon_thread(partial(link, instruction.container, instruction.run, run_id))
        # The failures that have returned above do not count as runs, so they make no log obsolete.
        if instruction.run > 1:
            remove = self._directory.remove_runs_before
            await asyncio.to_thread(remove, instruction.container, instruction.run)

    async def _request_start(self, name: str, spec: ContainerSpec) -> RunningContainer:
        if not self._may_start:
            raise VolumeFailure("the pod was deleted while a disk of its node had failed")
        self._requested_starts.add(name)
        try:
            return await self._context.runtime.start(spec)
        finally:
            self._requested_starts.remove(name)

    def forbid_starts(self) -> bool:
        """Lets no further container start. Returns False while the runtime is still starting one."""
        self._may_start = False
        return not self._requested_starts

    def docker_start(self, container: str) -> "DockerStart | None":
        """Returns what applies the container's Docker options, if it has any. Raises: SecurityFailure."""
        if DOCKER_OPTIONS not in self.pod.metadata.annotations:
            return None
        from orchestra_agent.pod_model.spec.docker_containers import allowed_options
        from orchestra_agent.pods.containers.docker_start import DockerStart

        options = allowed_options(self.pod).get(container)
        if options is None:
            return None
        return DockerStart(self.pod, self.manifest_of(container), options, self._directory)

    async def _build_spec(
        self, instruction: instructions.StartContainer, name: str, docker: "DockerStart | None"
    ) -> ContainerSpec:
        """Gets a container's images, and builds the spec from which the runtime starts it.

        Raises: ImageFailure, and whatever `container_spec` raises.
        """
        context = self._context
        network = self._network
        if is_ingress_proxy(self.pod):
            # Write the proxy's configuration files first.
            await context.prepare_proxy(self.pod)
        images = await self._images.fetch(
            self.pod,
            self.manifest_of(instruction.container),
            instruction.run,
            None if docker is None else docker.earlier_image,
        )
        if docker is not None:
            if docker.lacks_health_check(images):
                images = await self._images.with_health_check(
                    self.pod, self.manifest_of(instruction.container), images
                )
            check = docker.health_check(images)
            await self._send(events.HealthCheckChosen(instruction.container, instruction.run, check))
            images = docker.with_options(images)
        is_docker = docker is not None and docker.runs_image
        # During an in-place resize, the pod's cgroup has to get its new limits before the container starts.
        await self._resizer.before_start(instruction.container, instruction.run)
        container = self.manifest_of(instruction.container)
        self._redactor.remember(container)
        start_context = StartContext(
            context.settings,
            replace(context.node, pod_addresses=network.addresses),
            context.runtime.isolation,
            self._directory,
            context.runtime.spawner_root,
            self._variable_sources(is_docker=is_docker),
            service_account_dir=self._tokens.folder,
            images=images,
            why_no_images=context.why_no_images,
            is_docker=is_docker,
            namespace_denial=context.namespace_denial,
        )
        ports = network.ports.get(instruction.container, ())
        # A guess at whether the program is written to read HOST and PORT. A third-party image usually is not.
        reads_port_variables = not is_docker and (
            images.image is None or expects_port_variables(container, images.image.config)
        )
        remapped = [port for port in ports if port.host_port != port.container_port]
        target = f"{self.pod.metadata.uid}/{instruction.target}" if instruction.target else ""
        # With None, the container gets no HOST and PORT variables.
        ports_for_variables = ports if reads_port_variables or remapped else None
        build_spec = partial(
            container_spec, self.pod, container, name, start_context, ports_for_variables, target
        )
        # Resolving a subPath, or checking the path of a Bidirectional mount, can block, because the volume
        # may be on a file server that does not respond.
        may_use_file_server = any(map(is_persistent, self.pod.spec.volumes)) or any(
            mount.mountPropagation for mount in container.volumeMounts
        )
        spec = await (self._blocking.run(build_spec) if may_use_file_server else in_daemon_thread(build_spec))
        if docker is not None:
            spec = await asyncio.to_thread(docker.complete, spec, context.runtime.spawner_root)
            for message in docker.warnings:
                self._record(instruction.container, "Warning", "FieldIgnored", message)
        require_group(self.pod, container, spec, user_ids.host_gid())
        spec = with_apparmor_profile(
            spec, self.pod, container, context.runtime.isolation, context.runtime.unsupported
        )
        if context.namespace_denial and container.volumeMounts:
            await self._check_unmounted_volumes(container, spec, instruction.run)
        if images.image is not None and spec.root.base != "image":
            from orchestra_agent.pods.containers import pushed_folders

            spec = await pushed_folders.adapt_to_node(spec, self.pod, container, start_context)
        if self.devices is not None:
            spec = await self.devices.complete(spec, container, instruction.run)
        port_warning = ""
        if reads_port_variables:
            # Warn if a PORT variable differs from the port that the node has chosen. Values that the image
            # itself sets are exempt, unless a port was remapped.
            exempt_env = images.image.config.env if images.image is not None and not remapped else ()
            port_warning = port_mismatch(ports, spec.environment, exempt_env)
        elif remapped:
            port_warning = (
                f"the container cannot have port {remapped[0].container_port} on this node: probes and "
                f"Services use port {remapped[0].host_port}, which the image's program has to take from $PORT"
            )
        image_volumes = images.image.config.volumes if images.image and spec.root.base == "image" else ()
        self._record_warnings(spec, port_warning, instruction.container, image_volumes)
        return spec

    async def _check_unmounted_volumes(
        self, container: core.Container, spec: ContainerSpec, run: int
    ) -> None:
        """Warns of each volume that is not at its mountPath. Raises: VolumeFailure, OSError."""
        from orchestra_agent.pods.containers.unmounted_volumes import (
            refuse_endangered_files,
            unmounted_volumes,
        )

        denial = self._context.namespace_denial
        mounts = await self._blocking.run(
            partial(unmounted_volumes, self.pod, container, spec, self._directory)
        )
        if self._context.refuses_fallback and run == 1:
            unchecked = [mount for mount in mounts if mount.target not in self._passed_mount_paths]
            await self._blocking.run(partial(refuse_endangered_files, unchecked, denial))
        for mount in mounts:
            self._passed_mount_paths.add(mount.target)
            message = (
                f"no volume is mounted at {mount.target}, and the program has to take its path from the "
                f"variable VOLUME_<NAME>, because {denial}"
            )
            self._record(container.name, "Warning", "VolumeNotMounted", message)

    def _variable_sources(self, *, is_docker: bool) -> VariableSources:
        context = self._context
        namespace = self.pod.metadata.namespace
        variables: Callable[[Iterable[core.Service]], dict[str, str]] = cluster_ip_variables
        if not self._network.has_cluster_ips:
            # The pod cannot reach cluster IPs. Its variables name the node's address instead, or a loopback
            # address at which the node proxies the Service.
            variables = partial(
                service_variables, address=context.node.address, loopback_lookup=context.loopback_addresses
            )
        services = variables(context.services(namespace))
        # `masters_service` is None until the agent receives the Service `kubernetes`.
        api_service = variables(filter(None, [context.network.masters_service]))
        if is_docker:
            # A Service named `redis` would set REDIS_PORT=tcp://..., which breaks many images. Programs also
            # take the API server's variables as a sign to use the ServiceAccount's token.
            services = {}
            api_service = api_service if self._tokens.folder is not None else {}
        # Reads the files of `fileKeyRef`. An emptyDir in memory is mounted only in the spawner's namespace.
        files = env_file_reader(self.pod, self._directory, context.runtime.spawner_root)
        cluster_domain = context.network.domain
        return VariableSources(
            services, context.configs.lookup(namespace), files, api_service, cluster_domain
        )

    def _record_warnings(
        self, spec: ContainerSpec, port_warning: str, container: str, image_volumes: Sequence[str]
    ) -> None:
        """Records Warning Events about the parts of the manifest that this node ignores.

        `port_warning`, unless it is empty, says that the program may not know which port the node has chosen
        for it. Its Event has the reason PortNotTold. `image_volumes` has the paths of the image's VOLUMEs.
        """
        runtime = self._context.runtime
        cgroups = runtime.cgroups
        has_landlock = spec.root.view is not None and spec.root.view["landlock"] is not None
        ignored = ignored_fields(
            self.pod,
            self.manifest_of(container),
            runtime.isolation,
            runtime.unsupported,
            has_landlock=has_landlock,
        )
        # A pod may ask for a user namespace and not get one. If it gets one, the file `user_ids` in the pod's
        # directory records the namespace's first host uid.
        is_in_user_namespace = has_user_namespace(self.pod.spec) and self._directory.user_ids.exists()
        ignored += ignored_user_settings(self.pod, has_users=is_in_user_namespace)
        warnings = [("PortNotTold", port_warning), *(("FieldIgnored", each) for each in ignored)]
        # A VOLUME that the image declares can hide a part of a persistent volume's mount.
        covered = hidden_volume_warnings(self.pod, self.manifest_of(container), image_volumes)
        warnings += [("VolumeCovered", each) for each in covered]
        # With the setting `ignores_images`, the node uses no images on purpose, so that needs no warning.
        if (
            self.manifest_of(container).image
            and not spec.root.layers
            and not self._context.settings.ignores_images
        ):
            warnings.append(("ImageIgnored", f"{self._context.why_no_images}: the node's own program runs"))
        if names := not_enforced(spec.limits, cgroups.missing_controllers):
            limits = " and ".join(names)
            message = f"the limit of {limits} is not enforced on this node: {why_not_enforced(cgroups)}"
            warnings.append(("LimitNotEnforced", message))
        for reason, message in warnings:
            if message:
                self._record(container, "Warning", reason, message)

    def _record(self, container: str, event_type: str, reason: str, message: str) -> None:
        if event_type == "Warning":
            message = self._redactor.text(message, self.manifest_of(container))
        self._context.reporter.record(
            self.pod, instructions.RecordEvent(event_type, reason, message, container)
        )

    async def with_termination_message(self, exited: events.Exited) -> events.Exited:
        """Returns the exit event with the container's termination message added."""
        container = self.manifest_of(exited.container)
        read = partial(with_termination_message, exited, container, self._directory)
        try:
            async with asyncio.timeout(_MESSAGE_READ_MAX_S):
                return await in_daemon_thread(read)
        except TimeoutError:
            log.warning("the disk withholds a termination message", pod=self.pod.metadata.name)
            return exited

    async def delete_layer(self, exited: events.Exited) -> None:
        """Deletes the writable layer of a run that has ended."""
        await asyncio.to_thread(remove_tree, self._directory.layer(exited.container, exited.run))

    async def run_hook(self, instruction: instructions.RunHook) -> None:
        """Runs a lifecycle hook, and sends PreStopDone or PostStartDone."""
        lifecycle = self.manifest_of(instruction.container).lifecycle
        hook = lifecycle.preStop if instruction.is_pre_stop else lifecycle.postStart
        timeout = instruction.grace_ns / NS_PER_SECOND if instruction.is_pre_stop else _HOOK_MAX_S
        user = hook_user(
            self.pod, self.manifest_of(instruction.container), is_pre_stop=instruction.is_pre_stop
        )
        handlers = self._handlers(instruction.container, instruction.run)
        running = handlers.run_hook(hook, max(0.01, timeout), user)
        task = self._hooks[instruction.container] = asyncio.get_running_loop().create_task(running)
        try:
            # Why the hook has failed, or "".
            error = await task
        except asyncio.CancelledError:
            if task.cancelled():
                # `stop_probes` has cancelled the hook, because the container is stopping or has exited.
                return
            raise
        event_class = events.PreStopDone if instruction.is_pre_stop else events.PostStartDone
        await self._send(event_class(instruction.container, instruction.run, error))

    def _handlers(self, container: str, run: int) -> "HandlerRunner":
        # The modules of `pods/probing` are imported only for a container with a probe or a hook.
        from orchestra_agent.pods.probing.handlers import HandlerRunner

        ports = self._network.ports.get(container, ())
        return HandlerRunner(
            self._context.runtime,
            self.name(container, run),
            self._network.addresses[0],
            ports,
            self._network.open_probe_socket,
        )

    def start_probes(self, instruction: instructions.StartProbes) -> None:
        """Starts the startup probe of a run or, once that has passed, its other probes."""
        from orchestra_agent.pods.probing.probes import Prober

        prober = self._probers.get(instruction.container)
        if prober is None or prober.run != instruction.run:
            if prober is not None:
                prober.stop()
            handlers = self._handlers(instruction.container, instruction.run)
            # Copying a persistent volume, as for a snapshot, briefly pauses the pod's processes. The prober
            # ignores failures during such a pause.
            was_paused = partial(self._context.volumes.was_paused, self.pod.metadata.uid)
            prober = Prober(
                self.manifest_of(instruction.container), instruction.run, handlers, self._send, was_paused
            )
            prober.counts = self.probe_counts.setdefault(instruction.container, prober.counts)
            self._probers[instruction.container] = prober
        prober.start(
            instruction.startup_passed, instruction.age_ns, only_readiness=instruction.only_readiness
        )
        health = instruction.health
        if health is not None and health.check is not None:
            prober.start_health_check(health.check, instruction.age_ns, is_starting=health.status == STARTING)
        else:
            prober.stop_health_check()

    def address_changed(self) -> None:
        """Points the running probes at the pod's address again, after the node's address has changed."""
        for prober in self._probers.values():
            prober.handlers.address = self._network.addresses[0]

    def stop_probes(self, container: str) -> None:
        """Stops a container's probes and cancels a running hook."""
        hook = self._hooks.pop(container, None)
        if hook is not None:
            hook.cancel()
        prober = self._probers.pop(container, None)
        if prober is not None:
            prober.stop()

    def stop_all_probes(self) -> None:
        """Stops the probes and hooks of all containers."""
        for container in {*self._probers, *self._hooks}:
            self.stop_probes(container)

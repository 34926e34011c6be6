"""Runs one pod's containers: starts them, and runs their hooks and probes."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from functools import partial

from orchestra.base.log import get_logger
from orchestra.objects.pods.restrictions import has_user_namespace
from orchestra.objects.pods.static_pods import is_proxy
from orchestra.pb import core
from orchestra_agent.images.contract import ImageFailure
from orchestra_agent.node.limit_support import not_enforced, why_not_enforced
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.pod_model.lifecycle import events, instructions
from orchestra_agent.pod_model.lifecycle.plans import NS, container_of
from orchestra_agent.pod_model.lifecycle.status import container_id
from orchestra_agent.pod_model.spec.configs import NotKnownYet
from orchestra_agent.pod_model.spec.environment import EnvironmentFailure, Origins, port_mismatch
from orchestra_agent.pod_model.spec.image_settings import expects_port_variables
from orchestra_agent.pod_model.spec.restrictions import ignored_fields, ignored_ids, restricted
from orchestra_agent.pod_model.spec.security import SecurityFailure
from orchestra_agent.pod_model.spec.service_variables import cluster_ip_variables, service_variables
from orchestra_agent.pods.containers.container_spec import StartContext, container_spec
from orchestra_agent.pods.containers.pod_images import PodImages
from orchestra_agent.pods.containers.resizing import Resizing
from orchestra_agent.pods.containers.termination_message import with_message
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.probing.handlers import HandlerRunner
from orchestra_agent.pods.probing.probes import Prober
from orchestra_agent.pods.sandboxes.network_attachment import Attachment
from orchestra_agent.pods.start_errors import explain_start_error
from orchestra_agent.runtime.contract import ContainerSpec, RuntimeFailure, RuntimeLost
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.env_files import env_files
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.mounts import covered_claims, is_persistent
from orchestra_agent.volumes.tokens.pod_tokens import PodTokens

log = get_logger("agent.pod")

_HOOK_MAX_S = 3600.0


class Runs:
    """Starts containers and sends the outcomes to the state machine.

    pod: its newest manifest.
    """

    def __init__(
        self,
        pod: core.Pod,
        context: WorkerContext,
        directory: PodDirectory,
        tell: Callable[[events.Event], Awaitable[None]],
        tokens: PodTokens,
        network: Attachment,
        images: PodImages,
        resizing: Resizing,
    ) -> None:
        self._resizing = resizing
        self._tokens = tokens
        self.pod = pod
        self._network = network
        self._images = images
        self._context = context
        self._directory = directory
        self._tell = tell
        self._probers: dict[str, Prober] = {}
        self._hooks: dict[str, asyncio.Task[str]] = {}

    def name(self, container: str, run: int) -> str:
        """The runtime's name of a run."""
        return f"{self.pod.metadata.uid}/{container}/{run}"

    def spec(self, name: str) -> core.Container:
        """A container's manifest."""
        return container_of(self.pod, name)

    async def start(self, order: instructions.Start) -> None:
        """Starts a container. Sends Started or StartFailed."""
        await self._tokens.tried.wait()
        name = self.name(order.container, order.run)
        spec = None
        try:
            spec = await self._describe(order, name)
            self._record(order.container, "Normal", "Created", f"Created container: {order.container}")
            launch = await self._context.runtime.start(spec)
        except ImageFailure as error:
            await self._tell(events.StartFailed(order.container, order.run, error.reason, str(error)))
        except (EnvironmentFailure, SecurityFailure, VolumeFailure, NotKnownYet, OSError) as error:
            await self._tell(events.StartFailed(order.container, order.run, events.CONFIG_ERROR, str(error)))
        except RuntimeLost:
            raise
        except RuntimeFailure as error:
            # The manifest's words come first: expanded ones may hold a Secret.
            container = self.spec(order.container)
            in_image = spec is not None and spec.root.base == "image"
            words = container.command or (spec.argv if spec and spec.root.layers else container.args)
            message = explain_start_error(error, words, in_image=in_image)
            await self._tell(events.StartFailed(order.container, order.run, "StartError", message))
        except Exception as error:  # noqa: BLE001 - the state machine needs an answer
            log.error("a container could not be started because of a bug", error, container=name)
            message = f"{type(error).__name__}: {error}"
            await self._tell(events.StartFailed(order.container, order.run, "StartError", message))
        else:
            await self._tell(events.Started(order.container, order.run, launch.started_ns, launch.user))
            run_id = container_id(self.pod.metadata.uid, order.container, order.run)
            self._directory.name_log(order.container, order.run, run_id)

    async def _describe(self, order: instructions.Start, name: str) -> ContainerSpec:
        """Gets a container's images, and builds the spec from which the runtime starts it.

        Raises: ImageFailure, and whatever `container_spec` raises.
        """
        context = self._context
        network = self._network
        if is_proxy(self.pod):
            await context.prepare_proxy(self.pod)
        images = await self._images.fetch(self.pod, self.spec(order.container), order.run)
        await self._resizing.before_start(order.container, order.run)
        container = self.spec(order.container)
        start_context = StartContext(
            context.settings,
            replace(context.node, pod_addresses=network.addresses),
            context.runtime.isolation,
            self._directory,
            context.runtime.spawner_root,
            self._origins(),
            self._tokens.folder,
            images,
            context.why_no_images,
        )
        ports = network.ports.get(order.container, ())
        follows = images.image is None or expects_port_variables(container, images.image.config)
        moved = [port for port in ports if port.host_port != port.container_port]
        target = f"{self.pod.metadata.uid}/{order.target}" if order.target else ""
        told = ports if follows or moved else None
        describe = partial(container_spec, self.pod, container, name, start_context, told, target)
        # A subPath may be on a server that does not answer.
        may_block = any(map(is_persistent, self.pod.spec.volumes)) or any(
            mount.mountPropagation for mount in container.volumeMounts
        )
        spec = await asyncio.to_thread(describe) if may_block else describe()
        spec = restricted(spec, self.pod, container, context.runtime.isolation, context.runtime.unsupported)
        if images.image is not None and spec.root.base != "image":
            from orchestra_agent.pods.containers import pushed_folders

            spec = await pushed_folders.fitted(spec, self.pod, container, start_context)
        of_image = images.image.config.env if images.image is not None and not moved else ()
        about_ports = port_mismatch(ports, spec.environment, of_image) if follows else ""
        if moved and not follows:
            about_ports = (
                f"the container cannot have port {moved[0].container_port} on this node: probes and Services "
                f"use port {moved[0].host_port}, which the image's program has to take from $PORT"
            )
        self._warn(spec, about_ports, order.container)
        return spec

    def _origins(self) -> Origins:
        context = self._context
        namespace = self.pod.metadata.namespace
        variables: Callable[[Iterable[core.Service]], dict[str, str]] = cluster_ip_variables
        if not self._network.has_cluster_ips:
            variables = partial(
                service_variables, address=context.node.address, places=context.loopback_places
            )
        services = variables(context.services(namespace))
        masters = variables(filter(None, [context.network.masters_service]))
        files = env_files(self.pod, self._directory, context.runtime.spawner_root)
        return Origins(services, context.configs.lookup(namespace), files, masters, context.network.domain)

    def _warn(self, spec: ContainerSpec, about_ports: str, container: str) -> None:
        """Records warnings about parts of the manifest that this node ignores."""
        runtime = self._context.runtime
        groups = runtime.cgroups
        ignored = ignored_fields(self.pod, self.spec(container), runtime.isolation, runtime.unsupported)
        has_users = has_user_namespace(self.pod.spec) and self._directory.user_ids.exists()
        ignored += ignored_ids(self.pod, self.spec(container), spec, has_users=has_users)
        warnings = [("PortNotTold", about_ports), *(("FieldIgnored", each) for each in ignored)]
        covered = covered_claims(self.pod, self.spec(container), spec.root.image_volumes)
        warnings += [("VolumeCovered", each) for each in covered]
        if self.spec(container).image and not spec.root.layers and not self._context.settings.ignores_images:
            warnings.append(("ImageIgnored", f"{self._context.why_no_images}: the node's own program runs"))
        if names := not_enforced(spec.limits, groups.missing_controllers):
            limits = " and ".join(names)
            message = f"the limit of {limits} is not enforced on this node: {why_not_enforced(groups)}"
            warnings.append(("LimitNotEnforced", message))
        for reason, message in warnings:
            if message:
                self._record(container, "Warning", reason, message)

    def _record(self, container: str, event_type: str, reason: str, message: str) -> None:
        self._context.reporter.record(
            self.pod, instructions.RecordEvent(event_type, reason, message, container)
        )

    def with_message(self, exit_: events.Exited) -> events.Exited:
        """Adds the container's termination message."""
        return with_message(exit_, self.spec(exit_.container), self._directory)

    async def delete_layer(self, ended: events.Exited) -> None:
        """Deletes the writable layer of a run that has ended."""
        await asyncio.to_thread(remove_tree, self._directory.layer(ended.container, ended.run))

    async def run_hook(self, order: instructions.RunHook) -> None:
        """Runs a hook. Sends PreStopDone or PostStartDone."""
        lifecycle = self.spec(order.container).lifecycle
        hook = lifecycle.preStop if order.pre_stop else lifecycle.postStart
        timeout = order.grace_ns / NS if order.pre_stop else _HOOK_MAX_S
        running = self._handlers(order.container, order.run).run_hook(hook, max(0.01, timeout))
        task = self._hooks[order.container] = asyncio.get_running_loop().create_task(running)
        try:
            wrong = await task
        except asyncio.CancelledError:
            if task.cancelled():
                # The container has ended.
                return
            raise
        done = events.PreStopDone if order.pre_stop else events.PostStartDone
        await self._tell(done(order.container, order.run, wrong))

    def _handlers(self, container: str, run: int) -> HandlerRunner:
        ports = self._network.ports.get(container, ())
        return HandlerRunner(
            self._context.runtime, self.name(container, run), self._network.addresses[0], ports
        )

    def start_probes(self, order: instructions.StartProbes) -> None:
        """Starts the probes that are due for a run."""
        found = self._probers.get(order.container)
        if found is None or found.run != order.run:
            if found is not None:
                found.stop()
            handlers = self._handlers(order.container, order.run)
            was_paused = partial(self._context.volumes.was_paused, self.pod.metadata.uid)
            found = Prober(self.spec(order.container), order.run, handlers, self._tell, was_paused)
            self._probers[order.container] = found
        found.start(order.started_up, order.age_ns, only_readiness=order.only_readiness)

    def address_changed(self) -> None:
        """Lets probes use the node's new address."""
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

"""Pulls the images of one pod's containers and image volumes, and holds them until the pod ends.

Each use of an image registers a name, the "holder", with the node's image store, which never garbage-collects
an image that has a holder. This module also restarts a container whose image has changed in the manifest.

A node without Linux namespaces cannot use ordinary images, only pushed folders. A command that was written
for an image can destroy the node's files, so it runs without its image only if the agent's flags say so.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from orchestra.base.log import get_logger
from orchestra.objects.pods.images import docker_configs_of
from orchestra.objects.pods.references import SECRET
from orchestra.pb import core
from orchestra_agent.images.contract import (
    PULL_ERROR,
    ImageFailure,
    Images,
    NotAPushedFolder,
    UnpackedImage,
    has_registry_host,
    is_pushed_folder,
)
from orchestra_agent.node.operations import OPERATIONS
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent
from orchestra_agent.pod_model.lifecycle.plans import container_of
from orchestra_agent.pod_model.lifecycle.states import ContainerState, Phase, PodState, Stage
from orchestra_agent.pod_model.spec.configs import NotKnownYet
from orchestra_agent.pod_model.spec.image_settings import stop_signal
from orchestra_agent.pods.context import WorkerContext

log = get_logger("agent.pod")

# How long the start of a container waits for a registry in `with_health_check`.
_HEALTH_CHECK_PULL_TIMEOUT_S: Final = 10.0
# The minimum time between two reports of a pull's progress, because each report costs the masters a write.
_PROGRESS_INTERVAL_S: Final = 2.0
# The delay between a change of a container's image and its restart. A kubelet takes about as long, so some
# clients expect the pod to be still ready right after they have patched its image.
_RESTART_DELAY_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class ContainerImages:
    """The images that one container needs in order to start."""

    # The container's own image; None if it runs on the node's files.
    image: UnpackedImage | None = None
    # The directories from which the runtime makes the container's root.
    layers: tuple[str, ...] = ()
    # The directory of each image volume, by the volume's name.
    volumes: Mapping[str, str] = field(default_factory=dict)


class PodImages:
    """Pulls and holds the images of one pod. `send` delivers an event to the pod's state machine."""

    # The pod's manifest from the last call of `update`.
    _pod: core.Pod

    def __init__(
        self, uid: str, state: PodState, context: WorkerContext, send: Callable[[events.Event], None]
    ) -> None:
        self._uid = uid
        self._state = state
        self._context = context
        self._send = send
        # The names under which this pod holds images in the store.
        self._holders: set[str] = set()
        # The timer that restarts the containers whose image has changed.
        self._restart_timer: asyncio.TimerHandle | None = None
        # The running pull of each container, with the image that its manifest named when the pull began.
        self._pulls: dict[str, tuple[str, asyncio.Task[ContainerImages]]] = {}
        # After a restart of the agent, hold the images of the containers that run, or may run again.
        for container in state.containers:
            # The volume name "" stands for the container's own image.
            if (container.is_active or state.stage is Stage.RUNNING) and context.images is not None:
                for volume, image_id in container.image_ids:
                    context.images.hold(image_id, self._holder(container.plan.name, volume))

    def _holder(self, container: str, volume: str) -> str:
        """Returns the holder's name for a volume's image, or for the container's own if `volume` is ""."""
        holder = f"{self._uid}/{container}/{volume}"
        self._holders.add(holder)
        return holder

    async def fetch(
        self,
        pod: core.Pod,
        container: core.Container,
        run: int,
        earlier_image: Callable[[Images, str], str] | None = None,
    ) -> ContainerImages:
        """Returns a container's image and those of the volumes that it mounts, and pulls them if necessary.

        `earlier_image` is that of `DockerStart`.
        Raises: ImageFailure, with the reason PULL_ABANDONED if `update` has cancelled the pull.
        """
        mounted = {mount.name for mount in container.volumeMounts}
        wanted = {
            volume.name: (volume.volumeSource.image.reference, volume.volumeSource.image.pullPolicy)
            for volume in pod.spec.volumes
            if volume.name in mounted and volume.volumeSource.HasField("image")
        }
        if container.image:
            # The container's own image has the empty volume name.
            wanted[""] = (container.image, container.imagePullPolicy)
        state = self._state.container(container.name)
        if earlier_image is not None and self._context.images is not None and state is not None:
            image_id = earlier_image(self._context.images, state.image)
            if image_id and container.image:
                wanted[""] = (image_id, "IfNotPresent")
        if self._context.why_no_images:
            # This node can use only a pushed folder, and only as the container's own image. The name of a
            # pushed folder has no registry host. With the setting `ignores_images`, not even that is used.
            may_be_pushed = (
                container.image
                and not self._context.settings.ignores_images
                and not has_registry_host(container.image)
            )
            usable = {"": wanted[""]} if may_be_pushed else {}
            if wanted != usable:
                self._check_may_ignore_image()
            wanted = usable
        if not wanted or self._context.images is None:
            return ContainerImages()
        pull = asyncio.create_task(self._fetch(self._context.images, pod, container, run, wanted))
        self._pulls[container.name] = (container.image, pull)
        # This cancels the pull at once if the pod is already stopping.
        self.update(pod)
        try:
            await asyncio.wait([pull])
        finally:
            pull.cancel()
            del self._pulls[container.name]
        if pull.cancelled():
            raise ImageFailure("the pod does not need the image any more", events.PULL_ABANDONED)
        return pull.result()

    async def _fetch(
        self,
        images: Images,
        pod: core.Pod,
        container: core.Container,
        run: int,
        wanted: Mapping[str, tuple[str, str]],
    ) -> ContainerImages:
        """Gets the images in `wanted`, one after the other.

        `wanted` maps a volume's name, or "" for the container itself, to a reference and a pull policy.
        """
        fetched = {}
        for volume, (reference, policy) in wanted.items():
            report = _PullReport(pod, container.name, run, reference, self._context, self._send)
            holder = self._holder(container.name, volume)
            try:
                fetched[volume] = await images.ensure(
                    reference, policy, self._pull_secrets(pod), holder, report.progress
                )
            except ImageFailure as error:
                if isinstance(error, NotAPushedFolder) and not error.masters_error:
                    self._check_may_ignore_image()
                ignores_image = self._context.why_no_images and not self._context.refuses_fallback
                if ignores_image and _may_run_without_image(container, error):
                    return ContainerImages()
                container_state = self._state.container(container.name)
                has_failed_before = container_state is not None and container_state.pull_backoff_ns
                if error.reason == PULL_ERROR and has_failed_before:
                    report.record_backoff()
                raise ImageFailure(f'Failed to pull image "{reference}": {error}', error.reason) from None
            finally:
                if report.timer is not None:
                    report.timer.cancel()
                if report.began:
                    OPERATIONS.runtime_seconds["pull_image"].observe(time.monotonic() - report.began)
                    OPERATIONS.runtime_errors["pull_image"] += 0 if volume in fetched else 1
            if self._context.why_no_images and not is_pushed_folder(fetched[volume]):
                # This ordinary image is left in the store from a time when the node could use it.
                images.release(holder)
                self._check_may_ignore_image()
                return ContainerImages()
            report.record_success(fetched[volume])
        image_ids = tuple((volume, image.id) for volume, image in fetched.items())
        own_image = fetched.pop("", None)
        signal = stop_signal(container, own_image.config) if own_image is not None else 0
        self._send(events.ImagesReady(container.name, run, container.image, image_ids, signal))
        volumes = {name: await images.flatten(image) for name, image in fetched.items()}
        if own_image is None:
            return ContainerImages(volumes=volumes)
        is_stacked = own_image.layers and self._context.runtime.stacks_layers
        return ContainerImages(
            own_image, own_image.layers if is_stacked else (await images.flatten(own_image),), volumes
        )

    def _check_may_ignore_image(self) -> None:
        """Raises ImageFailure unless the user has chosen that containers run without their images."""
        if self._context.refuses_fallback:
            raise ImageFailure(
                f"this node cannot run images, because {self._context.namespace_denial}. To run the command "
                "on the machine's own files instead, start the node with --runtime=host",
                events.CONFIG_ERROR,
            )

    async def with_health_check(
        self, pod: core.Pod, container: core.Container, images: ContainerImages
    ) -> ContainerImages:
        """Asks the registry for the HEALTHCHECK of an image that an earlier release has pulled without it.

        No layer is downloaded. If the registry does not answer, `images` is returned unchanged.
        """
        store = self._context.images
        if store is None or images.image is None or container.imagePullPolicy == "Never":
            return images
        holder = self._holder(container.name, volume="")
        try:
            async with asyncio.timeout(_HEALTH_CHECK_PULL_TIMEOUT_S):
                image = await store.ensure(
                    images.image.id, "Always", self._pull_secrets(pod), holder, lambda *_: None
                )
        except (ImageFailure, TimeoutError) as error:
            log.warning("cannot get the HEALTHCHECK of an image", image=images.image.id, why=repr(error))
            return images
        return replace(images, image=image)

    def _pull_secrets(self, pod: core.Pod) -> list[bytes]:
        """Returns the Docker configurations in the pod's imagePullSecrets."""
        lookup = self._context.configs.lookup(pod.metadata.namespace)
        docker_configs = []
        for reference in pod.spec.imagePullSecrets:
            # As in Kubernetes, the pull is tried without a Secret that is missing.
            with contextlib.suppress(NotKnownYet):
                secret = lookup(SECRET, reference.name)
                if isinstance(secret, core.Secret):
                    docker_configs += docker_configs_of(secret)
        return docker_configs

    def update(self, pod: core.Pod) -> None:
        """Cancels pulls that the pod no longer needs, and schedules restarts for changed images."""
        is_running = self._state.stage is Stage.RUNNING
        for name, (reference, pull) in self._pulls.items():
            if not is_running or reference != container_of(pod, name).image:
                pull.cancel()
        self._pod = pod
        if self._restart_timer is None and self._outdated_containers():
            self._restart_timer = asyncio.get_running_loop().call_later(
                _RESTART_DELAY_S, self._restart_outdated
            )

    def _outdated_containers(self) -> list[ContainerState]:
        """Returns the containers whose image differs from the manifest's, and that may be restarted."""
        if self._state.stage is not Stage.RUNNING:
            return []
        return [
            container
            for container in self._state.containers
            if container.phase is Phase.RUNNING
            and container.plan.restart_policy != "Never"
            and container.image
            and container.image != container_of(self._pod, container.plan.name).image
        ]

    def _restart_outdated(self) -> None:
        self._restart_timer = None
        for container in self._outdated_containers():
            message = f"Container {container.plan.name} definition changed, will be restarted"
            self._send(events.RestartRequested(container.plan.name, container.run, message))

    def release(self) -> None:
        """Releases all of the pod's images, after its processes have ended."""
        if self._restart_timer is not None:
            self._restart_timer.cancel()
        while self._holders and self._context.images is not None:
            self._context.images.release(self._holders.pop())


def _may_run_without_image(container: core.Container, error: ImageFailure) -> bool:
    """Whether a node with --runtime=host should start a container without the image that it failed to get.

    - After NotAPushedFolder without `masters_error` (the image is known not to be a pushed folder): yes.
    - After NotAPushedFolder with `masters_error` (asking the masters has failed, so it may be one): only if
      the container has a command or args.
    - After ErrImagePull (PULL_ERROR): no.
    - After any other error, such as ErrImageNeverPull or InvalidImageName: yes.
    """
    if isinstance(error, NotAPushedFolder):
        return not error.masters_error or bool(container.command or container.args)
    return error.reason != PULL_ERROR


@dataclass(slots=True)
class _PullReport:
    """Reports the progress of one pull in Kubernetes Events and in the pod's status."""

    pod: core.Pod
    container: str
    run: int
    reference: str
    context: WorkerContext
    send: Callable[[events.Event], None]
    # When the download began, by time.monotonic(). It is 0 as long as nothing had to be downloaded.
    began: float = 0.0
    # The end of the status message, such as ": 1.0 of 3.5 MB".
    amount: str = ""
    # The timer of the next progress report.
    timer: asyncio.TimerHandle | None = None

    def progress(self, arrived_bytes: int, total_bytes: int) -> None:
        self.amount = f": {arrived_bytes / 1e6:.1f} of {total_bytes / 1e6:.1f} MB" if total_bytes else ""
        if self.context.why_no_images and not total_bytes:
            # The size is not known yet. Do not report a pull yet, as the image may not be a pushed folder.
            return
        if not self.began:
            self.began = time.monotonic()
            self._record("Pulling", f'Pulling image "{self.reference}"')
            self._report()
        elif self.timer is None:
            self.timer = asyncio.get_running_loop().call_later(_PROGRESS_INTERVAL_S, self._report)

    def _report(self) -> None:
        self.timer = None
        self.send(events.Pulling(self.container, self.run, f'pulling image "{self.reference}"{self.amount}'))

    def record_success(self, image: UnpackedImage) -> None:
        if self.began:
            took = f"in {time.monotonic() - self.began:.2f}s. Image size: {image.size_bytes} bytes."
            self._record("Pulled", f'Successfully pulled image "{self.reference}" {took}')
        else:
            self._record("Pulled", f'Container image "{self.reference}" already present on machine')

    def record_backoff(self) -> None:
        self._record("BackOff", f'Back-off pulling image "{self.reference}"')

    def _record(self, reason: str, message: str) -> None:
        self.context.reporter.record(self.pod, RecordEvent("Normal", reason, message, self.container))

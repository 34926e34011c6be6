"""Gets the images of one pod's containers and volumes, and holds them until the pod ends."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Mapping
from dataclasses import field
from typing import Final

from orchestra.base.records import dataclass
from orchestra.objects.pods.images import docker_configs_of
from orchestra.objects.pods.references import SECRET
from orchestra.pb import core
from orchestra_agent.images.contract import (
    PULL_ERROR,
    Image,
    ImageFailure,
    Images,
    NoPushedFolder,
    names_host,
    stands_on_node,
)
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent
from orchestra_agent.pod_model.lifecycle.plans import container_of
from orchestra_agent.pod_model.lifecycle.states import ContainerState, Phase, PodState, Stage
from orchestra_agent.pod_model.spec.configs import NotKnownYet
from orchestra_agent.pod_model.spec.image_settings import stop_signal
from orchestra_agent.pods.context import WorkerContext

# The least time between two reports of a pull's progress, because each costs the masters a write.
_PROGRESS_S: Final = 2.0
# A kubelet reports a pod as ready for about a second after its image has changed. Programs that read or write
# the pod right after their change rely on that.
_SWAP_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class ContainerImages:
    """The images that one container needs in order to start."""

    # The container's own image; None if it runs on the node's files.
    image: Image | None = None
    # The directories from which the runtime makes the container's root.
    layers: tuple[str, ...] = ()
    # The directory of each image volume, by the volume's name.
    volumes: Mapping[str, str] = field(default_factory=dict)


class PodImages:
    """Pulls and holds the images of one pod. `send` delivers an event to the pod's state machine."""

    # The pod as `follow` has last seen it.
    _pod: core.Pod

    def __init__(
        self, uid: str, state: PodState, context: WorkerContext, send: Callable[[events.Event], None]
    ) -> None:
        self._uid = uid
        self._state = state
        self._context = context
        self._send = send
        self._holders: set[str] = set()
        self._swap: asyncio.TimerHandle | None = None
        # The running pull of each container, with the image that its manifest named when the pull began.
        self._pulls: dict[str, tuple[str, asyncio.Task[ContainerImages]]] = {}
        for c in state.containers:
            for volume, image_id in c.image_ids if c.live else ():
                if context.images is not None:
                    context.images.hold(image_id, self._holder(c.plan.name, volume))

    def _holder(self, container: str, volume: str) -> str:
        holder = f"{self._uid}/{container}/{volume}"
        self._holders.add(holder)
        return holder

    async def fetch(self, pod: core.Pod, container: core.Container, run: int) -> ContainerImages:
        """Gets a container's image and those of the volumes that it mounts, and pulls them if need be.

        Raises: ImageFailure, with the reason PULL_ABANDONED when `follow` has ended the pull.
        """
        mounted = {mount.name for mount in container.volumeMounts}
        wanted = {
            volume.name: (volume.volumeSource.image.reference, volume.volumeSource.image.pullPolicy)
            for volume in pod.spec.volumes
            if volume.name in mounted and volume.volumeSource.HasField("image")
        }
        if container.image:
            wanted[""] = (container.image, container.imagePullPolicy)
        if self._context.why_no_images:
            # A node without namespaces runs pushed folders, which only the masters have.
            may_be_pushed = (
                container.image
                and not self._context.settings.ignores_images
                and not names_host(container.image)
            )
            wanted = {"": wanted[""]} if may_be_pushed else {}
        if not wanted or self._context.images is None:
            return ContainerImages()
        pull = asyncio.create_task(self._fetch(self._context.images, pod, container, run, wanted))
        self._pulls[container.name] = (container.image, pull)
        self.follow(pod)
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
        found = {}
        for volume, (reference, policy) in wanted.items():
            report = _PullReport(pod, container.name, run, reference, self._context, self._send)
            holder = self._holder(container.name, volume)
            try:
                found[volume] = await images.ensure(
                    reference, policy, self._secrets(pod), holder, report.progress
                )
            except ImageFailure as error:
                if self._context.why_no_images and _runs_without(container, error):
                    return ContainerImages()
                state = self._state.container(container.name)
                if error.reason == PULL_ERROR and state is not None and state.pull_backoff_ns:
                    report.backs_off()
                raise ImageFailure(f'Failed to pull image "{reference}": {error}', error.reason) from None
            finally:
                if report.timer is not None:
                    report.timer.cancel()
            if self._context.why_no_images and not stands_on_node(found[volume]):
                # The node has it from a time when it had namespaces.
                images.release(holder)
                return ContainerImages()
            report.done(found[volume])
        ids = tuple((volume, image.id) for volume, image in found.items())
        own = found.pop("", None)
        signal = stop_signal(container, own.config) if own is not None else 0
        self._send(events.ImagesReady(container.name, run, container.image, ids, signal))
        volumes = {name: await images.flattened(image) for name, image in found.items()}
        if own is None:
            return ContainerImages(volumes=volumes)
        is_stacked = own.layers and self._context.runtime.stacks_layers
        return ContainerImages(own, own.layers if is_stacked else (await images.flattened(own),), volumes)

    def _secrets(self, pod: core.Pod) -> list[bytes]:
        look = self._context.configs.lookup(pod.metadata.namespace)
        found = []
        for reference in pod.spec.imagePullSecrets:
            # As in Kubernetes, the pull is tried without a Secret that is missing.
            with contextlib.suppress(NotKnownYet):
                secret = look(SECRET, reference.name)
                if isinstance(secret, core.Secret):
                    found += docker_configs_of(secret)
        return found

    def follow(self, pod: core.Pod) -> None:
        """Ends pulls that the pod does not need any more, and restarts containers whose image has changed."""
        runs = self._state.stage is Stage.RUNNING
        for name, (reference, pull) in self._pulls.items():
            if not runs or reference != container_of(pod, name).image:
                pull.cancel()
        self._pod = pod
        if self._swap is None and self._outdated():
            self._swap = asyncio.get_running_loop().call_later(_SWAP_S, self._restart_outdated)

    def _outdated(self) -> list[ContainerState]:
        """Returns the containers that run another image than the pod names, and that may be restarted."""
        return [
            c
            for c in (self._state.containers if self._state.stage is Stage.RUNNING else ())
            if c.phase is Phase.RUNNING
            and c.plan.policy != "Never"
            and c.image
            and c.image != container_of(self._pod, c.plan.name).image
        ]

    def _restart_outdated(self) -> None:
        self._swap = None
        for c in self._outdated():
            message = f"Container {c.plan.name} definition changed, will be restarted"
            self._send(events.Restart(c.plan.name, c.run, message))

    def release(self) -> None:
        """Lets go of all the pod's images, after its processes have ended."""
        if self._swap is not None:
            self._swap.cancel()
        while self._holders and self._context.images is not None:
            self._context.images.release(self._holders.pop())


def _runs_without(container: core.Container, error: ImageFailure) -> bool:
    """Whether a node without namespaces passes over an image that it cannot get, and uses its own files.

    A container that has a command does not wait for masters that are away.
    """
    if isinstance(error, NoPushedFolder):
        return not error.unanswered or bool(container.command or container.args)
    return error.reason != PULL_ERROR


@dataclass(slots=True)
class _PullReport:
    """Reports one pull in events and in the pod's status."""

    pod: core.Pod
    container: str
    run: int
    reference: str
    context: WorkerContext
    send: Callable[[events.Event], None]
    began: float = 0.0
    amount: str = ""
    timer: asyncio.TimerHandle | None = None

    def progress(self, arrived: int, total: int) -> None:
        self.amount = f": {arrived / 1e6:.1f} of {total / 1e6:.1f} MB" if total else ""
        if self.context.why_no_images and not total:
            # It is not known yet whether this node can use the image.
            return
        if not self.began:
            self.began = time.monotonic()
            self._record("Pulling", f'Pulling image "{self.reference}"')
            self._report()
        elif self.timer is None:
            self.timer = asyncio.get_running_loop().call_later(_PROGRESS_S, self._report)

    def _report(self) -> None:
        self.timer = None
        self.send(events.Pulling(self.container, self.run, f'pulling image "{self.reference}"{self.amount}'))

    def done(self, image: Image) -> None:
        if self.began:
            took = f"in {time.monotonic() - self.began:.2f}s. Image size: {image.size_bytes} bytes."
            self._record("Pulled", f'Successfully pulled image "{self.reference}" {took}')
        else:
            self._record("Pulled", f'Container image "{self.reference}" already present on machine')

    def backs_off(self) -> None:
        self._record("BackOff", f'Back-off pulling image "{self.reference}"')

    def _record(self, reason: str, message: str) -> None:
        self.context.reporter.record(self.pod, RecordEvent("Normal", reason, message, self.container))

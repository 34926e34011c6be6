"""Sets up and releases what a pod's containers need: its directory, tokens, volumes, devices and sandbox."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.objects.pods.fencing import needs_lease
from orchestra.objects.pods.qos import qos_class
from orchestra.objects.pods.service_accounts import projected_certificates
from orchestra.pb import core
from orchestra_agent.node import user_ids
from orchestra_agent.node.pressure import is_never_evicted
from orchestra_agent.pod_model.lifecycle import events, resize
from orchestra_agent.pod_model.lifecycle.events import EVICTED, REJECTED
from orchestra_agent.pod_model.lifecycle.states import PodState
from orchestra_agent.pod_model.spec.admission import unsupported_pod_failure
from orchestra_agent.pod_model.spec.devices import uses_devices
from orchestra_agent.pods.containers.pod_images import PodImages
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.sandboxes.network_attachment import NetworkAttachment
from orchestra_agent.pods.sandboxes.sandbox import PodSandbox
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.persistent_volumes.pod_claims import VolumeAccess
from orchestra_agent.volumes.pod_volumes import PodVolumes
from orchestra_agent.volumes.sources.contents import no_certificates
from orchestra_agent.volumes.tokens.pod_tokens import PodTokens

if TYPE_CHECKING:
    from orchestra_agent.pods.certificates import PodCertificates
    from orchestra_agent.pods.devices import PodDevices

_MEMORY_TAINT: Final = "node.kubernetes.io/memory-pressure"


class PodProvisioner:
    """Provisions one pod, when its worker asks for it. Each step reports its outcome as an event.

    allocated: returns the manifest with the resources that the node has allocated, which during a resize
        differ from its spec.
    is_open: whether the sandbox was opened before the agent restarted.
    """

    def __init__(
        self,
        pod: core.Pod,
        state: PodState,
        context: WorkerContext,
        network: NetworkAttachment,
        images: PodImages,
        *,
        allocated: Callable[[], core.Pod],
        send: Callable[[events.Event], Awaitable[None]],
        send_soon: Callable[[events.Event], None],
        credentials_changed: Callable[[], None],
        is_open: bool,
    ) -> None:
        self._context = context
        self._network = network
        self._images = images
        self._send = send
        self.directory = PodDirectory.of(context.settings.data_dir, pod)
        spawner_root = context.runtime.spawner_root
        self.tokens = PodTokens(
            pod,
            context.tokens,
            self.directory,
            spawner_root,
            credentials_changed,
            partial(context.record, pod, "Warning", "TokenMissing"),
            network.api_addresses_for_pod,
        )
        self.certificates: PodCertificates | None = None
        if any(projected_certificates(pod)):
            from orchestra_agent.pods import certificates

            self.certificates = certificates.PodCertificates(
                pod, context, self.directory, credentials_changed
            )
        self.volumes = PodVolumes(
            pod,
            self.directory,
            context.node,
            context.configs,
            spawner_root,
            self.tokens.projected,
            # The third argument records Events about the PersistentVolumes.
            VolumeAccess(
                context.volumes,
                context.mount_namespace,
                partial(context.record, pod, "Normal"),
                context.volume_views,
                context.drbd,
                context.folder_guard,
            ),
            context.csi,
            no_certificates if self.certificates is None else self.certificates.current,
        )
        self.volumes.pod = allocated()
        self.devices: PodDevices | None = None
        if context.devices is not None and uses_devices(pod):
            from orchestra_agent.pods import devices

            self.devices = devices.PodDevices(pod, state, context, context.devices, self.directory, send_soon)
        self.sandbox = PodSandbox(
            pod,
            context,
            self.directory,
            self.volumes,
            allocated,
            send,
            # No retry is needed, because the sandbox keeps waiting for the volume.
            lambda why: send_soon(events.SandboxFailed(why, waits_for_volume=True)),
            # If the sandbox is not open yet, its `open` sets this later.
            leased=is_open and needs_lease(pod),
        )

    def remove_credentials(self) -> None:
        """Stops renewing the pod's tokens and certificates, and removes their files."""
        self.tokens.remove()
        if self.certificates is not None:
            self.certificates.remove()

    async def admit(self) -> events.PodFailed | None:
        """Admits the pod, and reserves its addresses and ports. Returns the event of a rejection, or None."""
        pod = self.sandbox.pod
        runtime = self._context.runtime
        own_network = self._network.can_have_own_namespace
        failure = unsupported_pod_failure(
            pod,
            runtime.isolation,
            agent_uid=user_ids.host_uid(),
            own_network=own_network,
            unsupported=runtime.unsupported,
            id_count=user_ids.agent_namespace.count,
        )
        failure = failure or pressure_failure(pod, self._context.pressure_conditions())
        failure = failure or resize.admission_failure(pod, self._context.resources_for(pod.metadata.uid))
        if failure is not None:
            return events.PodFailed(*failure)
        return await self._network.reserve()

    async def open(self) -> None:
        """Prepares the devices, and opens the sandbox."""
        if self.devices is None or await self.devices.prepare():
            await self.sandbox.open(self._network)

    def stop_waiting(self) -> None:
        """Makes `open` stop waiting for the node's address, its lease or the pod's devices."""
        self.sandbox.stop_waiting()
        if self.devices is not None:
            self.devices.stop_waiting()

    async def discard_sandbox(self) -> None:
        """Closes the sandbox, so that the next one is in the pod network."""
        await self.volumes.stop_updates()
        await self.sandbox.close()
        rejection = await self._network.move_to_pod_network()
        if rejection is None:
            await self.tokens.rewrite()
        await self._send(rejection or events.SandboxDiscarded())

    async def close(self, after: Iterable[asyncio.Task[None] | None]) -> None:
        """Removes the sandbox, and releases the pod's volumes, tokens, addresses, images and devices.

        `after` has the tasks that may still be opening or discarding the sandbox.
        """
        self._network.mark_closing()
        # This only stops the updates of the volumes' files. `release` unmounts them, below.
        await self.volumes.close()
        for task in filter(None, after):
            await asyncio.wait([task])
        await self.sandbox.close()
        await self.volumes.release()
        self.remove_credentials()
        self._network.release()
        self._images.release()
        if self.devices is not None:
            await self.devices.release()
        await self._send(events.SandboxClosed())


def pressure_failure(pod: core.Pod, conditions: Collection[str]) -> tuple[str, str] | None:
    """Returns the reason and the message with which the node rejects a pod, or None if it admits the pod.

    The scheduler avoids such a node, but a DaemonSet's pods and pods with `nodeName` still arrive, and could
    be evicted soon after they start.

    Source: Kubernetes' pkg/kubelet/eviction/eviction_manager.go (Admit).

    A rejected pod fails with that reason and message. `conditions` has the types of the node's pressure
    conditions that are true, such as DiskPressure.
    """
    if not conditions or is_never_evicted(pod):
        return None
    if set(conditions) == {"MemoryPressure"}:
        is_tolerated = any(map(_tolerates_memory_pressure, pod.spec.tolerations))
        if is_tolerated or qos_class(pod.spec) != "BestEffort":
            return None
    # As in the kubelet, the reason is "Evicted" although the pod never ran.
    return EVICTED, f"{REJECTED}The node had condition: [{' '.join(sorted(conditions))}]. "


def _tolerates_memory_pressure(toleration: core.Toleration) -> bool:
    # The memory-pressure taint has an empty value, so the operator Equal matches only with an empty value.
    matches_value = toleration.operator == "Exists" or not toleration.value
    return toleration.key in ("", _MEMORY_TAINT) and toleration.effect in ("", "NoSchedule") and matches_value

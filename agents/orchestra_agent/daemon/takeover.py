"""Takes over the pods of the previous agent."""

import os

from orchestra.objects.pods.fencing import needs_long_lease
from orchestra.objects.pods.isolation import DOCKER_SOCKET
from orchestra.pb import core
from orchestra_agent.daemon.parts import AgentParts
from orchestra_agent.runtime.contract import RecoveredState, RuntimeFailure
from orchestra_agent.volumes.csi.dependencies import RECORDS_FOLDER


async def take_over_pods(parts: AgentParts, recovered: RecoveredState) -> None:
    """Restores the pods' devices and CSI volumes, and then gives each running pod a worker."""
    await parts.devices.restore()
    csi_records = parts.settings.data_dir / RECORDS_FOLDER
    if csi_records.is_dir() and os.listdir(csi_records):
        await parts.csi.get()
    if recovered.checkpoints or recovered.sandboxes:
        from orchestra_agent.pods.managers.recovery import recover_pods

        await recover_pods(recovered, parts.context, parts.registry)
        if recovered.running:
            (await parts.node_views.get()).adopt(recovered)
        for pod in filter(needs_long_lease, parts.registry.pods()):
            if pod.metadata.uid in recovered.sandboxes:
                (await parts.long_lease.get()).adopt(pod.metadata.uid)
        for pod in parts.registry.pods():
            if DOCKER_SOCKET in pod.metadata.annotations and pod.metadata.uid in recovered.sandboxes:
                await _resume_docker_socket(parts, pod)
    # Pods whose IP addresses are no longer routable fail, so that controllers replace them.
    await parts.updates.follow_pod_network()


async def _resume_docker_socket(parts: AgentParts, pod: core.Pod) -> None:
    try:
        await parts.context.open_docker_socket(pod)
    except (RuntimeFailure, OSError) as error:
        parts.context.record(pod, "Warning", "FailedMount", f"Docker's socket is not served: {error}")

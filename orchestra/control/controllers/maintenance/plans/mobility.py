"""Predicts which pods of a node could not run on another one, and which would lose files on the way."""

from collections import defaultdict
from collections.abc import Sequence

from orchestra.base.errors import BadRequest
from orchestra.control.controllers.maintenance.plans.model import (
    ClusterObserved,
    controller_uid,
    lasting_claims,
)
from orchestra.control.controllers.storage.mirrors import placement
from orchestra.control.controllers.storage.plans.copies import handovers
from orchestra.control.controllers.storage.plans.copies.model import VolumeObserved
from orchestra.objects import volumes
from orchestra.objects.kinds import name_of
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.volumes import host_paths, mirrors
from orchestra.objects.volumes.folders import is_system_path
from orchestra.objects.volumes.matching import is_reachable
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.replacements import owner_of
from orchestra.pb import core


def application_of(cluster: ClusterObserved, pod: core.Pod) -> str:
    """Names the pod's application, as in "deployment shop/web"."""
    workload = cluster.workload(controller_uid(pod))
    owner = (workload and owner_of(workload.owner)) or owner_of(pod)
    return f"{owner.kind.lower()} {owner.namespace}/{owner.name}" if owner else f"pod {name_of(pod)}"


def why_not_replaced(cluster: ClusterObserved, pod: core.Pod) -> str:
    """Returns why nothing creates another pod after this one's eviction, or ""."""
    if not controller_uid(pod):
        return "it has no controller, and is not replaced"
    job = cluster.job(controller_uid(pod))
    return "it runs only once, and is not started again" if job and jobs.runs_once(job) else ""


def volume_destination(observed: VolumeObserved) -> tuple[str, str]:
    """Returns the node to which a volume would follow its pods and "", or "" and the reason for none."""
    try:
        if observed.is_replicated:
            return handovers.destination(observed)
        if not volumes.is_mirrored(observed.volume):
            return "", f"{observed.claim} is only on this node: `orchestra volume move` moves it"
        mirror = mirrors.read_mirror(observed.volume)
        peer = next((each for each in observed.nodes() if name_of(each) == mirror.peer), None)
        if peer is None:
            return "", f"{observed.claim} has no second copy"
        why = observed.why_unfit(peer)
        why = f"node {mirror.peer} {why}" if why else placement.why_no_failover(observed, mirror)
        return ("", why) if why else (mirror.peer, "")
    except BadRequest as error:
        return "", error.message


def _why_tied(cluster: ClusterObserved, pod: core.Pod) -> str:
    """Returns what ties a pod's replacement to the pod's node, whatever other nodes there are, or ""."""
    owner = cluster.job(controller_uid(pod))
    workload = cluster.workload(controller_uid(pod))
    controller = workload.owner if workload else owner
    if controller is not None and controller.spec.template.spec.nodeName:
        return "its template names this node"
    for volume in pod.spec.volumes:
        source = volume.volumeSource
        path = host_paths.host_path_of(source.hostPath) if source.HasField("hostPath") else ""
        if path and not is_system_path(path) and host_paths.writable_targets(pod.spec, volume.name):
            return f"it keeps files in {path} on this node"
    return ""


def _destination(
    cluster: ClusterObserved, pod: core.Pod, arrivals: dict[str, list[core.Pod]]
) -> tuple[str, str]:
    """Returns a node that would take the pod and "", or "" and the reason for none."""
    if why := why_not_replaced(cluster, pod) or _why_tied(cluster, pod):
        return "", why
    bound = list(filter(None, map(cluster.volume_of, lasting_claims(pod))))
    for observed in filter(None, map(cluster.observe, bound)):
        # The other provisioned volumes of the pod are in this one's group.
        return volume_destination(observed)
    why = "no other node is ready and uncordoned"
    for node in cluster.nodes:
        name = name_of(node)
        if name == pod.spec.nodeName or node.spec.unschedulable or not is_ready(node):
            continue
        if unreachable := next((each for each in bound if not is_reachable(each, node.metadata)), None):
            why = f'node "{name}" does not reach claim "{unreachable.spec.claimRef.name}"'
        elif unplaced := cluster.why_unplaced(pod, node, [*cluster.pods_on(name), *arrivals[name]]):
            why = f'no other node fits: node "{name}" cannot take {unplaced}'
        else:
            return name, ""
    return "", why


def immovable_pods(cluster: ClusterObserved, pods: Sequence[core.Pod]) -> dict[str, str]:
    """Returns by uid why some of these pods could not run elsewhere, if all of them were evicted."""
    arrivals: dict[str, list[core.Pod]] = defaultdict(list)
    reasons = {}
    for pod in sorted(pods, key=lambda pod: (-pod.spec.priority, name_of(pod))):
        node, why = _destination(cluster, pod, arrivals)
        if node:
            arrivals[node].append(pod)
        else:
            reasons[pod.metadata.uid] = why
    return reasons

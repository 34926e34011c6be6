"""Predicts which pods and volumes of a node could not go to another one."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence

from orchestra.base.errors import BadRequest
from orchestra.features.drbd.control import placement
from orchestra.features.maintenance.control.plans.model import ClusterObserved, controller_uid, lasting_claims
from orchestra.features.volume_copies.control.plans import handovers
from orchestra.features.volume_copies.control.plans.model import VolumeObserved
from orchestra.objects import volumes
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import name_of
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.policies import budgets
from orchestra.objects.volumes import drbd, host_paths
from orchestra.objects.volumes.drbd_readiness import claim_text
from orchestra.objects.volumes.failover_readiness import claim_of
from orchestra.objects.volumes.host_paths import is_system_path
from orchestra.objects.volumes.matching import is_reachable
from orchestra.objects.workloads.replacements import owner_of, why_not_replaced
from orchestra.pb import core


def application_of(cluster: ClusterObserved, pod: core.Pod) -> str:
    """Names the pod's application, as in "deployment shop/web"."""
    workload = cluster.workload(controller_uid(pod))
    owner = (workload and owner_of(workload.owner)) or owner_of(pod)
    return f"{owner.kind.lower()} {owner.namespace}/{owner.name}" if owner else f"pod {name_of(pod)}"


def volume_destination(observed: VolumeObserved) -> tuple[str, str]:
    """Returns the node to which a volume would follow its pods and "", or "" and the reason for none."""
    try:
        if observed.is_replicated:
            return handovers.destination(observed)
        if not volumes.is_mirrored(observed.volume):
            return "", f"{observed.claim} is only on this node: `orchestra volume move` moves it"
        mirror = drbd.read_mirror(observed.volume)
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
    owner = cluster.job_of(pod)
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
    if why := why_not_replaced(pod, cluster.job_of(pod)) or _why_tied(cluster, pod):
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


def _held_by_budgets(
    cluster: ClusterObserved, pods: Sequence[core.Pod], immovable: Collection[str]
) -> Iterator[tuple[core.Pod, str]]:
    """Yields the pods that a budget would keep even if every pod that can run elsewhere were ready."""
    for budget in cluster.budgets():
        neighbours = (pod for pod in pods if pod.metadata.namespace == budget.metadata.namespace)
        selected = budgets.selected_pods(budget, neighbours)
        lost = [pod for pod in selected if pod.metadata.uid in immovable]
        for pod in lost or selected:
            # At best, it is the last of the pods that get no replacement.
            best = copy_of(budget.status)
            best.currentHealthy = best.expectedPods - max(1, len(lost)) + int(budgets.is_healthy(pod))
            # A budget without a status has not been counted yet.
            if best.observedGeneration and budgets.why_eviction_refused(budget, best, pod):
                needs = f"it needs {best.desiredHealthy} of {best.expectedPods} pods"
                why = budgets.problem_of(best) or needs
                yield pod, f"the drain would wait forever for budget {budget.metadata.name}: {why}"


def immovable_applications(
    cluster: ClusterObserved, pods: Sequence[core.Pod], *, obeys_budgets: bool
) -> dict[str, str]:
    """Returns by application why some of these unfinished pods cannot be evicted, or not run elsewhere."""
    # A pod without a controller needs --force, which is warning enough.
    reasons = immovable_pods(cluster, [pod for pod in pods if controller_uid(pod)])
    found = {application_of(cluster, pod): why for pod in pods if (why := reasons.get(pod.metadata.uid))}
    held = _held_by_budgets(cluster, pods, reasons) if obeys_budgets else ()
    for application, why in {application_of(cluster, pod): why for pod, why in held}.items():
        found[application] = f"{why}. Besides, {found[application]}" if application in found else why
    return found


def immovable_idle_claims(cluster: ClusterObserved, node: str) -> dict[str, str]:
    """Returns by claim why the pods that start later with a volume of the node would wait for that node."""
    found = {}
    for volume in cluster.volumes():
        is_bound = volumes.node_of(volume) == node and cluster.volume_of("/".join(claim_of(volume))) == volume
        observed = cluster.observe(volume) if is_bound and not volumes.is_mirrored(volume) else None
        if observed is None or any(pod.spec.nodeName == node for pod in observed.pods):
            continue
        if why := volume_destination(observed)[1]:
            found[claim_text(volume)] = f"no pod runs with it now, but {why}"
    return found

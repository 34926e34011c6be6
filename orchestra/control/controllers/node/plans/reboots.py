"""Plans the reboots of nodes, one at a time: which node is next, and the next step of the current reboot.

Coordinated reboots are a feature of Orchestra that Kubernetes lacks. A pod is "healthy" if it is ready, has
left the phase Pending, and is not terminating.

A `Reboot` is a record in an annotation of the Node. With `force`, it may evict pods that have no controller,
and take down a mirrored volume whose second node is away. A reboot passes through these stages, of which
Draining, Rebooting and Returning are UNDER_WAY:

- Waiting: requested, but another reboot or an obstacle delays it.
- Draining: the node is cordoned, and its pods are evicted.
- Rebooting: the agent is told to reboot the machine. This ends once the node is ready with a new boot id.
- Returning: the node is uncordoned, and the plan waits until as many pods and masters run as before.
- Done, Failed or Cancelled. A failed reboot blocks all others until a user repeats or cancels it.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from orchestra.control.controllers.plans.pods import is_deleting, is_finished
from orchestra.objects.kinds import name_of
from orchestra.objects.nodes import reboots as stages
from orchestra.objects.nodes.reboot_conditions import needs_reboot, reboot_failure, why_cannot_reboot
from orchestra.objects.nodes.reboots import Reboot, reboot_of
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.policies.budgets import is_healthy
from orchestra.objects.volumes.failover_readiness import awaited_copies, claim_of
from orchestra.objects.workloads.replacements import Workload, is_daemon, owner_of
from orchestra.pb import core, storage

# A reboot fails if one of its stages takes longer than this.
STAGE_SECONDS: Final = 30 * 60
# Once the stage Draining has lasted this long, the node is rebooted even without the last copy of a
# replicated volume, and the volume's pods cannot start until the node is back.
LAST_COPY_SECONDS: Final = 20 * 60
# The shortest duration of the stage Returning. Right after the boot, a pod's status may still show Ready from
# before the reboot, because the agent has not updated it yet.
SETTLE_SECONDS: Final = 3
# The shortest time before another automatic reboot, so that a machine which always reports that it needs a
# reboot is not rebooted in a loop.
AUTOMATIC_PAUSE_SECONDS: Final = 6 * 3600


@dataclass(frozen=True, slots=True)
class RebootObserved:
    """The state of the cluster that the plan reads."""

    # The time, in seconds since the epoch.
    now: int
    nodes: Sequence[core.Node]
    # Returns the pods on the node with a given name.
    pods_on: Callable[[str], Sequence[core.Pod]]
    # Returns a ReplicaSet, ReplicationController or StatefulSet with its pods, by its uid.
    workload: Callable[[str], Workload | None]
    # Returns whether a uid is that of an existing DaemonSet.
    is_daemon_set: Callable[[str], bool]
    # How many masters are running.
    masters: int
    # The addresses of the masters that are not running.
    masters_away: Sequence[str] = ()
    # Whether the time window for automatic reboots is open. In it, nodes whose package manager asks for a
    # reboot (`needs_reboot`) get one without a user's request.
    allows_automatic_reboots: bool = False
    volumes: Callable[[], Sequence[storage.PersistentVolume]] = tuple


@dataclass(frozen=True, slots=True)
class RebootStep:
    """What to do next about the reboot of one node."""

    node: core.Node
    # The record of the reboot that the Node should have.
    reboot: Reboot
    evict: Sequence[core.Pod] = ()
    # Whether to command the node's agent to reboot the machine.
    send_command: bool = False


def plan(cluster: RebootObserved) -> list[RebootStep]:
    """Returns the next steps, or none if no reboot is wanted."""
    found = [(node, reboot_of(node)) for node in sorted(cluster.nodes, key=name_of)]
    for node, reboot in found:
        if reboot and reboot.stage in stages.UNDER_WAY:
            return [_advance(cluster, node, reboot)]
    failed = next((name_of(node) for node, each in found if each and each.stage == stages.FAILED), "")
    halt_reason = f"the reboot of {failed} has failed: repeat or cancel it" if failed else ""
    steps = []
    for node, reboot in found:
        if reboot and reboot.stage == stages.WAITING:
            why = halt_reason or _obstacle(cluster, node, reboot)
            if not why:
                return [_begin(cluster, node, reboot)]
            steps.append(RebootStep(node, replace(reboot, message=why)))
    if cluster.allows_automatic_reboots and not halt_reason:
        automatic_reboot = Reboot(id=f"auto-{cluster.now}", automatic=True)
        for node, last in found:
            if _is_automatic_reboot_due(node, last, cluster.now) and not _obstacle(
                cluster, node, automatic_reboot
            ):
                return [_begin(cluster, node, automatic_reboot)]
    return steps


def _is_automatic_reboot_due(node: core.Node, last: Reboot | None, now: int) -> bool:
    is_pause_over = last is None or now - last.since >= AUTOMATIC_PAUSE_SECONDS
    return is_pause_over and needs_reboot(node) and not node.spec.unschedulable


def _controller_uid(pod: core.Pod) -> str:
    """Returns the uid of the pod's controller, or "" if it has none."""
    owner = owner_of(pod)
    return owner.uid if owner else ""


def _pods_to_drain(cluster: RebootObserved, node: core.Node) -> list[core.Pod]:
    """Returns the pods that a drain evicts: all but finished pods, DaemonSet pods and mirror pods."""
    pods = cluster.pods_on(name_of(node))
    return [pod for pod in pods if not (is_finished(pod) or is_daemon(pod) or _is_mirror_pod(pod))]


def _is_mirror_pod(pod: core.Pod) -> bool:
    return bool(mirrored_hash(pod))


def _why_unavailable(cluster: RebootObserved, node: core.Node, reboot: Reboot) -> str:
    """Returns a message if a master is down or the node is not ready, and otherwise ""."""
    if cluster.masters_away:
        return f"the master at {cluster.masters_away[0]} is away"
    if cluster.masters < reboot.masters:
        return f"only {cluster.masters} of {reboot.masters} masters run"
    return "" if is_ready(node) else "the node is not ready"


def _obstacle(cluster: RebootObserved, node: core.Node, reboot: Reboot) -> str:
    """Returns why the node must not be drained or rebooted now, or "" if it may be."""
    if not reboot.force:
        for pod in _pods_to_drain(cluster, node):
            if not _controller_uid(pod) and not is_deleting(pod):
                return f"pod {name_of(pod)} has no controller, and would be lost (use --force to override)"
    return (
        why_cannot_reboot(node)
        or _why_unavailable(cluster, node, reboot)
        or _why_mirror_waits(cluster, node, reboot)
    )


def _why_mirror_waits(cluster: RebootObserved, node: core.Node, reboot: Reboot) -> str:
    """Returns a message if a mirrored volume needs the node until its second copy is back, or ""."""
    from orchestra.objects.volumes import mirror_readiness

    at_risk = mirror_readiness.volumes_at_risk(cluster.volumes(), name_of(node), cluster.nodes)
    for message, volume in at_risk.items():
        if mirror_readiness.is_recovering(volume, cluster.nodes):
            return message
        if mirror_readiness.is_a_node_away(volume, cluster.nodes) and not reboot.force:
            return f"{message} (use --force to override)"
    return ""


def _ready_daemons(cluster: RebootObserved, node: core.Node) -> set[str]:
    """Returns the uids of the DaemonSets that have a healthy pod on the node."""
    return {
        _controller_uid(pod) for pod in cluster.pods_on(name_of(node)) if is_daemon(pod) and is_healthy(pod)
    }


def _begin(cluster: RebootObserved, node: core.Node, reboot: Reboot) -> RebootStep:
    """Starts the drain, and records the numbers of healthy pods and of masters that have to return."""
    # Of a DaemonSet, only this node's pod counts.
    ready = dict.fromkeys(sorted(_ready_daemons(cluster, node)), 1)
    for pod in _pods_to_drain(cluster, node):
        if workload := cluster.workload(_controller_uid(pod)):
            ready[_controller_uid(pod)] = len(workload.ready)
    begun = replace(
        reboot.at(stages.DRAINING, cluster.now),
        # Whether the cordon is the reboot's own, and not one that a user has set.
        cordoned=not node.spec.unschedulable,
        boot_id=node.status.nodeInfo.bootID,
        masters=cluster.masters,
        ready=ready,
    )
    return RebootStep(node, begun)


def _advance(cluster: RebootObserved, node: core.Node, reboot: Reboot) -> RebootStep:
    decide = {
        stages.DRAINING: _plan_draining,
        stages.REBOOTING: _plan_rebooting,
        stages.RETURNING: _plan_returning,
    }[reboot.stage]
    step = decide(cluster, node, reboot)
    if step.reboot.stage == reboot.stage and cluster.now - reboot.since > STAGE_SECONDS:
        why = f"gave up after {STAGE_SECONDS // 60} minutes: {reboot.message or step.reboot.message}"
        return RebootStep(node, reboot.at(stages.FAILED, cluster.now, why))
    return step


def _degraded_workloads(cluster: RebootObserved, reboot: Reboot) -> list[Workload]:
    """Returns the workloads that have fewer healthy pods than before the drain, and fewer than they want."""
    workloads = ((cluster.workload(uid), before) for uid, before in reboot.ready.items())
    return [workload for workload, before in workloads if workload and workload.has_fewer_ready_pods(before)]


def _plan_draining(cluster: RebootObserved, node: core.Node, reboot: Reboot) -> RebootStep:
    if not node.spec.unschedulable:
        return RebootStep(node, reboot.at(stages.CANCELLED, cluster.now, "the node was uncordoned"))
    if reboot.automatic and not cluster.allows_automatic_reboots:
        # The time window for automatic reboots has ended during the drain.
        return RebootStep(node, reboot.at(stages.CANCELLED, cluster.now, "the window has closed"))
    if why := _obstacle(cluster, node, reboot):
        return RebootStep(node, replace(reboot, message=why))
    # A pod that was created over a second after the drain began is not evicted. It has bypassed the cordon,
    # for example with a toleration, so its replacement could land here too, and the drain would never end.
    pods = [
        p for p in _pods_to_drain(cluster, node) if p.metadata.creationTimestamp.seconds <= reboot.since + 1
    ]
    evict, wait_reasons = choose_evictions(cluster.workload, pods)
    wait_reasons += [
        workload.pending_message
        for workload in _degraded_workloads(cluster, reboot)
        if workload.pending_message
    ]
    if pods or wait_reasons:
        return RebootStep(
            node, replace(reboot, message=wait_reasons[0] if wait_reasons else "its pods are stopping"), evict
        )
    if why := _awaited_handover(cluster, node, reboot):
        return RebootStep(node, replace(reboot, message=why))
    uncopied = awaited_copies(cluster.volumes(), name_of(node), cluster.pods_on(name_of(node)))
    if uncopied and cluster.now - reboot.since < LAST_COPY_SECONDS:
        claim_name = "/".join(claim_of(uncopied[0]))  # Its PersistentVolumeClaim, as NAMESPACE/NAME.
        return RebootStep(node, replace(reboot, message=f"claim {claim_name} gets its last copy"))
    return RebootStep(node, reboot.at(stages.REBOOTING, cluster.now))


def _awaited_handover(cluster: RebootObserved, node: core.Node, reboot: Reboot) -> str:
    """Returns a message if a mirrored volume is moving to its other node for a replacement pod, or ""."""
    from orchestra.objects.volumes import mirror_readiness

    unscheduled = [
        pod
        for workload in _degraded_workloads(cluster, reboot)
        for pod in workload.pods
        if not pod.spec.nodeName
        and cluster.now - pod.metadata.creationTimestamp.seconds < mirror_readiness.HANDOVER_SECONDS
    ]
    return mirror_readiness.awaited_handover(cluster.volumes(), name_of(node), cluster.nodes, unscheduled)


def choose_evictions(
    workload_of: Callable[[str], Workload | None], pods: Sequence[core.Pod]
) -> tuple[list[core.Pod], list[str]]:
    """Returns the pods to evict now, and the reasons why others have to wait.

    At most one healthy pod of each workload is chosen, so that the workload's healthy pods are counted again
    before its next eviction.
    """
    # A workload's healthy pods share one key, the workload's uid. Any other pod has its own uid as the key.
    chosen: dict[str, core.Pod] = {}
    wait_reasons = []
    for pod in sorted(pods, key=lambda pod: (not is_healthy(pod), name_of(pod))):
        workload = workload_of(_controller_uid(pod))
        why = workload.why_not_to_evict(pod) if workload else ""
        if why:
            wait_reasons.append(f"pod {name_of(pod)} has to wait: {why}")
        elif not is_deleting(pod):
            chosen.setdefault(_controller_uid(pod) if workload and is_healthy(pod) else pod.metadata.uid, pod)
    return list(chosen.values()), wait_reasons


def _plan_rebooting(cluster: RebootObserved, node: core.Node, reboot: Reboot) -> RebootStep:
    if node.status.nodeInfo.bootID != reboot.boot_id:
        if is_ready(node):
            return RebootStep(node, reboot.at(stages.RETURNING, cluster.now))
    elif why := reboot_failure(node, reboot.id) or why_cannot_reboot(node):
        # The agent has reported that its reboot command has failed, or that it has no means to reboot.
        return RebootStep(node, reboot.at(stages.FAILED, cluster.now, why))
    waiting = replace(reboot, message="the machine is not back yet")
    return RebootStep(node, waiting, send_command=not _why_unavailable(cluster, node, reboot))


def _plan_returning(cluster: RebootObserved, node: core.Node, reboot: Reboot) -> RebootStep:
    wait_reasons = [_why_unavailable(cluster, node, reboot)]
    for workload in _degraded_workloads(cluster, reboot):
        if workload.pending_message:
            wait_reasons.append(workload.pending_message)
        elif not node.spec.unschedulable:
            # A pod that cannot be scheduled may fit only on this node, so it is not waited for if a user
            # keeps the node cordoned.
            wait_reasons.append(workload.unschedulable_message)
    if any(map(cluster.is_daemon_set, reboot.ready.keys() - _ready_daemons(cluster, node))):
        wait_reasons.append("the pod of a DaemonSet is not ready yet")
    why = next(filter(None, wait_reasons), "")
    # With `abs`, a clock that was set back does not prolong the wait by that much.
    if why or abs(cluster.now - reboot.since) < SETTLE_SECONDS:
        return RebootStep(node, replace(reboot, message=why))
    return RebootStep(node, reboot.at(stages.DONE, cluster.now))

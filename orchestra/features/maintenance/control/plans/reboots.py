"""Plans the reboots of nodes, one at a time: which node is next, and the next step of the current reboot.

Coordinated reboots are a feature of Orchestra that Kubernetes lacks. A pod is "healthy" if it is ready, has
left the phase Pending, and is not terminating.

A `Reboot` is a record in an annotation of the Node. With `force`, it may end pods that would not start again,
and take down a mirrored volume whose second node is away. A reboot passes through these stages, of which
Draining, Rebooting and Returning are UNDER_WAY:

- Waiting: requested, but another reboot or an obstacle delays it.
- Draining: the node is cordoned, and drained of the pods that can move without losing files. The others
  stay, and start again after the boot.
- Rebooting: the agent is told to reboot the machine. This ends once the node is ready with a new boot id.
- Returning: the node is uncordoned, and the plan waits until as many pods and masters run as before.
- Done, Failed or Cancelled. A failed reboot blocks all others until a user repeats or cancels it.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from orchestra.control.controllers.plans.pods import is_deleting, is_finished
from orchestra.features.maintenance.control.plans import drains, mobility
from orchestra.features.maintenance.control.plans.model import ClusterObserved, controller_uid, lasting_claims
from orchestra.objects.kinds import name_of
from orchestra.objects.nodes import reboots as stages
from orchestra.objects.nodes.reboot_conditions import needs_reboot, reboot_failure, why_cannot_reboot
from orchestra.objects.nodes.reboots import Reboot, reboot_of
from orchestra.objects.pods.isolation import would_lose_files
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.policies.budgets import is_healthy, selected_pods
from orchestra.objects.volumes import drbd_readiness, is_mirrored
from orchestra.objects.workloads.replacements import Workload, is_daemon
from orchestra.pb import core
from orchestra.pb.drains_v1_pb2 import DrainState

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


@dataclass(frozen=True, slots=True, kw_only=True)
class RebootObserved(ClusterObserved):
    # Returns whether a uid is that of an existing DaemonSet.
    is_daemon_set: Callable[[str], bool]
    # How many masters are running.
    masters: int
    # The addresses of the masters that are not running.
    masters_away: Sequence[str] = ()
    # Whether the time window for automatic reboots is open. In it, nodes whose package manager asks for a
    # reboot (`needs_reboot`) get one without a user's request.
    allows_automatic_reboots: bool = False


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


def _pods_of(cluster: ClusterObserved, node: core.Node) -> list[core.Pod]:
    """Returns the node's pods, without finished pods, DaemonSet pods and mirror pods."""
    pods = cluster.pods_on(name_of(node))
    return [pod for pod in pods if not (is_finished(pod) or is_daemon(pod) or mirrored_hash(pod))]


def _staying_pods(cluster: ClusterObserved, pods: Sequence[core.Pod]) -> list[core.Pod]:
    """Returns the pods that cannot move or would lose files, and the pods that share their volumes."""
    running = [pod for pod in pods if not is_deleting(pod)]
    # A mirrored volume would fail over during the boot anyway, and take its pods along.
    uids = {pod.metadata.uid for pod in running if would_lose_files(pod) and not _has_mirror(cluster, pod)}
    uids.update(mobility.immovable_pods(cluster, [pod for pod in running if pod.metadata.uid not in uids]))
    for claim in {claim for pod in running if pod.metadata.uid in uids for claim in lasting_claims(pod)}:
        volume = cluster.volume_of(claim)
        if observed := volume and cluster.observe(volume):
            uids.update(pod.metadata.uid for pod in observed.group.pods)
    return [pod for pod in running if pod.metadata.uid in uids]


def _has_mirror(cluster: ClusterObserved, pod: core.Pod) -> bool:
    return any(map(is_mirrored, filter(None, map(cluster.volume_of, lasting_claims(pod)))))


def _why_budget_forbids(cluster: ClusterObserved, staying: Sequence[core.Pod]) -> str:
    """The pods that stay go down together, which their disruption budgets have to allow."""
    for budget in cluster.budgets():
        pods = [pod for pod in staying if pod.metadata.namespace == budget.metadata.namespace]
        count = sum(map(is_healthy, selected_pods(budget, pods)))
        if count > budget.status.disruptionsAllowed:
            return (
                f"budget {name_of(budget)} allows {budget.status.disruptionsAllowed} disruptions, and "
                f"{count} of its pods cannot move or would lose files"
            )
    return ""


def _why_unavailable(cluster: RebootObserved, node: core.Node, reboot: Reboot) -> str:
    """Returns a message if a master is down or the node is not ready, and otherwise ""."""
    if cluster.masters_away:
        return f"the master at {cluster.masters_away[0]} is away"
    if cluster.masters < reboot.masters:
        return f"only {cluster.masters} of {reboot.masters} masters run"
    return "" if is_ready(node) else "the node is not ready"


def _why_no_means(node: core.Node, reboot: Reboot) -> str:
    return "" if reboot.external else why_cannot_reboot(node)


def _obstacle(cluster: RebootObserved, node: core.Node, reboot: Reboot) -> str:
    """Returns why the node must not be drained or rebooted now, or "" if it may be."""
    if not reboot.force:
        for pod in _pods_of(cluster, node):
            if not controller_uid(pod) and pod.spec.restartPolicy == "Never" and not is_deleting(pod):
                return f"pod {name_of(pod)} would not start again (use --force to override)"
    return (
        _why_no_means(node, reboot)
        or _why_unavailable(cluster, node, reboot)
        or _why_mirror_waits(cluster, node, reboot)
    )


def _why_mirror_waits(cluster: RebootObserved, node: core.Node, reboot: Reboot) -> str:
    """Returns a message if a mirrored volume needs the node until its second copy is back, or ""."""
    at_risk = drbd_readiness.volumes_at_risk(cluster.volumes(), name_of(node), cluster.nodes)
    for message, volume in at_risk.items():
        if drbd_readiness.is_recovering(volume, cluster.nodes):
            return message
        if drbd_readiness.is_a_node_away(volume, cluster.nodes) and not reboot.force:
            return f"{message} (use --force to override)"
    return ""


def _ready_daemons(cluster: RebootObserved, node: core.Node) -> set[str]:
    """Returns the uids of the DaemonSets that have a healthy pod on the node."""
    return {
        controller_uid(pod) for pod in cluster.pods_on(name_of(node)) if is_daemon(pod) and is_healthy(pod)
    }


def _begin(cluster: RebootObserved, node: core.Node, reboot: Reboot) -> RebootStep:
    """Starts the drain, and records the numbers of healthy pods and of masters that have to return."""
    # Of a DaemonSet, only this node's pod counts.
    ready = dict.fromkeys(sorted(_ready_daemons(cluster, node)), 1)
    ready.update(sorted(drains.begin(cluster, _pods_of(cluster, node)).ready.items()))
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
    pods = _pods_of(cluster, node)
    staying = _staying_pods(cluster, pods)
    state = DrainState(
        began=reboot.since, ready=reboot.ready, claims=reboot.claims, empty_since=reboot.empty_since
    )
    moving = [pod for pod in pods if pod not in staying]
    # The machine returns, so only `_why_mirror_waits` holds up a reboot.
    drain = drains.plan(cluster, name_of(node), moving, state, accepts_single_copies=True)
    reboot = replace(reboot, claims=list(drain.state.claims), empty_since=drain.state.empty_since)
    waits = drain.waits if cluster.now - reboot.since < LAST_COPY_SECONDS else drain.replacement_waits
    held = [pod for pod in pods if pod.metadata.uid in drain.held]
    reasons = [
        *(f"pod {name_of(pod)} has to wait: {drain.held[pod.metadata.uid]}" for pod in held),
        *(f"waiting for {subject}: {why}" for subject, why in waits.items()),
        "its pods are stopping" if drain.pods else _why_budget_forbids(cluster, staying),
    ]
    if reasons[0]:
        return RebootStep(node, replace(reboot, message=reasons[0]), drain.evict)
    # A volume without its last copy does not fail over, so the drain's failures only make its pods wait.
    return RebootStep(node, reboot.at(stages.REBOOTING, cluster.now))


def _plan_rebooting(cluster: RebootObserved, node: core.Node, reboot: Reboot) -> RebootStep:
    if node.status.nodeInfo.bootID != reboot.boot_id:
        if is_ready(node):
            return RebootStep(node, reboot.at(stages.RETURNING, cluster.now))
    elif why := reboot_failure(node, reboot.id) or _why_no_means(node, reboot):
        # The agent has reported that its reboot command has failed, or that it has no means to reboot.
        return RebootStep(node, reboot.at(stages.FAILED, cluster.now, why))
    waiting = replace(reboot, message="the machine is not back yet")
    is_due = not reboot.external and not _why_unavailable(cluster, node, reboot)
    return RebootStep(node, waiting, send_command=is_due)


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

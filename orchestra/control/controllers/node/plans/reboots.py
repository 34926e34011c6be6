"""Plans the reboots of nodes, one at a time: which node is next, and the next step of the current one."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from orchestra.base.records import dataclass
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

# A stage that takes longer has failed.
STAGE_SECONDS: Final = 30 * 60
# A reboot goes on without a last copy that takes longer. The volume's pods then wait for their node.
LAST_COPY_SECONDS: Final = 20 * 60
# Statuses from before the boot may still say ready, until the agent's first reports are written.
SETTLE_SECONDS: Final = 3
# A machine that asks for a reboot after every boot must not reboot in a loop.
AUTOMATIC_PAUSE_SECONDS: Final = 6 * 3600


@dataclass(frozen=True, slots=True)
class Cluster:
    """The state of the cluster that the plan reads."""

    # The time, in seconds since the epoch.
    now: int
    nodes: Sequence[core.Node]
    pods_on: Callable[[str], Sequence[core.Pod]]
    # Finds a workload by its uid.
    workload: Callable[[str], Workload | None]
    # Tells whether a uid is that of a DaemonSet.
    is_daemon_set: Callable[[str], bool]
    # How many masters run.
    masters: int
    masters_away: Sequence[str] = ()
    # Whether nodes that need a reboot may get one at this time without a user's request.
    is_automatic: bool = False
    volumes: Callable[[], Sequence[storage.PersistentVolume]] = tuple


@dataclass(frozen=True, slots=True)
class Step:
    """What to do next about the reboot of one node."""

    node: core.Node
    # The record of the reboot that the Node is to have.
    reboot: Reboot
    evict: Sequence[core.Pod] = ()
    # Whether to order the node's agent to reboot the machine.
    orders: bool = False


def plan(cluster: Cluster) -> list[Step]:
    """Returns the next steps, or none if no reboot is wanted."""
    found = [(node, reboot_of(node)) for node in sorted(cluster.nodes, key=name_of)]
    for node, reboot in found:
        if reboot and reboot.stage in stages.UNDER_WAY:
            return [_advance(cluster, node, reboot)]
    failed = next((name_of(node) for node, each in found if each and each.stage == stages.FAILED), "")
    halt = failed and f"the reboot of {failed} has failed: repeat or cancel it"
    steps = []
    for node, reboot in found:
        if reboot and reboot.stage == stages.WAITING:
            if not (why := halt or _obstacle(cluster, node, reboot)):
                return [_begin(cluster, node, reboot)]
            steps.append(Step(node, replace(reboot, message=why)))
    if cluster.is_automatic and not halt:
        unasked = Reboot(f"auto-{cluster.now}", automatic=True)
        for node, last in found:
            if _is_due(node, last, cluster.now) and not _obstacle(cluster, node, unasked):
                return [_begin(cluster, node, unasked)]
    return steps


def _is_due(node: core.Node, last: Reboot | None, now: int) -> bool:
    has_rested = last is None or now - last.since >= AUTOMATIC_PAUSE_SECONDS
    return has_rested and needs_reboot(node) and not node.spec.unschedulable


def _uid(pod: core.Pod) -> str:
    owner = owner_of(pod)
    return owner.uid if owner else ""


def _movable(cluster: Cluster, node: core.Node) -> list[core.Pod]:
    pods = cluster.pods_on(name_of(node))
    return [pod for pod in pods if not (is_finished(pod) or is_daemon(pod) or mirrored_hash(pod))]


def _absence(cluster: Cluster, node: core.Node, reboot: Reboot) -> str:
    if cluster.masters_away:
        return f"the master at {cluster.masters_away[0]} is away"
    if cluster.masters < reboot.masters:
        return f"only {cluster.masters} of {reboot.masters} masters run"
    return "" if is_ready(node) else "the node is not ready"


def _obstacle(cluster: Cluster, node: core.Node, reboot: Reboot) -> str:
    for pod in () if reboot.force else _movable(cluster, node):
        if not _uid(pod) and not is_deleting(pod):
            return f"pod {name_of(pod)} has no controller, and would be lost (use --force to override)"
    return why_cannot_reboot(node) or _absence(cluster, node, reboot)


def _ready_daemons(cluster: Cluster, node: core.Node) -> set[str]:
    return {_uid(pod) for pod in cluster.pods_on(name_of(node)) if is_daemon(pod) and is_healthy(pod)}


def _begin(cluster: Cluster, node: core.Node, reboot: Reboot) -> Step:
    ready = dict.fromkeys(sorted(_ready_daemons(cluster, node)), 1)
    for pod in _movable(cluster, node):
        if workload := cluster.workload(_uid(pod)):
            ready[_uid(pod)] = len(workload.ready)
    begun = replace(
        reboot.at(stages.DRAINING, cluster.now),
        cordoned=not node.spec.unschedulable,
        boot_id=node.status.nodeInfo.bootID,
        masters=cluster.masters,
        ready=ready,
    )
    return Step(node, begun)


def _advance(cluster: Cluster, node: core.Node, reboot: Reboot) -> Step:
    decide = {stages.DRAINING: _drain, stages.REBOOTING: _reboot, stages.RETURNING: _return}[reboot.stage]
    step = decide(cluster, node, reboot)
    if step.reboot.stage == reboot.stage and cluster.now - reboot.since > STAGE_SECONDS:
        why = f"gave up after {STAGE_SECONDS // 60} minutes: {reboot.message or step.reboot.message}"
        return Step(node, reboot.at(stages.FAILED, cluster.now, why))
    return step


def _lacking(cluster: Cluster, reboot: Reboot) -> list[Workload]:
    workloads = ((cluster.workload(uid), before) for uid, before in reboot.ready.items())
    return [workload for workload, before in workloads if workload and workload.has_fewer_ready_pods(before)]


def _drain(cluster: Cluster, node: core.Node, reboot: Reboot) -> Step:
    if not node.spec.unschedulable:
        return Step(node, reboot.at(stages.CANCELLED, cluster.now, "the node was uncordoned"))
    if reboot.automatic and not cluster.is_automatic:
        return Step(node, reboot.at(stages.CANCELLED, cluster.now, "the window has closed"))
    if why := _obstacle(cluster, node, reboot):
        return Step(node, replace(reboot, message=why))
    # A pod that was created after the cordon ignores it, and would come back after each eviction.
    pods = [p for p in _movable(cluster, node) if p.metadata.creationTimestamp.seconds <= reboot.since + 1]
    evict, waits = evictions(cluster.workload, pods)
    waits += [workload.pending_message for workload in _lacking(cluster, reboot) if workload.pending_message]
    if pods or waits:
        return Step(node, replace(reboot, message=waits[0] if waits else "its pods are stopping"), evict)
    owed = awaited_copies(cluster.volumes(), name_of(node), cluster.pods_on(name_of(node)))
    if owed and cluster.now - reboot.since < LAST_COPY_SECONDS:
        return Step(node, replace(reboot, message=f"claim {'/'.join(claim_of(owed[0]))} gets its last copy"))
    return Step(node, reboot.at(stages.REBOOTING, cluster.now))


def evictions(
    workload_of: Callable[[str], Workload | None], pods: Sequence[core.Pod]
) -> tuple[list[core.Pod], list[str]]:
    """Returns the pods to evict now, and the reasons why others have to wait.

    At most one healthy pod of each workload is chosen, so that its ready pods are counted again before the
    next eviction.
    """
    chosen: dict[str, core.Pod] = {}
    waits = []
    for pod in sorted(pods, key=lambda pod: (not is_healthy(pod), name_of(pod))):
        workload = workload_of(_uid(pod))
        if workload and (why := workload.why_not_to_evict(pod)):
            waits.append(f"pod {name_of(pod)} has to wait: {why}")
        elif not is_deleting(pod):
            chosen.setdefault(_uid(pod) if workload and is_healthy(pod) else pod.metadata.uid, pod)
    return list(chosen.values()), waits


def _reboot(cluster: Cluster, node: core.Node, reboot: Reboot) -> Step:
    if node.status.nodeInfo.bootID != reboot.boot_id:
        if is_ready(node):
            return Step(node, reboot.at(stages.RETURNING, cluster.now))
    elif why := reboot_failure(node, reboot.id) or why_cannot_reboot(node):
        return Step(node, reboot.at(stages.FAILED, cluster.now, why))
    waiting = replace(reboot, message="the machine is not back yet")
    return Step(node, waiting, orders=not _absence(cluster, node, reboot))


def _return(cluster: Cluster, node: core.Node, reboot: Reboot) -> Step:
    waits = [_absence(cluster, node, reboot)]
    # Pods that are tied to the node cannot return while a person's cordon stays.
    waits += [
        w.pending_message or ("" if node.spec.unschedulable else w.unschedulable_message)
        for w in _lacking(cluster, reboot)
    ]
    if any(map(cluster.is_daemon_set, reboot.ready.keys() - _ready_daemons(cluster, node))):
        waits.append("the pod of a DaemonSet is not ready yet")
    why = next(filter(None, waits), "")
    if why or abs(cluster.now - reboot.since) < SETTLE_SECONDS:
        return Step(node, replace(reboot, message=why))
    return Step(node, reboot.at(stages.DONE, cluster.now))

"""Plans the failover of a replicated volume to its replica when its node is lost.

A failover discards the writes since the last copy, so it happens only if all of these hold:

- The replica's state is not `OWED`. In that state the pods have stopped gracefully, but their last writes are
  not copied yet. A failed disk is the exception, since that copy can never come.
- A pod needs the volume, and none of the pods that use it is still bound to the lost node.
- The pod can run on the new node with all its claims. So the volume's whole colocation group goes to one
  node.

It waits until the node counts as dead, unless the node has been drained: then nothing can be lost.

If the node is lost only because of its disk, no eviction removes the pods. They are deleted here once nothing
else prevents the failover, and their agent lets them leave the API when they have certainly stopped.

A failover is a task. In its stage INSTALLING, the replica becomes the volume's data. The stage STOPPING comes
first only if pods must be deleted. In both the volume is on hold, so that no pod is scheduled with it.
"""

from dataclasses import replace
from functools import partial
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.features.volume_copies.control.plans import tasks
from orchestra.features.volume_copies.control.plans.model import (
    RECONNECT_GRACE_NS,
    CopyStep,
    DeletePods,
    RunCopyCommands,
    VolumeEvent,
    VolumeObserved,
    Wait,
    Write,
)
from orchestra.features.volume_copies.control.plans.replicas import replica_state
from orchestra.objects.times import format_seconds
from orchestra.objects.volumes import HOLD, links
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import COPY_FOLDER, Cleanup, Copies, Task
from orchestra.objects.volumes.failover_readiness import OWED, WHOLE, claim_of
from orchestra.pb import core
from orchestra.pb.copies_v1_pb2 import CopyResult

# The key under which `VolumeObserved.failures` counts the failures of copying a replica to another node.
_RELOCATION_FAILURE_KEY: Final = "relocation"
# A failover that is this late says what it waits for.
_OVERDUE_NS: Final = 30 * NS_PER_SECOND


def plan(observed: VolumeObserved) -> CopyStep:
    """Returns the next step towards a failover, if one is due."""
    if observed.is_connected(observed.node) or not _needs_failover(observed):
        return Wait()
    node, _ = _target(observed)
    if not node:
        return Wait()
    members = members_on_same_node(observed)
    due_ns = _due_ns(observed)
    if observed.now_ns < due_ns:
        return Wait(due_ns)
    copies = observed.copies()
    task_id = observed.volume.metadata.resourceVersion
    if bound := _bound_pods(observed):
        if not is_stopping_pods(copies.task):
            # Without the hold, the replacement of a pod that tolerates the node's taint would return to it.
            ended = _end_other_task(observed)
            ended.copies.task = Task(id=task_id, verb=record.FAILOVER, node=node, stage=record.STOPPING)
            return ended
        running = [pod for pod in bound if not is_deleting(pod)]
        return DeletePods(running, has_disk_failed=True) if running else Wait()
    if _why_waiting(observed):
        return Wait()
    assert copies.replica is not None
    if copies.replica.node != node:
        return _relocate_replica(observed, copies, node)
    if any(_replica_node(each) != node for each in members):
        # Wait until the replicas of the other volumes have reached that node too.
        return Wait()
    ended = _end_other_task(observed)
    when = format_seconds(copies.replica.time)
    task = Task(id=task_id, verb=record.FAILOVER, node=node, summary=f"as of {when}")
    loss = "has all that was written"
    notice = ""
    if replica_state(observed) != WHOLE:
        loss = f"may lack what was written after {when}"
        notice = (
            f"It has failed over from node {observed.node}, and {loss}. Once that node is back, the snapshot "
            f"before-failover-{task_id} has its data"
        )
    cause = "has a failed disk" if observed.has_failed_disk(observed.node) else "is lost"
    message = (
        f"Node {observed.node} {cause}. The volume goes on from its replica on node {node}, which {loss}"
    )
    events = [*ended.events, VolumeEvent("Warning", "VolumeFailover", message)]
    return replace(tasks.begin_install(ended.copies, task), events=events, notice=notice)


def is_stopping_pods(task: Task | None) -> bool:
    """Whether a task is a failover that has not begun to install the replica."""
    return task is not None and (task.verb, task.stage) == (record.FAILOVER, record.STOPPING)


def plan_hold(observed: VolumeObserved, copies: Copies) -> CopyStep:
    """Ends a failover in the stage STOPPING if it is no longer needed or possible."""
    assert copies.task is not None
    if copies.task.cancelled or observed.is_connected(observed.node) or not _target(observed)[0]:
        return Write(replace(copies, task=None))
    return Wait()


def _end_other_task(observed: VolumeObserved) -> Write:
    """The caller adds its own task to this write, so that no pod can start in between."""
    copies = observed.copies()
    if copies.task is None or is_stopping_pods(copies.task):
        return Write(copies)
    return tasks.give_up(observed, f'node "{observed.node}" is lost')


def _due_ns(observed: VolumeObserved) -> int:
    """Returns the time for the failover of a volume whose node is lost."""
    lost_since_ns = observed.lost_since_ns(observed.node)
    assert lost_since_ns is not None
    members = members_on_same_node(observed)
    if _is_drained(observed, members):
        # If the agent only reconnects, a handover is tidier. But `compose up` waits just 10 s for a node.
        return lost_since_ns + RECONNECT_GRACE_NS // 2
    # A lost node may only be cut off, and still run the pods. By this time, the node has been lost for the
    # `failoverSeconds` of the volume's StorageClass, and its agent has had time to stop the pods that have
    # the annotation `orchestra.dev/at-most-one: "true"`.
    return max(each.dead_at_ns(observed.node, lost_since_ns) for each in members)


def _bound_pods(observed: VolumeObserved) -> list[core.Pod]:
    return [pod for pod in observed.group.pods if pod.spec.nodeName == observed.node]


def _why_waiting(observed: VolumeObserved) -> str:
    """Returns what the node with the failed disk has yet to do, or ""."""
    if bound := _bound_pods(observed):
        name = min(pod.metadata.name for pod in bound)
        return f'node {observed.node} has not confirmed that pod "{name}" has stopped and left its volumes'
    for member in members_on_same_node(observed):
        if member.is_connected(observed.node) and replica_state(member) == OWED:
            return f"it waits for the final copy of {member.claim}"
    return ""


def _is_drained(observed: VolumeObserved, members: list[VolumeObserved]) -> bool:
    """Whether the volume's node is cordoned or deleted, and no pod has run there since the last copies."""
    nodes = (node for node in observed.nodes() if node.metadata.name == observed.node)
    is_closed = all(node.spec.unschedulable for node in nodes)
    return is_closed and all(replica_state(each) == WHOLE for each in members)


def why_no_failover(observed: VolumeObserved) -> str:
    """Returns why a replicated volume cannot fail over, or "" if nothing is known to prevent it.

    While no failover is needed, it checks only the replica's disk, and that all volumes of the group on this
    node are replicated.
    """
    if not observed.is_connected(observed.node) and _needs_failover(observed):
        is_overdue = observed.now_ns >= _due_ns(observed) + _OVERDUE_NS
        why = _target(observed)[1] or _why_not_relocated(observed)
        return why or (_why_waiting(observed) if is_overdue else "")
    if observed.has_failed_disk(_replica_node(observed)):
        return _why_stuck(observed, observed)
    return next(
        (_why_stuck(observed, each) for each in members_on_same_node(observed) if not each.is_replicated), ""
    )


def _needs_failover(observed: VolumeObserved) -> bool:
    """Whether the volume has waiting pods and none left on its node, and nothing else is handling that.

    Pods on a failed disk count as waiting, as long as their agent is there to stop them.

    A hold without a task has been set by something other than this controller, and prevents a failover.
    """
    task = observed.copies().task
    if (
        not observed.is_replicated
        or _installing_node(observed)
        or (task is None and HOLD in observed.volume.metadata.annotations)
    ):
        return False
    pods = observed.group.pods
    is_agent_connected = observed.disconnected_since_ns(observed.node) is None
    return bool(pods) and (is_agent_connected or all(pod.spec.nodeName != observed.node for pod in pods))


def _installing_node(observed: VolumeObserved) -> str:
    """Returns the connected node on which a task is installing the volume's data, or "".

    That data is complete, so letting the task finish is better than a failover.
    """
    task = observed.copies().task
    return task.node if task and task.stage == record.INSTALLING and observed.is_connected(task.node) else ""


def _replica_node(observed: VolumeObserved) -> str:
    replica = observed.copies().replica
    return replica.node if replica else ""


def members_on_same_node(observed: VolumeObserved) -> list[VolumeObserved]:
    """Returns the volume, and all others of its group that are on its node and not leaving it."""
    return [
        observed,
        *(each for each in observed.group.others if (_installing_node(each) or each.node) == observed.node),
    ]


def why_tied(member: VolumeObserved) -> str:
    """Returns why a volume of the group never leaves its node by itself, or ""."""
    if not member.is_replicated:
        return f"its pods also need {member.claim}, whose class is not replicated"
    if links.sharing_claims(member.volume):
        return f"claims in other namespaces share the files of {member.claim}"
    return ""


def _why_stuck(observed: VolumeObserved, member: VolumeObserved) -> str:
    """Returns why `member`, a volume of the group on the lost node, cannot fail over, or ""."""
    namespace, name = claim_of(member.volume)
    node = _replica_node(member)
    if why := why_tied(member):
        return why
    if not node:
        return f"{member.claim} has no replica yet"
    if member.has_failed_disk(node):
        return f"node {node}, which has the replica of {member.claim}, has a failed disk"
    is_node_away = not member.is_connected(observed.node) and not member.has_failed_disk(observed.node)
    if is_node_away and replica_state(member) == OWED:
        return (
            f"the pods of {member.claim} or their node were stopped in good order, and the replica may "
            f"lack their last writes. Start node {observed.node}, or give those up: "
            f"orchestra volume restore -n {namespace} {name} replica --to {node}"
        )
    return (
        ""
        if observed.is_connected(node)
        else f"node {node}, which has the replica of {member.claim}, is lost too"
    )


def _target(observed: VolumeObserved) -> tuple[str, str]:
    """Returns the node to which the volume's group fails over and "", or else "" and the reason for none.

    Every volume of the group gets the same result, even after some of them have already failed over.
    """
    members = members_on_same_node(observed)
    if why := next(filter(None, (_why_stuck(observed, each) for each in members)), ""):
        return "", why
    if why := observed.why_pods_must_stay(_bound_pods(observed)):
        return "", why
    return choose_node(observed)


def choose_node(observed: VolumeObserved) -> tuple[str, str]:
    """Returns another node for the volume's group and "", or else "" and the reason for none."""
    # The other nodes that volumes of the group are on already, or are being installed on.
    other_nodes = sorted(
        {_installing_node(each) or each.node for each in observed.group.others} - {observed.node}
    )
    if len(other_nodes) > 1 or not observed.is_connected(*other_nodes):
        return (
            "",
            f"the other claims of its pods are on {' and '.join(other_nodes)}, where no pod can use them all",
        )
    if other_nodes:
        return other_nodes[0], ""
    replica_nodes = [_replica_node(each) for each in members_on_same_node(observed)]
    # Prefer the node that has most of the replicas.
    nodes = sorted(
        (node for node in observed.nodes() if node.metadata.name != observed.node),
        key=lambda node: (-replica_nodes.count(node.metadata.name), node.metadata.name),
    )
    if fit := next((node for node in nodes if not observed.why_unfit(node)), None):
        return fit.metadata.name, ""
    if not nodes:
        return "", "no node can run its pods"
    return "", f'no node can run its pods: node "{nodes[0].metadata.name}" {observed.why_unfit(nodes[0])}'


def _relocate_replica(observed: VolumeObserved, copies: Copies, node: str) -> CopyStep:
    """Returns the next step in copying the replica to `node`, on which the pods can run."""
    assert copies.replica is not None
    # Cancel any pending deletion of COPY_FOLDER on `node`. Otherwise it could run later, and delete the
    # replica that is about to be copied there.
    chores = [
        each for each in copies.chores if (each.node, each.remove, each.keep) != (node, [COPY_FOLDER], None)
    ]
    # `copies.replica.node` has the replica now. `copies.replica_node` is the destination of the next copy.
    if copies.replica_node not in ("", node, copies.replica.node):
        chores.append(Cleanup(copies.replica_node, "an unfinished replica", [COPY_FOLDER]))
    if (chores, node) != (copies.chores, copies.replica_node):
        return Write(replace(copies, chores=chores, replica_node=node))
    commands = observed.copy_commands(
        sender=copies.replica.node, source=COPY_FOLDER, receiver=node, target=COPY_FOLDER
    )
    for _, command in commands:
        command.is_replication = True
    return observed.run_or_wait(
        RunCopyCommands(_RELOCATION_FAILURE_KEY, [commands], partial(_record_relocation, copies))
    )


def _why_not_relocated(observed: VolumeObserved) -> str:
    """Returns why `_relocate_replica` keeps failing since the node was lost, or ""."""
    failures = observed.failures.get(_RELOCATION_FAILURE_KEY)
    if failures is None or failures.tries < 2 or failures.at_ns < _due_ns(observed):
        return ""
    return f"the replica cannot be copied to node {observed.copies().replica_node}: {failures.message}"


def _record_relocation(copies: Copies, result: CopyResult) -> Write:
    assert copies.replica is not None
    old = copies.replica.node
    node = copies.replica_node
    copies.chores.append(Cleanup(old, "an outdated replica", [COPY_FOLDER]))
    copies.replica = replace(copies.replica, node=node, size=result.size, checksum=result.checksum)
    message = f"The replica has gone from node {old} to {node}, where the volume's pods can run"
    return Write(copies, [VolumeEvent("Normal", "Replicated", message)])

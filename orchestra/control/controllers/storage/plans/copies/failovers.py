"""Switches the volumes of a pod to their replicas when their node is lost.

A failover loses the latest writes. So it happens only after a crash or a last copy, only if a pod waits, and
only to a node on which that pod can run with all its claims.
"""

from dataclasses import replace
from functools import partial
from typing import Final

from orchestra.control.controllers.storage.plans.copies import tasks
from orchestra.control.controllers.storage.plans.copies.model import Event, Run, Seen, Step, Wait, Write
from orchestra.control.controllers.storage.plans.copies.replicas import standing
from orchestra.objects.times import format_seconds
from orchestra.objects.volumes import HOLD
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import COPY_FOLDER, Cleanup, Copies, Task
from orchestra.objects.volumes.failover_readiness import OWED, WHOLE, claim_of
from orchestra.pb.copies_v1_pb2 import CopyResult

_JOB: Final = "relocation"


def plan(seen: Seen) -> Step:
    """Returns the next step towards a failover, if one is due."""
    lost_ns = seen.lost_ns(seen.node)
    if lost_ns is None or not _is_wanted(seen):
        return Wait()
    node, _ = _target(seen)
    if not node:
        return Wait()
    left = _left_behind(seen)
    if seen.now_ns < (dead_ns := max(each.dead_ns(lost_ns) for each in left)):
        return Wait(dead_ns)
    copies = seen.copies()
    assert copies.replica is not None
    if copies.replica.node != node:
        return _relocate(seen, copies, node)
    if any(_replica_node(each) != node for each in left):
        return Wait()
    # The old task ends in the write that begins the failover, so that the hold is not lifted in between.
    ended = tasks.give_up(seen, f'node "{seen.node}" is lost') if copies.task else Write(copies)
    when = format_seconds(copies.replica.time)
    task = Task(seen.volume.metadata.resourceVersion, record.FAILOVER, node, summary=f"as of {when}")
    loss = (
        "has all that was written" if standing(seen) == WHOLE else f"may lack what was written after {when}"
    )
    message = f"Node {seen.node} is lost. The volume goes on from its replica on node {node}, which {loss}"
    events = [*ended.events, Event("Warning", "VolumeFailover", message)]
    return replace(tasks.begin_install(ended.copies, task), events=events)


def why_none(seen: Seen) -> str:
    """Why a replicated volume does not fail over although a pod waits, or why it never would; else ""."""
    if not seen.is_up(seen.node) and _is_wanted(seen):
        return _target(seen)[1]
    return next((_why_stuck(seen, each) for each in _left_behind(seen) if not each.is_replicated), "")


def _is_wanted(seen: Seen) -> bool:
    task = seen.copies().task
    if (
        not seen.is_replicated
        or _installs_on(seen)
        or (task is None and HOLD in seen.volume.metadata.annotations)
    ):
        return False
    pods = seen.company.pods
    return bool(pods) and all(pod.spec.nodeName != seen.node for pod in pods)


def _installs_on(seen: Seen) -> str:
    """Returns the connected node on which a task installs a whole copy, which is better than the replica."""
    task = seen.copies().task
    return task.node if task and task.stage == record.INSTALLING and seen.is_up(task.node) else ""


def _replica_node(seen: Seen) -> str:
    replica = seen.copies().replica
    return replica.node if replica else ""


def _left_behind(seen: Seen) -> list[Seen]:
    """The volume, and those of its company that are on its node and not on their way to another."""
    return [seen, *(each for each in seen.company.others if (_installs_on(each) or each.node) == seen.node)]


def _why_stuck(seen: Seen, member: Seen) -> str:
    """Why one of the volumes on the lost node cannot leave it; "" if it can."""
    (namespace, name), node = claim_of(member.volume), _replica_node(member)
    if not member.is_replicated:
        return f"its pods also need {member.claim}, whose class is not replicated"
    if not node:
        return f"{member.claim} has no replica yet"
    if standing(member) == OWED:
        return (
            f"the pods of {member.claim} or their node were stopped in good order, and the replica may "
            f"lack their last writes. Start node {seen.node}, or give those up: "
            f"orchestra volume restore -n {namespace} {name} replica --to {node}"
        )
    return "" if seen.is_up(node) else f"node {node}, which has the replica of {member.claim}, is lost too"


def _target(seen: Seen) -> tuple[str, str]:
    """Returns the node to which the volume's company fails over, or else why there is none.

    Each volume of the company gets the same answer, also once some of them have gone ahead.
    """
    left = _left_behind(seen)
    if why := next(filter(None, (_why_stuck(seen, each) for each in left)), ""):
        return "", why
    ahead = sorted({_installs_on(each) or each.node for each in seen.company.others} - {seen.node})
    if len(ahead) > 1 or not seen.is_up(*ahead):
        return "", f"the other claims of its pods are on {' and '.join(ahead)}, where no pod can use them all"
    if ahead:
        return ahead[0], ""
    places = [_replica_node(each) for each in left]
    nodes = sorted(seen.nodes(), key=lambda node: (-places.count(node.metadata.name), node.metadata.name))
    if fit := next((node for node in nodes if not seen.why_unfit(node)), None):
        return fit.metadata.name, ""
    whys = [f': node "{node.metadata.name}" {seen.why_unfit(node)}' for node in nodes[:1]]
    return "", f"no node can run its pods{''.join(whys)}"


def _relocate(seen: Seen, copies: Copies, node: str) -> Step:
    """Copies the replica to the node on which the pods can run."""
    assert copies.replica is not None
    # These chores wait for the lost node, and would then remove the new replica.
    chores = [
        each for each in copies.chores if (each.node, each.remove, each.keep) != (node, [COPY_FOLDER], None)
    ]
    if copies.replica_node not in ("", node, copies.replica.node):
        chores.append(Cleanup(copies.replica_node, "an unfinished replica", [COPY_FOLDER]))
    if (chores, node) != (copies.chores, copies.replica_node):
        return Write(replace(copies, chores=chores, replica_node=node))
    commands = seen.copying(copies.replica.node, COPY_FOLDER, node, COPY_FOLDER)
    return seen.when_due(Run(_JOB, [commands], partial(_relocated, copies)))


def _relocated(copies: Copies, result: CopyResult) -> Write:
    assert copies.replica is not None
    old = copies.replica.node
    node = copies.replica_node
    copies.chores.append(Cleanup(old, "an outdated replica", [COPY_FOLDER]))
    copies.replica = replace(copies.replica, node=node, size=result.size, checksum=result.checksum)
    message = f"The replica has gone from node {old} to {node}, where the volume's pods can run"
    return Write(copies, [Event("Normal", "Replicated", message)])

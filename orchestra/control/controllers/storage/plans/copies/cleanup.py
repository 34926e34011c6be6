"""Plans chores: the clean-up that a node still owes after a task, and does once it is connected.

Every deletion of a copy happens here.
"""

from functools import partial

from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.control.controllers.storage.plans.copies.model import Event, Run, Seen, Step, Wait, Write
from orchestra.objects.volumes import DATA_FOLDER
from orchestra.objects.volumes.copies import COPY_FOLDER, REPLICA, SET_ASIDE, Cleanup
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult


def job_of(node: str) -> str:
    """Returns the key under which `Seen.troubles` holds the failures of a node's chores."""
    return f"chore/{node}"


def plan(seen: Seen) -> Step:
    """Returns the step for the first chore that can be done now, or how long to wait."""
    times = []
    for chore in seen.copies().chores:
        step = seen.when_due(_run(seen, chore))
        if not isinstance(step, Wait):
            return step
        if step.until_ns is not None:
            times.append(step.until_ns)
    return Wait(min(times, default=None))


def needed(seen: Seen, chore: Cleanup) -> list[str]:
    """The nodes that must be connected for a chore."""
    return _run(seen, chore).nodes


def _run(seen: Seen, chore: Cleanup) -> Run:
    is_elsewhere = chore.node != seen.node
    verb = CopyCommand.RETIRE if chore.keep and not chore.remove else CopyCommand.REMOVE
    commands = [
        seen.on(chore.node, verb, folders=chore.remove, target=chore.keep.folder if chore.keep else "")
    ]
    if is_elsewhere and {DATA_FOLDER, COPY_FOLDER} & set(chore.remove):
        # First check the data on the volume's own node: if that has lost its disk, this copy is all that is
        # left.
        commands.insert(0, seen.on(seen.node, CopyCommand.CHECK))
    # A scheduler that had not seen the hold yet may have bound a pod to the old node, where it would never
    # start.
    stranded = [pod for pod in seen.pods if pod.spec.nodeName == chore.node and not is_deleting(pod)]
    return Run(job_of(chore.node), commands, partial(_done, seen, chore), stranded if is_elsewhere else ())


def _done(seen: Seen, chore: Cleanup, result: CopyResult) -> Write:
    copies = seen.copies()
    copies.chores.remove(chore)
    if chore.keep is None or chore.remove:
        if chore.keep and result.kept:
            copies.snapshots.append(chore.keep)
        deleted = Event("Normal", "CopyDeleted", f"Deleted {chore.what} on node {chore.node}")
        # A repeated command finds nothing, so only the tidying after a move may go without an event.
        is_tidying = chore.node == seen.node and chore.remove == [COPY_FOLDER]
        return Write(copies, [] if is_tidying and not result.removed else [deleted])
    if not result.kept and chore.keep.name.startswith(SET_ASIDE):
        return Write(copies)
    if not result.kept:
        return Write(
            copies, [Event("Warning", "DataMissing", f"Node {chore.node} does not have {chore.what}")]
        )
    if chore.keep.name == REPLICA and copies.replica is None:
        copies.replica = chore.keep
        return Write(copies)
    if chore.keep.name == REPLICA:
        copies.chores.append(Cleanup(chore.node, chore.what, [COPY_FOLDER]))
        return Write(copies)
    copies.snapshots.append(chore.keep)
    message = f"Node {chore.node} keeps {chore.what} as snapshot {chore.keep.name}"
    return Write(copies, [Event("Warning", "DataKeptAside", message)])

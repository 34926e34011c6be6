"""Plans the clean-up of a volume's outdated data on nodes.

A *chore* (`Cleanup`) is an entry in the volume's record for clean-up that a node still has to do, for example
after the volume has moved to another node. It is carried out once that node is connected. There are three
cases:

- With only `remove`, the node deletes those folders.
- With only `keep`, the node renames its outdated data, which becomes the snapshot or replica in `keep`.
- With both, the chore cleans up after a failed attempt to move the volume or to restore it from a snapshot.
  The node deletes the folders in `remove`. The attempt may already have saved the node's previous data as the
  snapshot in `keep`. If that snapshot exists, it is added to the record.
"""

from functools import partial

from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.features.volume_copies.control.plans.model import (
    CopyStep,
    RunCopyCommands,
    VolumeEvent,
    VolumeObserved,
    Wait,
    Write,
)
from orchestra.objects.volumes import DATA_FOLDER
from orchestra.objects.volumes.copies import (
    BEFORE_CONVERSION,
    COPY_FOLDER,
    REPLICA,
    SET_ASIDE,
    Cleanup,
    Copies,
    Task,
)
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult


def failure_key_of(node: str) -> str:
    """Returns the key under which the failures of a node's chores are counted."""
    return f"chore/{node}"


def plan(observed: VolumeObserved) -> CopyStep:
    """Returns the step for the first chore that can be done now, or how long to wait."""
    wake_times_ns = []
    for chore in observed.copies().chores:
        step = observed.run_or_wait(_step_for(observed, chore))
        if not isinstance(step, Wait):
            return step
        if step.until_ns is not None:
            wake_times_ns.append(step.until_ns)
    return Wait(min(wake_times_ns, default=None))


def of_abandoned_home(observed: VolumeObserved, copies: Copies, task: Task) -> list[Cleanup]:
    """Returns the chores that remove what a failed move to another class has put into the new homes."""
    folders = [DATA_FOLDER, COPY_FOLDER, *(each.folder for each in copies.snapshots)]
    nodes = {task.node, *(each.node for each in copies.all() if each.node != observed.node)}
    return [
        Cleanup(node, f"the unfinished copy in {task.folder}", folders, home=task.folder)
        for node in sorted(nodes)
    ]


def required_nodes(observed: VolumeObserved, chore: Cleanup) -> list[str]:
    """Returns the nodes that must be connected for a chore."""
    return _step_for(observed, chore).nodes


def _step_for(observed: VolumeObserved, chore: Cleanup) -> RunCopyCommands:
    is_elsewhere = chore.node != observed.node
    # RETIRE renames the node's DATA_FOLDER to `target`. REMOVE deletes `folders`, and reports whether
    # `target` exists.
    verb = CopyCommand.RETIRE if chore.keep and not chore.remove else CopyCommand.REMOVE
    commands = [
        observed.command(
            chore.node, verb, folders=chore.remove, target=chore.keep.folder if chore.keep else ""
        )
    ]
    if chore.home:
        commands = [
            observed.command(chore.node, CopyCommand.CLEAR_HOME, folders=chore.remove, home_folder=chore.home)
        ]
    if (is_elsewhere or chore.home) and {DATA_FOLDER, COPY_FOLDER} & set(chore.remove):
        # First check that the volume's own node has the data. If that node has lost its disk, the copy that
        # is about to be removed is the only one left.
        commands.insert(0, observed.command(observed.node, CopyCommand.CHECK))
    # A scheduler that had not yet seen the volume's move may have bound a pod to the old node, where it would
    # never start. Such pods are deleted.
    stranded = [pod for pod in observed.pods if pod.spec.nodeName == chore.node and not is_deleting(pod)]
    return RunCopyCommands(
        failure_key=failure_key_of(chore.node),
        commands=commands,
        on_success=partial(_finish_chore, observed, chore),
        pods=stranded if is_elsewhere else (),
    )


def _finish_chore(observed: VolumeObserved, chore: Cleanup, result: CopyResult) -> Write:
    """Removes a finished chore from the record. `result.kept` is whether `chore.keep` exists."""
    copies = observed.copies()
    copies.chores.remove(chore)
    if chore.keep is None or chore.remove:
        if chore.keep and result.kept:
            copies.snapshots.append(chore.keep)
        deleted = VolumeEvent("Normal", "CopyDeleted", f"Deleted {chore.what} on node {chore.node}")
        # After each move, a routine chore removes COPY_FOLDER from the volume's new node. It gets an Event
        # only if that folder existed (`result.removed`). Other chores always get one, because
        # `result.removed` is also false if the data was deleted by an earlier attempt whose reply was lost.
        is_routine = chore.remove == [COPY_FOLDER] and (chore.node == observed.node or chore.home)
        return Write(copies, [] if is_routine and not result.removed else [deleted])
    if not result.kept and chore.keep.name.startswith(SET_ASIDE):
        # After the cluster is restored from a backup, nodes may disagree about which of them has a volume.
        # One is chosen, and chores save the others' data as snapshots whose names begin with SET_ASIDE. That
        # is only a precaution, so finding no data needs no warning.
        return Write(copies)
    if not result.kept:
        return Write(
            copies, [VolumeEvent("Warning", "DataMissing", f"Node {chore.node} does not have {chore.what}")]
        )
    if chore.keep.name == REPLICA and copies.replica is None:
        copies.replica = chore.keep
        return Write(copies)
    if chore.keep.name == REPLICA:
        # The volume has got another replica meanwhile.
        copies.chores.append(Cleanup(chore.node, chore.what, [COPY_FOLDER]))
        return Write(copies)
    copies.snapshots.append(chore.keep)
    message = f"Node {chore.node} keeps {chore.what} as snapshot {chore.keep.name}"
    is_planned = chore.keep.name.startswith(BEFORE_CONVERSION)
    return Write(copies, [VolumeEvent("Normal" if is_planned else "Warning", "DataKeptAside", message)])

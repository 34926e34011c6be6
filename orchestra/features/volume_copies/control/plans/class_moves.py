"""Plans a move to another StorageClass, whose `folder` gives the volume another home on each of its nodes.

It is an ordinary move that writes to the *new home*, even on the same node. The snapshots and the replica are
copied there first. Nothing in the old home changes until one write has switched the volume's path, so the
task can fail at any time. Chores then clear the home that is no longer needed.
"""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import Final

from orchestra.features.volume_copies.control.plans import tasks
from orchestra.features.volume_copies.control.plans.model import (
    Commands,
    CopyStep,
    RunCopyCommands,
    VolumeObserved,
    Write,
)
from orchestra.objects import volumes
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import COPY_FOLDER, Cleanup, Copies, Copy, Task
from orchestra.objects.volumes.matching import is_in_topology
from orchestra.pb import storage
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult

# The first entry of `Task.carried`: no node has other data in the new home.
_CHECKED: Final = "checked"


def _folder_of(observed: VolumeObserved) -> str:
    return volumes.home_of(observed.volume).rpartition("/")[0]


def _why_rejected(observed: VolumeObserved, copies: Copies, task: Task, wanted: storage.StorageClass) -> str:
    name = f'class "{task.name}"'
    if wanted.provisioner != volumes.PROVISIONER:
        return f"{name} does not have the provisioner {volumes.PROVISIONER}"
    if volumes.is_mirrored(observed.volume) or volumes.is_mirrored_class(wanted):
        return "a mirrored volume keeps its class, and only `orchestra volume convert` makes one"
    if observed.is_replicated and record.COPY_SECONDS not in wanted.parameters:
        return f"the volume would lose its replica: use a class that also has {record.COPY_SECONDS}"
    if not observed.is_replicated and record.COPY_SECONDS in wanted.parameters and observed.pods:
        # Whether a pod is fenced for a failover is decided when it is created.
        return (
            "a volume becomes replicated only while it has no pods: remove them with `orchestra compose "
            "down` or `orchestra scale --replicas=0`, and repeat this"
        )
    for node in observed.nodes():
        if node.metadata.name == task.node and not is_in_topology(wanted, node.metadata.labels):
            return f'the allowedTopologies of {name} exclude node "{task.node}"'
    if copies.chores:
        return f'node "{copies.chores[0].node}" has yet to clean up {copies.chores[0].what}'
    return ""


def admit(observed: VolumeObserved, copies: Copies, task: Task) -> CopyStep:
    """Turns the request into a move, or rejects it."""
    task.node = task.node or observed.node
    wanted = observed.storage_class(task.name)
    if wanted is None:
        return tasks.give_up(observed, f'there is no StorageClass "{task.name}"')
    if why := _why_rejected(observed, copies, task, wanted):
        return tasks.give_up(observed, why)
    task.verb = record.MOVE
    if volumes.folder_of(wanted) != _folder_of(observed):
        task.folder = volumes.folder_of(wanted)
    elif task.node == observed.node and not task.cancelled:
        done = tasks.succeed(copies, task, "VolumeMoved", f"has class {task.name}, and stays in its folder")
        return replace(done, storage_class=task.name)
    return tasks.admit(observed, copies, task)


def _new_places(observed: VolumeObserved, copies: Copies, task: Task) -> list[tuple[Copy, str]]:
    """Returns each copy with its node after the move. A copy on the data's node moves along."""
    kept = [each for each in copies.all() if each is not copies.replica or each.node != task.node]
    return [(each, task.node if each.node == observed.node else each.node) for each in kept]


def _in_new_home(commands: Commands, task: Task) -> Commands:
    for _, command in commands:
        if command.verb != CopyCommand.SEND:
            command.home_folder = task.folder
    return commands


def _preparation(observed: VolumeObserved, copies: Copies, task: Task) -> tuple[str, list[Commands]] | None:
    """Returns the next entry for `Task.carried`, and the commands that complete it."""
    places = _new_places(observed, copies, task)
    if _CHECKED not in task.carried:
        nodes = sorted({task.node, *(node for _, node in places)})
        return _CHECKED, [observed.command(node, CopyCommand.CHECK_HOME) for node in nodes]
    for copy, node in places:
        if copy.folder not in task.carried:
            return copy.folder, [observed.copy_commands(copy.node, copy.folder, node, copy.folder)]
    return None


def plan(observed: VolumeObserved, copies: Copies, task: Task) -> CopyStep:
    """Returns the next step of a move that has been admitted."""
    step = tasks.plan(observed, copies)
    if not isinstance(step, RunCopyCommands):
        return step
    if not task.folder:
        return replace(step, on_success=partial(_with_class, step, task))
    if preparation := _preparation(observed, copies, task):
        entry, groups = preparation
        step = replace(step, commands=groups, on_success=partial(_record_preparation, copies, task, entry))
    elif task.stage == record.INSTALLING:
        step = replace(step, on_success=partial(_switch, observed, copies, task))
    return observed.run_or_wait(replace(step, commands=[_in_new_home(each, task) for each in step.commands]))


def _record_preparation(copies: Copies, task: Task, entry: str, result: CopyResult) -> Write:
    is_rescue = task.is_rescue or result.is_rescue
    task = replace(task, carried=[*task.carried, entry], problem="", is_rescue=is_rescue)
    return Write(replace(copies, task=task))


def _with_class(step: RunCopyCommands, task: Task, result: CopyResult) -> Write:
    """Both classes have the same folder, so the class is all that an ordinary move lacks."""
    write = step.on_success(result)
    return replace(write, storage_class=task.name) if write.node else write


def _old_home_cleanups(observed: VolumeObserved, copies: Copies) -> Iterator[Cleanup]:
    old_folder = _folder_of(observed)
    for node in sorted({observed.node, *copies.nodes()}):
        folders = [COPY_FOLDER, *(each.folder for each in copies.snapshots if each.node == node)]
        if node == observed.node:
            folders.append(volumes.DATA_FOLDER)
        if node == observed.node or len(folders) > 1 or observed.is_replicated:
            yield Cleanup(node, f"the volume's files in {old_folder}", folders, home=old_folder)


def _switch(observed: VolumeObserved, copies: Copies, task: Task, result: CopyResult) -> Write:
    cleanups = list(_old_home_cleanups(observed, copies))
    if task.is_rescue:
        place = f"{volumes.home_of(observed.volume)} on {', '.join(each.node for each in cleanups)}"
        tasks.add_to_summary(task, f"the old data stays in {place}, until you remove it by hand")
    else:
        copies.chores += cleanups
    for copy, node in _new_places(observed, copies, task):
        copy.node = node
    copies.replica_node = copies.replica.node if copies.replica else ""
    message = f"has moved to class {task.name}, in {task.folder} on node {task.node}"
    done = tasks.succeed(copies, task, "VolumeMoved", message)
    return replace(done, node=task.node, new_data=True, storage_class=task.name, folder=task.folder)

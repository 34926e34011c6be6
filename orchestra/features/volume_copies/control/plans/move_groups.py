"""Coordinates the moves of volumes that share a pod, since the pod can run only where all of them are.

When a user moves one volume, each of the others in its group starts a move with the same task id, and all
pass through the stages together:

- The pods keep running until every volume has been copied once.
- No volume switches to the new node before the final changes of every volume have been copied.
- If one move fails, all fail.

`Task.stage` names a move's current stage, and `Task.ready` is "" while that stage is still copying. Then
`ready` is set to the stage's name, so `ready == stage` means that the volume only waits for the others.
"""

from orchestra.features.volume_copies.control.plans.model import VolumeObserved
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import Task, title

# The stages of a move, in order: it is requested, the data is copied while the pods run, the pods are stopped
# for the final copy, and the copy on the new node becomes the volume's data.
_STAGES = (record.ASKED, record.COPYING, record.STOPPING, record.INSTALLING)


def others_to_move(observed: VolumeObserved, task: Task) -> list[VolumeObserved]:
    """Returns the group's other volumes that are not yet on the node of a move. Empty for other tasks."""
    return (
        [each for each in observed.group.others if each.node != task.node] if task.verb == record.MOVE else []
    )


def _move_of(observed: VolumeObserved, node: str) -> Task | None:
    task = observed.copies().task
    return task if task and (task.verb, task.node) == (record.MOVE, node) else None


def task_to_join(observed: VolumeObserved) -> Task | None:
    """Returns a new task if another volume of the group is being moved. `observed` must have no task."""
    ended = observed.copies().ended
    for other in observed.group.others:
        task = other.copies().task
        if task is None or task.verb != record.MOVE or task.cancelled or (ended and ended.id == task.id):
            continue
        if task.node != observed.node and task.stage in (record.COPYING, record.STOPPING):
            # `force` allows the move to delete pods that are not replaced.
            return Task(task.id, record.MOVE, task.node, force=task.force)
    return None


def why_others_cannot_join(observed: VolumeObserved, task: Task) -> str:
    """Returns why the group's other volumes cannot join a move now, or "" if they can."""
    for other in others_to_move(observed, task):
        other_task = other.copies().task
        if other_task and not _move_of(other, task.node):
            return f"its pods also need {other.claim}, which is busy with the {title(other_task)}"
    return ""


def why_others_failed(observed: VolumeObserved, task: Task) -> str:
    """Returns why the move of another volume of the group has failed, or "" if none has."""
    for other in others_to_move(observed, task):
        ended = other.copies().ended
        if ended and ended.id == task.id and ended.failed:
            # The message is "TITLE has failed: REASON", of which this takes the reason.
            return f"its pods also need {other.claim}: {ended.message.partition(' has failed: ')[2]}"
    return ""


def _progress(task: Task | None) -> tuple[int, bool]:
    """Returns a value that orders moves by progress: the stage's index, and whether that stage is done."""
    return (_STAGES.index(task.stage), task.ready == task.stage) if task else (-1, False)


def is_ahead(observed: VolumeObserved, task: Task) -> bool:
    """Whether a move has to wait until the group's other volumes have made the same progress."""
    return any(
        _progress(_move_of(each, task.node)) < _progress(task) for each in others_to_move(observed, task)
    )

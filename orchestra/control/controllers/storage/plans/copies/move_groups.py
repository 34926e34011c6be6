"""Keeps the moves of a pod's claims in step, since the pod can run only where all of them are.

A user moves one volume, and the others take up a task with the same id. None stops the pods before all have
their drafts, and none is installed before all have their last difference. If one fails, all do.
"""

from orchestra.control.controllers.storage.plans.copies.model import Seen
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import Task, title

_STAGES = (record.ASKED, record.COPYING, record.STOPPING, record.INSTALLING)


def followers(seen: Seen, task: Task) -> list[Seen]:
    """The other volumes that have yet to get to the node of a move."""
    return (
        [each for each in seen.company.others if each.node != task.node] if task.verb == record.MOVE else []
    )


def _move_of(seen: Seen, node: str) -> Task | None:
    task = seen.copies().task
    return task if task and (task.verb, task.node) == (record.MOVE, node) else None


def joined(seen: Seen) -> Task | None:
    """Returns the task with which a volume that has none follows another claim of its pods, if one moves."""
    ended = seen.copies().ended
    for other in seen.company.others:
        task = other.copies().task
        if task is None or task.verb != record.MOVE or task.cancelled or (ended and ended.id == task.id):
            continue
        if task.node != seen.node and task.stage in (record.COPYING, record.STOPPING):
            return Task(task.id, record.MOVE, task.node, force=task.force)
    return None


def refusal(seen: Seen, task: Task) -> str:
    """Why the other claims cannot follow a move now; "" if they can."""
    for other in followers(seen, task):
        busy = other.copies().task
        if busy and not _move_of(other, task.node):
            return f"its pods also need {other.claim}, which is busy with the {title(busy)}"
    return ""


def failure(seen: Seen, task: Task) -> str:
    """Says how the move of another claim has failed, or returns ""."""
    for other in followers(seen, task):
        ended = other.copies().ended
        if ended and ended.id == task.id and ended.failed:
            return f"its pods also need {other.claim}: {ended.message.partition(' has failed: ')[2]}"
    return ""


def _progress(task: Task | None) -> tuple[int, bool]:
    return (_STAGES.index(task.stage), task.ready == task.stage) if task else (-1, False)


def is_ahead(seen: Seen, task: Task) -> bool:
    """Whether a move has to wait until the other claims have come as far."""
    return any(_progress(_move_of(each, task.node)) < _progress(task) for each in followers(seen, task))

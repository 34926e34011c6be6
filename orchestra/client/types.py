"""Types of the arguments and results of `Client`.

A revision is a resourceVersion as a number.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Generic, Literal

from orchestra.base.errors import NotFound
from orchestra.objects.kinds import Kind, ObjectT_co, kind_named

EventType = Literal["ADDED", "MODIFIED", "DELETED", "BOOKMARK"]
PatchType = Literal["strategic", "merge", "json"]
# What `Client.apply` has done, in the words of `kubectl apply`.
Outcome = Literal["created", "configured", "unchanged"]
Propagation = Literal["Background", "Foreground", "Orphan"]


@dataclass(frozen=True, slots=True)
class ObjectList(Generic[ObjectT_co]):
    """Objects of one kind at one revision.

    revision: the revision at which the objects were read. A watch that starts from it misses no change.
    continue_: the token for the next page; "" on the last page.
    remaining: how many objects are on later pages; None if the server does not know.
    """

    items: list[ObjectT_co]
    revision: int
    continue_: str = ""
    remaining: int | None = None

    def __iter__(self) -> Iterator[ObjectT_co]:
        return iter(self.items)

    def __len__(self) -> int:
        return len(self.items)


@dataclass(frozen=True, slots=True)
class WatchEvent(Generic[ObjectT_co]):
    """One event of a watch.

    obj: the object. For DELETED it is the last state, and for BOOKMARK it is None.
    revision: the revision from which a new watch can resume. It is 0 in the initial ADDED events for the
        objects that already exist, because a watch cannot resume in the middle of those.
    """

    type: EventType
    obj: ObjectT_co | None
    revision: int


def kind_of_argument(kind: Kind | str) -> Kind:
    """Resolves a built-in kind's name, such as "pods" or "po". Raises: NotFound for an unknown name."""
    if isinstance(kind, Kind):
        return kind
    found = kind_named(kind)
    if found is None:
        raise NotFound(f'the server doesn\'t have a resource type "{kind}"', kind=kind)
    return found

"""How a write is asked for, beside what it writes."""

from collections.abc import Callable
from typing import Any, Final, Literal

from orchestra.base.records import dataclass
from orchestra.objects.kinds import Kind, ObjectT, kind_of
from orchestra.objects.kinds.resources import Resource


def _drop(warning: str) -> None:
    """Nobody listens to the warnings of this write."""


@dataclass(frozen=True, slots=True)
class WriteOptions:
    """What a door knows of a write: who makes it, how it is judged, and where its warnings go."""

    # The field manager. Orchestra's own controllers have none.
    manager: str = ""
    # Whether the write gets Kubernetes' verdict. If not, what 0.4.0 accepted passes with a warning.
    strict: bool = False
    # What becomes of unknown and repeated fields in a patch.
    unknown_fields: Literal["Strict", "Warn", "Ignore"] = "Strict"
    # Takes each warning for the caller.
    warn: Callable[[str], None] = _drop
    # The served form to which a patch or an apply refers. Results are always of the stored kind.
    view: Resource | None = None
    # The request's fieldManager and fieldValidation, if it has named them. Webhooks get them as options.
    parameters: tuple[tuple[str, str], ...] = ()
    # The fields that it changes keep their managers.
    keeps_managers: bool = False
    # Objects that the writer plans to create first. In a dry run, admission sees them if they do not exist.
    planned: tuple[Any, ...] = ()
    # Annotations that the writer sees only if it has written them. An update that lacks them keeps them.
    hidden_annotations: tuple[str, ...] = ()

    def planned_object(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        """Returns the planned object with this name, or None. Only a dry run may rely on it."""
        each: ObjectT
        for each in self.planned:
            if kind_of(each) is kind and (each.metadata.namespace, each.metadata.name) == (namespace, name):
                return each
        return None


DEFAULT_OPTIONS: Final = WriteOptions()

"""Tells when the cluster first uses a feature, so that its actor can start on demand."""

import asyncio
from collections.abc import Callable
from typing import Self

from orchestra.informers.change_detection import ALL_PARTS
from orchestra.informers.factory import Informers
from orchestra.objects.kinds import Kind, ObjectT


class FirstUse(asyncio.Event):
    """Is set by the first cached object that one of its conditions matches, and stays set."""

    def __init__(self, informers: Informers) -> None:
        super().__init__()
        self._informers = informers

    def of(
        self,
        kind: Kind[ObjectT],
        matches: Callable[[ObjectT], object] = lambda obj: True,
        parts: int = ALL_PARTS,
    ) -> Self:
        """Adds a condition. `parts` are the parts of an object whose change can make it match."""

        def changed(old: ObjectT | None, new: ObjectT | None) -> None:
            if new is not None and not self.is_set() and matches(new):
                self.set()

        self._informers.of(kind).subscribe(changed, parts=parts)
        return self

    def of_group(self, group: str) -> Self:
        """Adds any object of an API group, also of a kind that is defined later."""
        self._informers.subscribe_all(lambda kind: kind.group == group, lambda old, new: self.set())
        return self

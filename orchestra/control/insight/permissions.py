"""Finds what the caller of the current call may see of an answer."""

from typing import Final

from orchestra.objects.kinds import Kind
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import ORCHESTRA_GROUP, Attributes

MEMBERS: Final = Attributes("list", ORCHESTRA_GROUP, "members")


def listing(kind: Kind, namespace: str = "") -> Attributes:
    """Returns the right to list a kind."""
    return Attributes("list", kind.group, kind.plural, namespace if kind.namespaced else "")


class Rights:
    """Asks for each right once, and remembers the resources for which the answer was no.

    With `is_stream`, the master ends the call when the caller loses a right that the call has used.
    """

    def __init__(self, *, is_stream: bool = False) -> None:
        self._is_stream = is_stream
        self._caller = CALLER.get()
        self._answers: dict[Attributes, bool] = {}

    async def has(self, asked: Attributes) -> bool:
        """Whether the caller has a right."""
        if (answer := self._answers.get(asked)) is None:
            answer = self._answers[asked] = await self._caller.may(asked)
            if answer and self._is_stream:
                await self._caller.require(asked)
        return answer

    async def lists(self, kind: Kind, namespace: str = "") -> bool:
        """Whether the caller may list a kind."""
        return await self.has(listing(kind, namespace))

    @property
    def hidden(self) -> list[str]:
        """The resources that the caller may read nowhere that was asked."""
        seen = {asked.resource for asked, answer in self._answers.items() if answer}
        return sorted({asked.resource for asked in self._answers} - seen)

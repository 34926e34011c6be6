"""Leader election: at most one master at a time runs the scheduler and the controllers.

A leader's writes carry the guards of its term. The store refuses them once the term is over.
"""

import json
from collections.abc import Sequence
from typing import Protocol

from orchestra.base.records import dataclass
from orchestra.store.mvcc.model import Compare, Result, Target

# Outside /registry/, so that no list of objects sees it.
LEADER_KEY = b"/orchestra/leader"
# The guards of a master that waits for its term. They never hold.
NO_TERM = (Compare(LEADER_KEY, Target.VERSION, Result.LESS, 0),)


@dataclass(frozen=True, slots=True)
class Leader:
    """The leading master. address: of its API."""

    name: str
    address: str


def decode_leader(value: bytes) -> Leader | None:
    """The leader in the value of LEADER_KEY; None if it is not readable."""
    try:
        fields = json.loads(value)
        return Leader(str(fields["name"]), str(fields["address"]))
    except (ValueError, KeyError, TypeError):
        return None


class LeaderTerm(Protocol):
    """The time from a won election until another master may lead. Its holder runs the control plane."""

    @property
    def guards(self) -> Sequence[Compare]:
        """Conditions that every write of the leader has to carry. They fail after the term."""
        ...

    async def over(self) -> None:
        """Returns when the term may have ended. The leader has to stop then."""
        ...


class LeaderElection(Protocol):
    """The election, for one master that takes part in it."""

    @property
    def leader(self) -> Leader | None:
        """The current leader, perhaps this master; None if unknown."""
        ...

    async def won(self) -> LeaderTerm:
        """Waits until this master leads. Raises: StoreUnavailable when the store has closed."""
        ...

    async def changed(self) -> None:
        """Waits until `leader` changes."""
        ...

"""The interface for electing the one master that runs the scheduler and controllers.

A leader's "term" begins when it wins the election, and ends as soon as another master could win. Every write
of the leader carries the term's "guards": transaction comparisons that hold only during the term, like a
fencing token. So the store refuses the late writes of a former leader.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, KeyValue
from orchestra.store.mvcc.store_format import STORE_FORMAT

# Holds the leader's name, address and format as JSON. It is outside /registry/, which has the API's objects.
LEADER_KEY = b"/orchestra/leader"
# The guards of a master that is not the leader. They require the key's version to be below 0, which is never
# true, so every write with them fails.
NO_TERM = (Compare(LEADER_KEY, CompareTarget.VERSION, CompareResult.LESS, 0),)


@dataclass(frozen=True, slots=True)
class Leader:
    """The name of the leading master, and the address of its API."""

    name: str
    address: str


def encode_leader(leader: Leader, term: int) -> bytes:
    """Returns a value for LEADER_KEY. `term` is informational, and grows from one leader to the next."""
    fields = {"name": leader.name, "address": leader.address, "term": term, "format": STORE_FORMAT}
    return json.dumps(fields, sort_keys=True).encode()


def is_rollback(leader: KeyValue | None, stored_format: KeyValue) -> bool:
    """Whether 0.7.0 wrote this leader key after the format was stored. Its value has no field `format`."""
    if leader is None or not leader.value:
        return False
    return leader.mod_revision > stored_format.mod_revision and b'"format":' not in leader.value


def decode_leader(value: bytes) -> Leader | None:
    """Decodes the value of LEADER_KEY. Returns None if it is malformed."""
    try:
        fields = json.loads(value)
        return Leader(str(fields["name"]), str(fields["address"]))
    except (ValueError, KeyError, TypeError):
        return None


class LeaderTerm(Protocol):
    """One term of this master as the leader."""

    @property
    def guards(self) -> Sequence[Compare]:
        """Conditions that every write of the leader has to carry. They fail after the term."""
        ...

    async def over(self) -> None:
        """Waits until this master can no longer be sure that it leads. It must then stop its controllers."""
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

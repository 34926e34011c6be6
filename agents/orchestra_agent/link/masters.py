"""Which master to dial next, and when.

Only the leading master accepts agents; the others name it. After a lost session the same master is dialled
once more at once, because its process may only have restarted, then the others. If it still leads, one of
these relays the session.
"""

import random
from collections.abc import Sequence
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.rpc.channel import check_address
from orchestra.base.errors import UsageError

# Back-off while no master answers.
_NO_ANSWER_MS_MIN: Final = 50
_NO_ANSWER_MS_MAX: Final = 2000
# Back-off while masters answer and none leads.
_ELECTION_MS_MIN: Final = 50
_ELECTION_MS_MAX: Final = 200
# Masters that redirect in circles have not agreed on a leader yet.
_HOPS_MAX: Final = 3
# With several masters, one that works has answered by then.
_CONNECT_S: Final = 3.0
_KNOWN_MAX: Final = 32


class Masters:
    """The masters' addresses: those of the settings, and those that masters have sent.

    lost: the address of the master that was lost last; "" once a master has accepted the agent.
    Bound: 32 addresses.
    """

    def __init__(self, own: Sequence[str], rng: random.Random) -> None:
        self.lost = ""
        self._known = list(dict.fromkeys(own))
        self._own = len(self._known)
        self._at = 0
        self._next = self._taken = self._reached = ""
        # Whether the current address comes from a redirect or a lost session, not from the rotation.
        self._named = False
        # A leader that another master has named although this agent took it for lost. It is only slow, as
        # with many TLS handshakes, and would lose every race against the others.
        self._confirmed = ""
        # Whether `lost` has only been overtaken on the way to it, so that it gets another chance.
        self._may_be_slow = False
        # The addresses that a master has sent last, and those of them that were not reached when last tried.
        self.announced: Sequence[str] = ()
        self.missed: set[str] = set()
        # The leader that the last session was relayed to, or "".
        self._relayed_to = ""
        self._hops = 0
        self._failures = 0
        self._no_answer = Backoff(_NO_ANSWER_MS_MIN, _NO_ANSWER_MS_MAX, rng=rng)
        self._election = Backoff(_ELECTION_MS_MIN, _ELECTION_MS_MAX, rng=rng)

    @property
    def are_several(self) -> bool:
        """Whether more than one master is known."""
        return len(self._known) > 1

    @property
    def likeliest_first(self) -> list[str]:
        """All addresses, beginning with the one that has answered last."""
        return list(dict.fromkeys(filter(None, (self._reached, *self._known))))

    @property
    def wants_relay(self) -> bool:
        """Whether to ask for a relay to the lost master, if that still leads."""
        return bool(self.lost) and (self.lost in self.missed or not self._may_be_slow)

    def leave(self, address: str, other: str) -> None:
        """The session moves from one master to another, which has answered."""
        self.lost, self._may_be_slow = self._relayed_to or address, False
        self._reached, self._named = other, False

    def take(self) -> str:
        """The address to dial now."""
        self._named = bool(self._next)
        self._taken, self._next = self._next, ""
        if not self._taken:
            self._taken = self._known[self._at % len(self._known)]
            self._at += 1
        return self._taken

    def others(self, address: str) -> Sequence[str]:
        """The addresses to dial as well when that one is slow, in order."""
        if self._named and address == self._confirmed:
            return ()
        at = self._at % len(self._known)
        others = [other for other in (*self._known[at:], *self._known[:at]) if other != address]
        return sorted(others, key=self.missed.__contains__)

    def connect_seconds(self) -> float | None:
        """The timeout of connecting to any master; None if there is only one."""
        return _CONNECT_S if self.are_several else None

    def reached(self, address: str) -> None:
        """This address was the first to answer."""
        self._reached = address
        if self._named and address != self._taken:
            # So that the master that answered does not redirect back there.
            self.lost, self._may_be_slow = self._taken, self._hops > 0

    def welcomed(self, addresses: Sequence[str]) -> None:
        """A master has accepted the agent. addresses: of all masters."""
        self.lost = self._confirmed = ""
        self._may_be_slow = False
        self._hops = 0
        # Replaces addresses of earlier masters, but keeps those of the settings.
        valid = [address for address in addresses if _is_address(address)]
        self._known = list(dict.fromkeys((*self._known[: self._own], *valid)))[:_KNOWN_MAX]
        self.announced = valid[:_KNOWN_MAX]
        self.missed &= set(self._known)

    def accepted(self, address: str, relayed_to: str) -> None:
        """A session has begun at an address. relayed_to: the leader, if that master only relays it."""
        self._relayed_to = relayed_to
        self.missed.discard(address)
        if relayed_to:
            self.missed.add(relayed_to)

    def synced(self) -> None:
        """The session has received its initial list, and counts as a success."""
        self._failures = 0
        self._no_answer.reset()
        self._election.reset()

    def ended(self, address: str, *, synced: bool) -> int:
        """A session has ended. Returns the milliseconds to wait."""
        self.lost = self._next = address
        if self._relayed_to:
            # The relay may have lost the leader, so another one is tried first.
            relays = (other for other in self.others(address) if other != self._relayed_to)
            self.lost, self._next = self._relayed_to, next(relays, address)
        return 0 if synced else self._no_answer.next_ms()

    def redirected(self, leader: str) -> int:
        """A master names the leader. Returns the milliseconds to wait."""
        self._hops += 1
        self._confirmed = leader if leader == self.lost and leader not in self.missed else ""
        if _is_address(leader):
            self._next = leader
        return 0 if self._hops <= _HOPS_MAX and self._next else self._election.next_ms()

    def refused(self, retry_after_ms: int) -> int:
        """A master refuses this agent, or has no leader. Returns the milliseconds to wait."""
        return max(self._election.next_ms(), retry_after_ms if retry_after_ms > _ELECTION_MS_MAX else 0)

    def unreached(self) -> int:
        """No master answers. Returns the milliseconds to wait."""
        self._may_be_slow = False
        return self._no_answer.next_ms()

    def failed(self, address: str) -> int:
        """A master has answered and then failed. Returns the milliseconds to wait."""
        if self._named and self._hops <= _HOPS_MAX and self.are_several:
            self.lost, self._may_be_slow = address, False
            return 0
        self._failures += 1
        # Each master once without a pause, then back off.
        return 0 if self._failures % len(self._known) else self._no_answer.next_ms()


def _is_address(text: str) -> bool:
    try:
        return bool(check_address(text))
    except UsageError:
        return False

"""Which master to dial next, and when.

Only the leading master accepts agents; the others name it. After a lost session the same master is dialled
once more at once, because its process may only have restarted, then the others. If it still leads, one of
these relays the session.

In a large cluster every master holds connections. The agent chooses one at random, and stays as long as it
works.
"""

import random
from collections.abc import Sequence
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.racing import STAGGER_SECONDS
from orchestra.aio.rpc.channel import check_address
from orchestra.aio.rpc.limits import AGENT_KEEPALIVE
from orchestra.base.errors import UsageError
from orchestra.pb import agent_v1_pb2 as wire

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
# The same for the only master. The handshake may wait in line behind those of a thousand others.
_CONNECT_ALONE_S: Final = 10.0
# When a master of a large cluster dies, all its agents dial together. One that gave up, or dialled a second
# master, would waste a handshake. So it waits this many times the seconds that the pace adds to a ping's.
_LINE_FACTOR: Final = 6
_KNOWN_MAX: Final = 32
# Streams in a row that may fail on a held connection. With the back-off they take some seconds.
_STAYS_MAX: Final = 7
_HERD_SECONDS_MAX: Final = 3
# In a large cluster the agent may wait in line behind thousands. The keep-alive finds a master that is gone.
_LINE_SECONDS: Final = 120.0


class Masters:
    """The masters' addresses: those of the settings, and those that masters have sent.

    lost: the address of the master that was lost last; "" once a master has accepted the agent.
    Bound: 32 addresses.
    """

    def __init__(self, own: Sequence[str], rng: random.Random) -> None:
        self.lost = ""
        self._rng = rng
        # Whether the cluster is large, and the keep-alive for its size, as a leader has said last.
        self.is_large = False
        self.keepalive = AGENT_KEEPALIVE
        # Whether the agent has neither had a session nor chosen a master.
        self.may_choose = True
        self._stays = self._herd_seconds = 0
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

    def follow_pace(self, pace: wire.Pace) -> None:
        """Takes the settings of a large cluster, or with an empty message those of a small one."""
        self.is_large = pace.ping_interval_ms > 0 < pace.ping_timeout_ms
        self.keepalive = AGENT_KEEPALIVE
        if self.is_large:
            self.keepalive = AGENT_KEEPALIVE._replace(
                interval_ms=pace.ping_interval_ms, timeout_ms=pace.ping_timeout_ms
            )

    def choose(self, addresses: Sequence[str], current: str) -> str:
        """Chooses the master of a large cluster that is to hold the connection, and returns its address."""
        self.welcomed(addresses)
        self.may_choose, self._next = False, self._rng.choice(self.announced or [current])
        return self._next

    def stays(self, address: str, *, synced: bool) -> int | None:
        """A stream has ended on a held connection. Returns the milliseconds to wait, or None to leave it."""
        self._stays = 0 if synced else self._stays + 1
        if self._stays > _STAYS_MAX:
            self._stays = 0
            self._next = ""
            return None
        self._next = address
        return 0 if synced else self._no_answer.next_ms()

    def leave(self, address: str, other: str) -> None:
        """The session moves from one master to another, which has answered."""
        self.lost = self._relayed_to or address
        self._may_be_slow = False
        self._reached = other
        self._named = False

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
        if self.is_large:
            # So the agents of a lost master spread over the others.
            self._rng.shuffle(others)
        return sorted(
            others, key=lambda other: other in self.missed or (self.is_large and other == self.lost)
        )

    def connect_seconds(self) -> float:
        """The timeout of connecting to any master."""
        return max(_CONNECT_S + 2 * self._patience_seconds(), 0 if self.are_several else _CONNECT_ALONE_S)

    def stagger_seconds(self) -> float:
        """How long a master has to answer before another one is dialled as well."""
        return STAGGER_SECONDS + self._patience_seconds()

    def _patience_seconds(self) -> float:
        """How long a handshake may wait behind those of other agents. It is 0 in a small cluster."""
        slower_s = (self.keepalive.timeout_ms - AGENT_KEEPALIVE.timeout_ms) / 1000
        return max(_LINE_FACTOR * slower_s, self._herd_seconds)

    def timed_out(self) -> int:
        """An attempt has had no answer in time. Returns the milliseconds to wait beyond the back-off.

        A new agent may be one of thousands that start together and do not know it yet. If they all tried
        again as soon and as hastily, none would get through.
        """
        if not self.may_choose:
            return 0
        wait_ms = int(self._rng.uniform(0, 2000 * self._herd_seconds)) if self._herd_seconds else 0
        self._herd_seconds = min(self._herd_seconds + 1, _HERD_SECONDS_MAX)
        return wait_ms

    def welcome_seconds(self, usual: float) -> float:
        """How long to wait for the answer to a Register. usual: that time in a small cluster."""
        return _LINE_SECONDS if self.is_large else usual * (1 + self._herd_seconds)

    def reached(self, address: str) -> None:
        """This address was the first to answer."""
        self._reached = address
        if self._named and address != self._taken:
            # So that the master that answered does not redirect back there.
            self.lost = self._taken
            self._may_be_slow = self._hops > 0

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
        self._next = ""
        self.may_choose = False
        self.missed.discard(address)
        if relayed_to:
            self.missed.add(relayed_to)

    def synced(self) -> None:
        """The session has received its initial list, and counts as a success."""
        self._failures = self._stays = self._herd_seconds = 0
        self._no_answer.reset()
        self._election.reset()

    def ended(self, address: str, *, synced: bool) -> int:
        """A session has ended. Returns the milliseconds to wait."""
        self.lost = self._next = address
        if self.is_large:
            # Any master will do, and one without power would use up the agent's patience.
            self._next = next(iter(self.others(address)), address)
        elif self._relayed_to:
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
        if self.is_large:
            # A master that has held the agent in vain may be cut off from the others.
            self._next = ""
        return max(self._election.next_ms(), retry_after_ms if retry_after_ms > _ELECTION_MS_MAX else 0)

    def unreached(self) -> int:
        """No master answers. Returns the milliseconds to wait."""
        self._may_be_slow = False
        return self._no_answer.next_ms()

    def failed(self, address: str) -> int:
        """A master has answered and then failed. Returns the milliseconds to wait."""
        if self._named and self._hops <= _HOPS_MAX and self.are_several:
            self.lost = address
            self._may_be_slow = False
            return 0
        self._failures += 1
        # Each master once without a pause, then back off.
        return 0 if self._failures % len(self._known) else self._no_answer.next_ms()


def _is_address(text: str) -> bool:
    try:
        return bool(check_address(text))
    except UsageError:
        return False

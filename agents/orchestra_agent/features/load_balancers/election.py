"""Elects the node that answers ARP and NDP for each LoadBalancer address, among the agents on one link.

This is a state machine without I/O. As in VRRP without preemption (RFC 9568), the *holder* of an address
broadcasts an *advertisement* at every interval, which the other agents remember as its *claim*. A *candidate*
takes an address that has no claim. No majority and no list of members is needed, so each side of a partition
gets a holder. To *announce* an address is to send a gratuitous ARP or NDP message to the *neighbours*, which
are all other machines on the link, including routers and clients.

A holder is *deaf* if it can send but not receive. It cannot distinguish that from a quiet link, so it
advertises its *silence*: the number of intervals since its interface last received any packet. When a
candidate sees a silence above 0, it tests the holder with a *ping*: an extra advertisement, which resets the
holder's silence if it arrives. If the silence keeps growing, the others ignore the holder's claims. A *frame*
is the Ethernet frame of any agent's advertisement, including a ping.

All times are milliseconds on the election's own clock, which starts at 0.
"""

from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Final

from orchestra_agent.features.load_balancers.blocks import Blocks, add, difference, intersection

INTERVAL_MS: Final = 200
# A holder counts as dead, and its claims expire, when three advertisements in a row are missing.
DEAD_MS: Final = 3 * INTERVAL_MS + 50
# Each candidate waits for its own *skew*, a time up to this, so that most of them hear the fastest one before
# they act.
SKEW_MS: Final = 50
# A neighbour may miss an announcement, so it is repeated at each of these times after the first one.
_REPEATS_MS: Final = (INTERVAL_MS, 1000, 3000)
# Announcements are also repeated at this interval. During a partition, another holder may have overwritten
# the neighbours' ARP caches and then gone away.
_REFRESH_MS: Final = 10_000
# When a partition heals, an address has two holders. The one with the longer silence was cut off, and has to
# yield. But the first packet that it receives would reset its silence to 0. So once a silence has reached
# _DEAF_SILENCE, the agent advertises no lower value for this long.
_SILENCE_KEPT_MS: Final = 1000
_SILENCE_MAX: Final = 0xFFFF
# A holder counts as deaf once its silence is at least _DEAF_SILENCE intervals, and it has had _DEAF_MISSES
# *misses*. In a miss, its silence grows from one advertisement to the next despite a frame in between.
_DEAF_SILENCE = 3
_DEAF_MISSES = 2
# The limit on remembered claims, and separately on remembered silent holders.
CLAIMS_MAX: Final = 16_384
# The content of a ping from an agent that holds nothing. An advertisement needs at least one block, so this
# has the IPv4 prefix 0.0.0 with an empty bitmap.
PING_BLOCKS: Final[Blocks] = {bytes(3): 0}


@dataclass(frozen=True, slots=True)
class Advertisement:
    """The message in which an agent tells the others which addresses it holds."""

    # The sending agent's identity, a 64-bit number.
    sender: int
    # For how many intervals the sender's interface has received nothing. Of two holders of an address, the
    # holder with the longer silence yields: it was cut off, and the other has the clients' connections. At
    # equal silences, the higher identity yields.
    silence: int
    # The addresses that the sender holds in each block. An empty bitmap withdraws its claim on that block.
    blocks: Blocks


@dataclass(slots=True)
class ElectionOutput:
    """What the caller of `Election.step` must send."""

    # The message for the other agents.
    advertisement: Advertisement | None = None
    # The addresses to announce to the neighbours with ARP or NDP.
    announce: Blocks = field(default_factory=dict)
    # Whether another holder seems to be dead or deaf, so that the pods on its node may be unreachable too.
    # The caller then triggers an immediate check of which nodes this one can still reach.
    alarm: bool = False


@dataclass(slots=True)
class _SilentHolder:
    """What is known about another holder whose advertisements report a silence."""

    # The silence in its last advertisement.
    silence: int = 0
    # When this record is dropped, unless another advertisement renews it.
    expires_at: int = 0
    # A copy of `Election._frame_count`, taken when the holder's last advertisement arrived. If the counter is
    # higher at its next one, some agent has broadcast a frame in between, which should have ended its
    # silence.
    frame_count: int = 0
    # The number of its misses (see _DEAF_MISSES).
    misses: int = 0


class Election:
    """One agent's state in the election.

    Each time the caller wakes up, it calls `elapse`, passes in all pending input, and then calls `step` if
    `wait_ms` is 0. `identity` is a 64-bit number that no other node has.
    """

    def __init__(self, identity: int) -> None:
        self._identity = identity
        # The addresses that this agent holds. It is always a subset of `_wanted`.
        self.held: Blocks = {}
        # The addresses for which this agent is a candidate.
        self._wanted: Blocks = {}
        self._now = 0
        # When `step` must next run, apart from `_ping_at`.
        self._step_at = 0
        # What the other agents hold. It maps (sender, prefix) to (bitmap, when the claim expires).
        self._claims: dict[tuple[int, bytes], tuple[int, int]] = {}
        # When this agent will take the unclaimed addresses of each block, by prefix.
        self._take_at: dict[bytes, int] = {}
        # The scheduled announcements, by their time. An address is skipped if it is no longer held by then.
        self._announce_at: dict[int, Blocks] = {}
        # When all held addresses are next announced.
        self._refresh_at = _REFRESH_MS
        # `held` as of the last advertisement, and when the next one is due if anything is held.
        self._advertised: Blocks = {}
        self._advertise_at = 0
        # When the interface last received a packet.
        self._received_at = 0
        # The silence in this agent's last advertisement. If it is at least _DEAF_SILENCE, it is not lowered
        # before `_silence_until`.
        self._silence = 0
        self._silence_until = 0
        # By the holder's identity.
        self._silent_holders: dict[int, _SilentHolder] = {}
        # How many advertisements this agent has sent, or received from other machines.
        self._frame_count = 0
        # When this agent will ping a silent holder. A frame from another machine tests the holder just as
        # well, and so does this agent's next advertisement. Either resets this to None.
        self._ping_at: int | None = None
        # Whether the next output raises the alarm.
        self._alarm = False

    def elapse(self, ms: int) -> None:
        """Advances the election's clock.

        It advances by at most one interval. The caller wakes up at least that often, so a larger `ms` means
        that this process was paused. The holders may have been paused as well, and must not count as dead.
        """
        self._now += min(ms, INTERVAL_MS)

    def wait_ms(self) -> int:
        """Returns the time until `step` has something to do."""
        due = self._step_at if self._ping_at is None else min(self._step_at, self._ping_at)
        return max(due - self._now, 0)

    def set_wanted(self, wanted: Blocks) -> None:
        """Sets the addresses that this agent is a candidate for. It gives up all others."""
        self._wanted = wanted
        self.held = intersection(self.held, wanted)
        self._step_at = self._now

    def record_received_packet(self) -> None:
        """Records that the interface has received a packet of any kind, and so is not cut off."""
        self._received_at = self._now

    def handle_advertisement(self, advertisement: Advertisement, *, is_sibling: bool = False) -> None:
        """Processes another agent's advertisement.

        `is_sibling` means that the sender runs on this same machine, which can host several nodes. Its
        advertisements arrive over loopback, and so are no evidence that the interface works.
        """
        if advertisement.sender == self._identity:
            # While a new agent listens, that can only be its predecessor. Later it is an echo.
            if self._now < DEAD_MS:
                for prefix, bits in intersection(advertisement.blocks, self._wanted).items():
                    add(self.held, prefix, bits)
                self._step_at = self._now
            return
        is_deaf = False if is_sibling else self._track_silence(advertisement)
        sender_wins = (advertisement.silence, advertisement.sender) < (self._silence, self._identity)
        if sender_wins:
            self.held = difference(self.held, advertisement.blocks)
        for prefix, bits in advertisement.blocks.items():
            before, _ = self._claims.pop((advertisement.sender, prefix), (0, 0))
            if bits and not is_deaf and len(self._claims) < CLAIMS_MAX:
                self._claims[advertisement.sender, prefix] = (bits, self._now + DEAD_MS)
            # Where the sender has claimed addresses that this agent keeps, neighbours may have learned the
            # sender's MAC address. Announce them again.
            self._announce(prefix, (before | bits) & self.held.get(prefix, 0))
            if bits != before or is_deaf or bits & self._advertised.get(prefix, 0):
                self._step_at = self._now
            # If the sender has newly claimed an address that this agent keeps, advertise now, so it yields.
            if bits & ~before & self.held.get(prefix, 0):
                self._advertise_at = self._now

    def _track_silence(self, advertisement: Advertisement) -> bool:
        """Records an advertisement from another machine, and returns whether its sender is deaf."""
        # The caller polls the interface's count of received packets, but some drivers update that only once a
        # second. So the advertisement is recorded as a received packet right here.
        self.record_received_packet()
        frame_count_before = self._frame_count
        self._frame_count += 1
        self._ping_at = None
        silence = advertisement.silence
        holder = self._silent_holders.pop(advertisement.sender, None)
        if not silence or not any(advertisement.blocks.values()) or len(self._silent_holders) >= CLAIMS_MAX:
            return False
        if holder is None or silence < holder.silence:
            holder = _SilentHolder()
        elif (
            silence > holder.silence
            and frame_count_before > holder.frame_count
            and holder.misses < _DEAF_MISSES
        ):
            holder.misses += 1
            self._alarm = True
            self._step_at = self._now
        holder.silence = silence
        holder.frame_count = self._frame_count
        holder.expires_at = self._now + DEAD_MS
        self._silent_holders[advertisement.sender] = holder
        if intersection(self._wanted, advertisement.blocks):
            self._ping_at = self._now + self._identity % SKEW_MS
        return holder.silence >= _DEAF_SILENCE and holder.misses >= _DEAF_MISSES

    def unheld(self, addresses: Blocks) -> Blocks:
        """Returns the given addresses without the ones that some agent holds."""
        held = dict(self.held)
        for (_, prefix), (bits, _) in self._claims.items():
            add(held, prefix, bits)
        return difference(addresses, held)

    def step(self) -> ElectionOutput:
        """Expires claims, takes free addresses, and returns what is due to be sent."""
        now = self._now
        claim_count_before = len(self._claims)
        self._claims = {
            key: (bits, expires_at) for key, (bits, expires_at) in self._claims.items() if expires_at > now
        }
        self._silent_holders = {
            sender: holder for sender, holder in self._silent_holders.items() if holder.expires_at > now
        }
        # A new agent first listens for DEAD_MS, so that it hears every live holder before it takes anything.
        if now >= DEAD_MS:
            self._take_free_addresses()
        has_expired_claim = len(self._claims) < claim_count_before
        output = ElectionOutput(alarm=self._alarm or has_expired_claim)
        self._alarm = False
        if now >= self._refresh_at:
            output.announce = dict(self.held)
            self._refresh_at = now + _REFRESH_MS
        for at in [at for at in self._announce_at if at <= now]:
            for prefix, bits in intersection(self._announce_at.pop(at), self.held).items():
                add(output.announce, prefix, bits)
        is_ping_due = self._ping_at is not None and now >= self._ping_at
        # An advertisement accompanies each announcement, so that a rival holder notices the conflict at once.
        is_due = is_ping_due or output.announce or (self.held and now >= self._advertise_at)
        if is_due or self.held != self._advertised:
            output.advertisement = self._advertise()
        self._step_at = min(
            self._advertise_at if self.held else now + INTERVAL_MS,
            DEAD_MS if now < DEAD_MS else now + INTERVAL_MS,
            *self._take_at.values(),
            *self._announce_at,
            *(expires for _, expires in self._claims.values()),
        )
        return output

    def _take_free_addresses(self) -> None:
        """Takes the wanted addresses that no agent holds, once this agent's skew has passed."""
        free = self.unheld(self._wanted)
        self._take_at = {
            prefix: self._take_at.get(prefix, self._now + self._skew(prefix, bits))
            for prefix, bits in free.items()
        }
        taken = {prefix: bits for prefix, bits in free.items() if self._take_at[prefix] <= self._now}
        for prefix, bits in taken.items():
            del self._take_at[prefix]
            add(self.held, prefix, bits)
            self._announce(prefix, bits)

    def _skew(self, prefix: bytes, bits: int) -> int:
        """Returns how many milliseconds this agent waits before it takes free addresses.

        The delay is a hash of the agent's identity and the addresses, so that different agents tend to be the
        fastest for different addresses.
        """
        digest = blake2b(self._identity.to_bytes(8) + prefix + bits.to_bytes(32), digest_size=4).digest()
        return int.from_bytes(digest) % SKEW_MS

    def _announce(self, prefix: bytes, bits: int) -> None:
        """Schedules announcements of these addresses, now and after each of _REPEATS_MS."""
        if bits:
            # The time is rounded to an interval, which bounds the number of entries.
            start = self._now - self._now % INTERVAL_MS
            for after in (0, *_REPEATS_MS):
                add(self._announce_at.setdefault(start + after, {}), prefix, bits)

    def _advertise(self) -> Advertisement:
        # `_silence` changes only here, so that two holders compare the same two numbers: the advertised ones.
        silence = min((self._now - self._received_at) // INTERVAL_MS, _SILENCE_MAX)
        if silence >= self._silence or self._silence < _DEAF_SILENCE or self._now >= self._silence_until:
            self._silence = silence
            self._silence_until = self._now + _SILENCE_KEPT_MS
        # A block that was given up since the last advertisement is sent once with an empty bitmap.
        blocks = dict.fromkeys(self._advertised, 0) | self.held
        if not blocks:
            blocks = PING_BLOCKS
        self._frame_count += 1
        self._ping_at = None
        self._advertised = dict(self.held)
        self._advertise_at = self._now + INTERVAL_MS
        return Advertisement(self._identity, self._silence, blocks)

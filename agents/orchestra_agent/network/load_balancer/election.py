"""Elects the holder of each address among the agents on one link. Pure.

As in VRRP without preemption (RFC 9568), a holder advertises what it holds and the others listen. A candidate
takes an address that nobody advertises. Nobody needs a majority, or a list of the others: each side of a
partition gets a holder.

A holder that sends but receives nothing cannot tell that from a quiet link. So it advertises its silence, and
a candidate that hears of one sends a frame. If the silence grows all the same, the holder's claims are void.
"""

from dataclasses import field
from hashlib import blake2b
from typing import Final

from orchestra.base.records import dataclass
from orchestra_agent.network.load_balancer.blocks import Blocks, add, common, without

INTERVAL_MS: Final = 200
# A holder is dead when three advertisements in a row are missing.
DEAD_MS: Final = 3 * INTERVAL_MS + 50
# Candidates wait for different times up to this, so that most hear the first one before they act.
SKEW_MS: Final = 50
# Neighbours may miss an announcement: it is repeated after these times.
_REPEATS_MS: Final = (INTERVAL_MS, 1000, 3000)
# Announcements are also repeated at this interval, because a rival may have come and gone on the other side
# of a partition.
_REFRESH_MS: Final = 10_000
# How long a long silence is still advertised after it has ended. By then two holders have heard each
# other.
_SILENCE_KEPT_MS: Final = 1000
_SILENCE_MAX: Final = 0xFFFF
# A holder is deaf when its silence has this many intervals, and it has missed this many frames in that time.
_DEAF_SILENCE = 3
_DEAF_MISSES = 2
# At most this many blocks of other agents are remembered.
CLAIMS_MAX: Final = 16_384
# The blocks of a frame that is only there to be heard. A frame has at least one.
CALL: Final[Blocks] = {bytes(3): 0}


@dataclass(frozen=True, slots=True)
class Advertisement:
    """The message in which an agent tells the others which addresses it holds."""

    # The identity of the agent.
    sender: int
    # For how many intervals the sender's interface has lately received nothing. Of two holders, the one with
    # the longer silence yields: it was cut off, and the other has the clients' connections.
    silence: int
    # The addresses that the sender holds in each block. A block without bits gives its addresses up.
    blocks: Blocks


@dataclass(slots=True)
class Output:
    """What the caller of `Election.step` must send."""

    # The message for the other agents.
    advertisement: Advertisement | None = None
    # The addresses to announce to the neighbours with ARP or NDP.
    announce: Blocks = field(default_factory=dict)
    # Whether a holder seems to be dead or deaf, so that its node's pods may be out of reach too.
    alarm: bool = False


@dataclass(slots=True)
class _Silent:
    """Another holder that advertises a silence."""

    silence: int = 0
    # When it is forgotten.
    expires: int = 0
    # The election's count of frames at its last advertisement.
    frames: int = 0
    # How often its silence has grown although a frame was sent.
    misses: int = 0


class Election:
    """One agent's state in the election.

    Call `elapse`, then give it all input that waits, then call `step`. `identity` is a number of 64 bits that
    no other agent has.
    """

    def __init__(self, identity: int) -> None:
        self._identity = identity
        self.held: Blocks = {}
        self._wanted: Blocks = {}
        self._now = 0
        self._due = 0
        # What the other agents hold. It maps (sender, prefix) to (bits, when the claim expires).
        self._claims: dict[tuple[int, bytes], tuple[int, int]] = {}
        # When this agent will take the free addresses of each block, by prefix.
        self._take_at: dict[bytes, int] = {}
        self._announce_at: dict[int, Blocks] = {}
        self._refresh_at = _REFRESH_MS
        self._advertised: Blocks = {}
        self._advertise_at = 0
        self._received_at = 0
        self._silence = 0
        self._silence_until = 0
        self._silent: dict[int, _Silent] = {}
        # How many advertisements this agent has sent or heard from the link.
        self._frames = 0
        # When this agent will send a frame for a silent holder to hear, unless another one is faster.
        self._call_at: int | None = None
        self._alarm = False

    def elapse(self, ms: int) -> None:
        """Advances the election's clock.

        A stall counts as only one interval, because the holder may have stood still as well.
        """
        self._now += min(ms, INTERVAL_MS)

    def wait_ms(self) -> int:
        """The time until `step` has something to do."""
        due = self._due if self._call_at is None else min(self._due, self._call_at)
        return max(due - self._now, 0)

    def want(self, wanted: Blocks) -> None:
        """Sets the addresses that this agent is a candidate for. It gives up all others."""
        self._wanted = wanted
        self.held = common(self.held, wanted)
        self._due = self._now

    def received(self) -> None:
        """Records that the interface has received a packet of any kind, and so is not cut off."""
        self._received_at = self._now

    def hear(self, heard: Advertisement, *, is_sibling: bool = False) -> None:
        """Takes another agent's advertisement. A sibling is on this machine, and shares the interface."""
        if heard.sender == self._identity:
            return
        is_deaf = not is_sibling and self._is_deaf(heard)
        if (heard.silence, heard.sender) < (self._silence, self._identity):
            self.held = without(self.held, heard.blocks)
        for prefix, bits in heard.blocks.items():
            before, _ = self._claims.pop((heard.sender, prefix), (0, 0))
            if bits and not is_deaf and len(self._claims) < CLAIMS_MAX:
                self._claims[heard.sender, prefix] = (bits, self._now + DEAD_MS)
            # Neighbours may have learned the other holder's hardware address.
            self._announce(prefix, (before | bits) & self.held.get(prefix, 0))
            if bits != before or is_deaf or bits & self._advertised.get(prefix, 0):
                self._due = self._now
            if bits & ~before & self.held.get(prefix, 0):
                self._advertise_at = self._now

    def _is_deaf(self, heard: Advertisement) -> bool:
        """Counts a frame from the link, and returns whether its sender misses the frames of others."""
        # Some drivers update the interface's counter only once a second.
        self.received()
        frames, self._frames, self._call_at = self._frames, self._frames + 1, None
        known = self._silent.pop(heard.sender, None)
        if not heard.silence or not any(heard.blocks.values()) or len(self._silent) >= CLAIMS_MAX:
            return False
        if known is None or heard.silence < known.silence:
            known = _Silent()
        elif heard.silence > known.silence and frames > known.frames and known.misses < _DEAF_MISSES:
            known.misses += 1
            self._alarm = True
            self._due = self._now
        known.silence = heard.silence
        known.frames = self._frames
        known.expires = self._now + DEAD_MS
        self._silent[heard.sender] = known
        if common(self._wanted, heard.blocks):
            self._call_at = self._now + self._identity % SKEW_MS
        return known.silence >= _DEAF_SILENCE and known.misses >= _DEAF_MISSES

    def unheld(self, addresses: Blocks) -> Blocks:
        """Returns the given addresses without the ones that some agent holds."""
        held = dict(self.held)
        for (_, prefix), (bits, _) in self._claims.items():
            add(held, prefix, bits)
        return without(addresses, held)

    def step(self) -> Output:
        """Expires claims, takes free addresses, and returns what is due to be sent."""
        now = self._now
        claims = len(self._claims)
        self._claims = {key: claim for key, claim in self._claims.items() if claim[1] > now}
        self._silent = {sender: known for sender, known in self._silent.items() if known.expires > now}
        # A newcomer first listens for as long as a living holder may be unheard.
        if now >= DEAD_MS:
            self._take()
        output, self._alarm = Output(alarm=self._alarm or len(self._claims) < claims), False
        if now >= self._refresh_at:
            output.announce = dict(self.held)
            self._refresh_at = now + _REFRESH_MS
        for at in [at for at in self._announce_at if at <= now]:
            for prefix, bits in common(self._announce_at.pop(at), self.held).items():
                add(output.announce, prefix, bits)
        is_calling = self._call_at is not None and now >= self._call_at
        # An announcement comes with an advertisement, so that a better holder corrects it at once.
        is_due = is_calling or output.announce or (self.held and now >= self._advertise_at)
        if is_due or self.held != self._advertised:
            output.advertisement = self._advertise()
        self._due = min(
            self._advertise_at if self.held else now + INTERVAL_MS,
            DEAD_MS if now < DEAD_MS else now + INTERVAL_MS,
            *self._take_at.values(),
            *self._announce_at,
            *(expires for _, expires in self._claims.values()),
        )
        return output

    def _take(self) -> None:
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

        The delay depends on the addresses, so that Services spread over the nodes.
        """
        digest = blake2b(self._identity.to_bytes(8) + prefix + bits.to_bytes(32), digest_size=4).digest()
        return int.from_bytes(digest) % SKEW_MS

    def _announce(self, prefix: bytes, bits: int) -> None:
        if bits:
            # The time is rounded to an interval, which bounds the number of entries.
            start = self._now - self._now % INTERVAL_MS
            for after in (0, *_REPEATS_MS):
                add(self._announce_at.setdefault(start + after, {}), prefix, bits)

    def _advertise(self) -> Advertisement:
        # The silence changes only here, so that two holders compare the same two numbers.
        silence = min((self._now - self._received_at) // INTERVAL_MS, _SILENCE_MAX)
        if silence >= self._silence or self._silence < _DEAF_SILENCE or self._now >= self._silence_until:
            self._silence = silence
            self._silence_until = self._now + _SILENCE_KEPT_MS
        blocks = dict.fromkeys(self._advertised, 0) | self.held or CALL
        self._frames = self._frames + 1
        self._call_at = None
        self._advertised = dict(self.held)
        self._advertise_at = self._now + INTERVAL_MS
        return Advertisement(self._identity, self._silence, blocks)

"""The state of the direct WireGuard tunnel to one peer: whether it works, and which endpoint to try next.

All times are seconds of a monotonic clock.

Two peers behind NAT connect by hole punching. Each sends packets to the endpoint at which a third member sees
the other. The outgoing packets open each side's NAT for the incoming ones.
"""

import math
from collections import deque
from collections.abc import Sequence
from typing import Final

from orchestra.pb import mesh_v1_pb2 as pb
from orchestra_agent.features.mesh.members import Peer
from orchestra_agent.features.mesh.wireguard.config import DeviceState, Endpoint, PeerState

# An unanswered probe is repeated after this time, and the tunnel is down after this many in a row. A link
# that loses 10 % in each direction loses that many in a row about once in 100,000 attempts.
RETRY_SECONDS: Final = 0.4
PROBES_UNTIL_DOWN: Final = 7
# How long an endpoint is tried. WireGuard repeats a handshake every 5 s.
_ATTEMPT_SECONDS: Final = 6.0
# A tunnel whose peer has no running agent answers no probe, but still carries pods' packets. Its WireGuard
# then responds to the probes with a keep-alive after 10 s. So it is dead only after this much silence.
_SILENCE_SECONDS: Final = 12.0
# The latency is the least of this many round-trip times, because a busy agent replies late.
_ROUND_TRIPS_KEPT: Final = 5
# `cost_ms` follows the latency only if they differ by both this much and this factor.
_COST_STEP_MS: Final = 10
_COST_STEP_FACTOR: Final = 1.5


class Tunnel:
    """What this node knows about its direct path to `peer`."""

    def __init__(self, peer: Peer, now: float) -> None:
        self.peer = peer
        # The public key that the peer uses: its next key once that has made a handshake.
        self.key = peer.current_key
        # What the WireGuard device has reported last about `key`.
        self.state = PeerState()
        # When the next probe is due.
        self.probe_at = now
        # The number of probes since the last reply.
        self.unanswered = 0
        # When each of the latest of these probes was sent, by its id.
        self._sent_at: dict[int, float] = {}
        # Whether a recent probe was answered. A new tunnel is neither up nor down until it has been probed.
        self.is_up = False
        self.is_down = False
        # When the last reply arrived, and the members that it lists, by their mesh addresses as integers.
        self.replied_at = -math.inf
        self.neighbours: dict[int, pb.Neighbour] = {}
        self._round_trips: deque[float] = deque(maxlen=_ROUND_TRIPS_KEPT)
        # The latency in large steps, which this node tells others as the cost of relaying.
        self.cost_ms = 0
        # When any packet was last seen to have arrived from the peer, or when the tunnel was created.
        self._received_at = now
        # The endpoints that have been tried since the tunnel was last up, each with the time of its last try.
        self._tried_at: dict[Endpoint, float] = {}

    @property
    def latency(self) -> float:
        """The round-trip time in seconds, or 0 if it is unknown."""
        return min(self._round_trips, default=0)

    def is_silent(self, now: float) -> bool:
        """Whether nothing has arrived for so long that even a tunnel without an agent must be dead."""
        return now - self._received_at > _SILENCE_SECONDS

    def observe(self, device: DeviceState, now: float) -> None:
        """Takes note of the device's counters, and follows a rotation of the peer's key."""
        has_rotated = device.peers.get(self.peer.next_key, PeerState()).handshake_at > 0
        self.key = self.peer.next_key if has_rotated else self.peer.current_key
        state = device.peers.get(self.key, PeerState())
        if state.received_bytes and state.received_bytes != self.state.received_bytes:
            self._received_at = now
        self.state = state

    def on_probe_due(self, probe_id: int, now: float, interval: float) -> None:
        """Records a probe that is being sent, and schedules the next one in case that it gets no reply."""
        if self.unanswered >= PROBES_UNTIL_DOWN:
            self.is_up = False
            self.is_down = True
            self.neighbours = {}
        self.unanswered += 1
        self._sent_at[probe_id] = now
        if len(self._sent_at) > PROBES_UNTIL_DOWN:
            del self._sent_at[next(iter(self._sent_at))]
        self.probe_at = _next_multiple(now, interval / 2) if self.is_down else now + RETRY_SECONDS

    def on_reply(self, reply: pb.Probe, now: float, interval: float) -> None:
        """Handles a reply. One that matches no recent probe is ignored."""
        sent_at = self._sent_at.pop(reply.id, None)
        if sent_at is None:
            return
        if not self.is_up:
            self._round_trips.clear()
        self.is_up = True
        self.is_down = False
        self.unanswered = 0
        self.replied_at = now
        self._received_at = now
        self._tried_at.clear()
        self.neighbours = {each.address: each for each in (*reply.relayed, *reply.neighbours)}
        self._round_trips.append(now - sent_at)
        low, high = sorted((self.cost_ms, round(self.latency * 1000)))
        if high - low > _COST_STEP_MS and high > low * _COST_STEP_FACTOR:
            self.cost_ms = round(self.latency * 1000)
        # All tunnels are probed at the same moments, so that an idle agent wakes up less often.
        self.probe_at = _next_multiple(now, interval)

    def next_endpoint(
        self, observed: Sequence[Endpoint], is_agent_alive: bool, now: float
    ) -> Endpoint | None:
        """Returns the endpoint to try from now on, or None to keep the device's endpoint.

        `observed` are the endpoints at which other members see the peer. `is_agent_alive` means that they get
        replies from the peer's agent, so that its silence towards this node is the tunnel's fault.
        """
        candidates = [*(() if self.peer.is_same_site else observed), *self.peer.endpoints]
        self._tried_at = {each: time for each, time in self._tried_at.items() if each in candidates}
        if not candidates:
            return None
        if self.state.endpoint is not None:
            if not self.is_down or not (is_agent_alive or self.is_silent(now)):
                return None
            # An endpoint that ranks above the one being tried, such as the peer's new address, need not wait.
            last_try = max(self._tried_at.values(), default=-math.inf)
            if candidates[0] in self._tried_at and now - last_try < _ATTEMPT_SECONDS:
                return None
        endpoint = min(candidates, key=lambda each: self._tried_at.get(each, -math.inf))
        self._tried_at[endpoint] = now
        return endpoint


def _next_multiple(now: float, interval: float) -> float:
    # A timer may fire a little early, and the same multiple must not come due again.
    return (math.floor(now / interval + 0.05) + 1) * interval

"""Decides which master the agent connects to next, and how long it waits first. It does no I/O.

The caller reports the outcome of each attempt to the `on_*` methods, and takes the next address from
`take_next_address`.

In a small cluster the agent normally connects to the leader, to which the other masters redirect it. After
losing a session, the agent retries the same master at once, because its process may only have restarted, and
then tries the others. If the lost master is still the leader and only this agent cannot reach it, another
master acts as a proxy ("relay") between the two.

In a large cluster (above 100 nodes) every master accepts connections and relays their sessions to the leader.
The agent chooses a master at random, and stays with it as long as it works. The leader announces this mode
with a `Pace` message, which holds a longer interval and timeout for the connection's keep-alive pings.
"""

import random
from collections.abc import Sequence
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.racing import STAGGER_SECONDS
from orchestra.aio.rpc.channel import check_address
from orchestra.aio.rpc.limits import AGENT_KEEPALIVE, Keepalive
from orchestra.base.errors import UsageError
from orchestra.pb import agent_v1_pb2 as wire

# Back-off while no master answers.
_NO_ANSWER_MS_MIN: Final = 50
_NO_ANSWER_MS_MAX: Final = 2000
# Back-off while masters answer but none of them is the leader.
_ELECTION_MS_MIN: Final = 50
_ELECTION_MS_MAX: Final = 200
# How many redirects are followed without a pause. More suggest that the masters disagree on the leader.
_REDIRECTS_MAX: Final = 3
# The connect timeout if there are several masters.
_CONNECT_S: Final = 3.0
# The connect timeout if there is only one master. The handshake may queue behind those of a thousand agents.
_CONNECT_SINGLE_MASTER_S: Final = 10.0
# When a master of a large cluster dies, all its agents reconnect together, and their TLS handshakes queue up.
# Giving up or dialling a second master would only add handshakes, so the agent waits longer. It estimates the
# queuing time from the ping timeout in `Pace`, which is longer in larger clusters. For example, a ping
# timeout of 2 seconds above the default gives 2 * 6 seconds.
_HANDSHAKE_QUEUE_FACTOR: Final = 6
# In a cluster of several sites, a handshake takes several slow round trips, and a lost SYN costs a second.
# These are the least connect timeout, and the least time before a second master is dialled.
_SITES_CONNECT_S: Final = 6.0
_SITES_STAGGER_S: Final = 1.0
# In such a cluster, the agent dials again after this much silence, although the keep-alive waits longer. When
# a router's public address changes, the old connection may stay silent rather than be reset.
_SITES_PROBE_TIMEOUT_MS: Final = 2500
# The largest number of master addresses to remember.
_KNOWN_MAX: Final = 32
# In a large cluster: how many sessions in a row may fail on one open connection before the agent tries
# another master. With the back-off, these failures take a few seconds.
_STREAM_FAILURES_MAX: Final = 7
# The upper limit of `_startup_extra_seconds`.
_STARTUP_EXTRA_SECONDS_MAX: Final = 3
# How long to wait for the answer to a Register message in a large cluster, where the agent may queue behind
# thousands of others. The keep-alive still detects a master that is gone.
_LARGE_CLUSTER_WELCOME_SECONDS: Final = 120.0


class MasterChooser:
    """The known master addresses, configured or announced, and the state of the search among them.

    The `on_*` methods return their delays in milliseconds.
    """

    def __init__(self, configured: Sequence[str], rng: random.Random) -> None:
        # The master whose session has ended, or that the agent has tried in vain. It is "" once a master has
        # accepted the agent. In a small cluster it is sent in the session's gRPC metadata, so that other
        # masters do not redirect the agent to it.
        self.lost_master = ""
        self._rng = rng
        # Whether the last `Pace` from a leader has announced a large cluster.
        self.is_large_cluster = False
        # The interval and timeout of the keep-alive pings. In a large cluster they come from that `Pace`.
        self._keepalive = AGENT_KEEPALIVE
        # From the last Welcome: the least ping timeout if the cluster has several sites, and otherwise 0.
        self.site_ping_timeout_ms = 0
        # True until the agent has had a session or has chosen a master at random. It is sent in the Register
        # message. If it is True, the leader of a large cluster rejects the registration and returns all
        # masters' addresses. The agent then calls `choose_at_random`, so that agents spread over the masters.
        self.may_choose_master = True
        # Sessions in a row that have ended on the same connection before they were synced.
        self._stream_failures = 0
        # The seconds that a newly started agent adds to its timeouts. They grow in `on_timeout`.
        self._startup_extra_seconds = 0
        # All addresses. The first `_configured_count` come from the settings, and the rest from a master.
        self._known = list(dict.fromkeys(configured))
        self._configured_count = len(self._known)
        # The position of the round-robin through `_known`.
        self._round_robin_index = 0
        # The address that the next attempt must use, or "" to continue the round-robin.
        self._next_address = ""
        # The address that `take_next_address` returned last.
        self._attempted = ""
        # The address that accepted a connection last.
        self._last_connected = ""
        # Whether `_attempted` came from `_next_address`, and not from the round-robin.
        self._is_targeted = False
        # Set to `lost_master` when another master redirects the agent back to it and it is not in
        # `unreachable`. That leader is probably alive but busy, so the agent dials no other master in
        # parallel: the other master would connect first, which ends the attempt to reach the leader.
        self._slow_leader = ""
        # True if the agent dialled the target of a redirect, but another master, dialled in parallel,
        # connected first. The target is now `lost_master`. It may only be slow, so no relay is requested yet.
        self._may_be_slow = False
        # The addresses of all masters, as a master sent them last.
        self.announced: Sequence[str] = ()
        # The addresses that could not be reached at the last attempt. The session's heartbeats list them.
        self.unreachable: set[str] = set()
        # The leader that the last session was relayed to, or "".
        self._relayed_to = ""
        # Redirects since a master last accepted the agent.
        self._redirects = 0
        # Failed registrations since a session was last synced.
        self._failures = 0
        self._no_answer_backoff = Backoff(_NO_ANSWER_MS_MIN, _NO_ANSWER_MS_MAX, rng=rng)
        self._election_backoff = Backoff(_ELECTION_MS_MIN, _ELECTION_MS_MAX, rng=rng)

    @property
    def keepalive(self) -> Keepalive:
        if self.site_ping_timeout_ms <= self._keepalive.timeout_ms:
            return self._keepalive
        return self._keepalive._replace(
            timeout_ms=self.site_ping_timeout_ms,
            probe_timeout_ms_max=max(self._keepalive.probe_timeout_ms, _SITES_PROBE_TIMEOUT_MS),
        )

    @property
    def has_several_masters(self) -> bool:
        return len(self._known) > 1

    @property
    def addresses_by_preference(self) -> list[str]:
        """All addresses, beginning with the one that has answered last."""
        return list(dict.fromkeys(filter(None, (self._last_connected, *self._known))))

    @property
    def wants_relay(self) -> bool:
        """Whether to ask for a relay to the lost master, if that still leads."""
        return bool(self.lost_master) and (self.lost_master in self.unreachable or not self._may_be_slow)

    def apply_pace(self, pace: wire.Pace) -> None:
        """Applies the keep-alive of a large cluster. An empty message means that the cluster is small."""
        self.is_large_cluster = pace.ping_interval_ms > 0 and pace.ping_timeout_ms > 0
        self._keepalive = AGENT_KEEPALIVE
        if self.is_large_cluster:
            self._keepalive = AGENT_KEEPALIVE._replace(
                interval_ms=pace.ping_interval_ms,
                timeout_ms=pace.ping_timeout_ms,
                slow_ping_interval_ms=pace.slow_ping_interval_ms,
            )

    def choose_at_random(self, addresses: Sequence[str], current: str) -> str:
        """Chooses the master of a large cluster to stay connected to, and returns its address.

        `current` is the master that has rejected the registration, and `addresses` the list that it has sent.
        """
        # There was no Welcome, but the addresses are stored in the same way.
        self.on_welcome(addresses)
        self.may_choose_master = False
        self._next_address = self._rng.choice(self.announced or [current])
        return self._next_address

    def on_stream_interrupted(self, address: str, *, synced: bool) -> int | None:
        """Handles a session that has ended in a large cluster while its connection stayed open.

        Returns the delay before the next session on that connection, or None to give the connection up.
        """
        self._stream_failures = 0 if synced else self._stream_failures + 1
        if self._stream_failures > _STREAM_FAILURES_MAX:
            self._stream_failures = 0
            self._next_address = ""
            return None
        self._next_address = address
        return 0 if synced else self._no_answer_backoff.next_ms()

    def on_switch(self, address: str, other: str) -> None:
        """Records that the agent replaces its connection to `address` by an open connection to `other`.

        This happens if `address` has stopped responding, or if it was a relay and `other` is the leader.
        """
        self.lost_master = self._relayed_to or address
        self._may_be_slow = False
        self._last_connected = other
        self._is_targeted = False

    def take_next_address(self) -> str:
        """Returns the address to dial now."""
        self._is_targeted = bool(self._next_address)
        self._attempted, self._next_address = self._next_address, ""
        if not self._attempted:
            self._attempted = self._known[self._round_robin_index % len(self._known)]
            self._round_robin_index += 1
        return self._attempted

    def fallback_addresses(self, address: str) -> Sequence[str]:
        """Returns the addresses to dial in parallel if `address` is slow to connect, the best first."""
        if self._is_targeted and address == self._slow_leader:
            return ()
        start = self._round_robin_index % len(self._known)
        others = [other for other in (*self._known[start:], *self._known[:start]) if other != address]
        if self.is_large_cluster:
            # Spread the agents of a lost master evenly over the remaining masters.
            self._rng.shuffle(others)
        return sorted(
            others,
            key=lambda other: (
                other in self.unreachable or (self.is_large_cluster and other == self.lost_master)
            ),
        )

    def replacement_addresses(self, address: str) -> Sequence[str]:
        """Returns the addresses to dial if the connection to `address` has gone silent, the best first."""
        others = self.fallback_addresses(address)
        # Between sites, the master is probably fine, and a router has forgotten the connection.
        return (address, *others) if self.site_ping_timeout_ms else others

    def connect_timeout_seconds(self) -> float:
        """Returns the timeout for connecting to any master."""
        return max(
            _CONNECT_S + 2 * self._handshake_queue_seconds(),
            0 if self.has_several_masters else _CONNECT_SINGLE_MASTER_S,
            _SITES_CONNECT_S if self.site_ping_timeout_ms else 0,
        )

    def stagger_seconds(self) -> float:
        """Returns how long a master has to answer before another master is dialled in parallel."""
        stagger_s = _SITES_STAGGER_S if self.site_ping_timeout_ms else STAGGER_SECONDS
        return stagger_s + self._handshake_queue_seconds()

    def _handshake_queue_seconds(self) -> float:
        """Returns the extra time for a handshake that queues behind other agents. It is normally 0."""
        extra_ping_timeout_seconds = (self._keepalive.timeout_ms - AGENT_KEEPALIVE.timeout_ms) / 1000
        return max(_HANDSHAKE_QUEUE_FACTOR * extra_ping_timeout_seconds, self._startup_extra_seconds)

    def on_timeout(self) -> int:
        """Handles an attempt that timed out. Returns a delay to add to the back-off.

        A new agent may be one of thousands that start together, and does not know the cluster's size yet. If
        they all retried together, and with the same short timeouts, none would get through.
        """
        if not self.may_choose_master:
            return 0
        # A random wait of up to twice the extra time spreads the retries out.
        wait_ms = (
            int(self._rng.uniform(0, 2000 * self._startup_extra_seconds))
            if self._startup_extra_seconds
            else 0
        )
        self._startup_extra_seconds = min(self._startup_extra_seconds + 1, _STARTUP_EXTRA_SECONDS_MAX)
        return wait_ms

    def welcome_timeout_seconds(self, small_cluster_seconds: float) -> float:
        """Returns how long to wait for the answer to a Register message."""
        if self.is_large_cluster:
            return _LARGE_CLUSTER_WELCOME_SECONDS
        return small_cluster_seconds * (1 + self._startup_extra_seconds)

    def on_connected(self, address: str) -> None:
        """Records the address that was the first to accept a connection."""
        self._last_connected = address
        if self._is_targeted and address != self._attempted:
            # Mark `_attempted` as lost, so that the master at `address` does not redirect the agent to it.
            self.lost_master = self._attempted
            self._may_be_slow = self._redirects > 0

    def on_welcome(self, addresses: Sequence[str]) -> None:
        """Takes all masters' addresses from a master that has accepted the agent, and ends the search."""
        self.lost_master = self._slow_leader = ""
        self._may_be_slow = False
        self._redirects = 0
        # Replace the addresses that were announced earlier, but keep the configured ones.
        valid = [address for address in addresses if _is_address(address)]
        self._known = list(dict.fromkeys((*self._known[: self._configured_count], *valid)))[:_KNOWN_MAX]
        self.announced = valid[:_KNOWN_MAX]
        self.unreachable &= set(self._known)

    def on_session_started(self, address: str, relayed_to: str) -> None:
        """Records a new session at `address`. `relayed_to` is the leader if that master relays, else ""."""
        self._relayed_to = relayed_to
        self._next_address = ""
        self.may_choose_master = False
        self.unreachable.discard(address)
        if relayed_to:
            # The agent periodically dials the addresses in this set, and leaves the relay once the leader
            # answers.
            self.unreachable.add(relayed_to)

    def on_synced(self) -> None:
        """Resets all back-offs, because the session has received its complete initial snapshot of objects."""
        self._failures = self._stream_failures = self._startup_extra_seconds = 0
        self._no_answer_backoff.reset()
        self._election_backoff.reset()

    def on_session_ended(self, address: str, *, synced: bool) -> int:
        """Handles the end of a session that a master had accepted. Returns the delay before a retry."""
        self.lost_master = self._next_address = address
        if self.is_large_cluster:
            # Every master accepts the session, so try another one. Retrying a master that has lost power
            # would cost the whole, long timeout.
            self._next_address = next(iter(self.fallback_addresses(address)), address)
        elif self._relayed_to:
            # The relaying master may have lost its connection to the leader, so try another relay first.
            relays = (other for other in self.fallback_addresses(address) if other != self._relayed_to)
            self.lost_master = self._relayed_to
            self._next_address = next(relays, address)
        return 0 if synced else self._no_answer_backoff.next_ms()

    def on_redirect(self, leader: str) -> int:
        """Handles a redirect to the leader. Returns the delay before the next attempt."""
        self._redirects += 1
        self._slow_leader = leader if leader == self.lost_master and leader not in self.unreachable else ""
        if _is_address(leader):
            self._next_address = leader
        return (
            0
            if self._redirects <= _REDIRECTS_MAX and self._next_address
            else self._election_backoff.next_ms()
        )

    def on_refusal(self, retry_after_ms: int) -> int:
        """Handles a master that refuses the agent or knows no leader. Returns the delay before a retry.

        `retry_after_ms` is the delay that the master asks for. It is ignored unless it exceeds
        _ELECTION_MS_MAX, the longest back-off during an election.
        """
        if self.is_large_cluster:
            # This master may be cut off from the others, so try a different one.
            self._next_address = ""
        return max(
            self._election_backoff.next_ms(), retry_after_ms if retry_after_ms > _ELECTION_MS_MAX else 0
        )

    def on_no_answer(self) -> int:
        """Handles an attempt in which no master answered. Returns the delay before the next attempt."""
        self._may_be_slow = False
        return self._no_answer_backoff.next_ms()

    def on_registration_failed(self, address: str) -> int:
        """Handles a master that accepted the connection but failed before its Welcome. Returns the delay."""
        if self._is_targeted and self._redirects <= _REDIRECTS_MAX and self.has_several_masters:
            self.lost_master = address
            self._may_be_slow = False
            return 0
        self._failures += 1
        # Try each master once without a pause, then back off.
        return 0 if self._failures % len(self._known) else self._no_answer_backoff.next_ms()


def _is_address(text: str) -> bool:
    try:
        return bool(check_address(text))
    except UsageError:
        return False

"""Load balancing in the userspace proxy: picks an endpoint for each connection or UDP flow.

Each port has one balancer. It picks two endpoints at random, and takes the one with fewer connections. With
session affinity, a client gets the endpoint that it had before.

Source: M. Mitzenmacher, "The Power of Two Choices in Randomized Load Balancing".
"""

import asyncio
import random
from collections import Counter, OrderedDict
from collections.abc import Callable, Container, Iterable
from typing import Protocol

from orchestra_agent.network.services.endpoints import Address, ProxyRoute

# How many connections may be waiting for an endpoint at the same time.
_WAITING_MAX = 1024
# For how many clients the endpoint is remembered, for session affinity.
_CLIENTS_MAX = 10_000


def _weighted_addresses(route: ProxyRoute) -> list[Address]:
    """Lists an endpoint of weight N as N equal addresses, so that a failed attempt rules all of them out."""
    return sorted(Address(each.host, each.port) if each.share else each for each in route.addresses)


# Takes a client's IP address, an endpoint and a protocol. Returns None if NetworkPolicies forbid the
# connection, and otherwise its packet mark, or 0.
Screen = Callable[[str, Address, str], int | None]


class Gate(Protocol):
    @property
    def holds(self) -> bool:
        """Whether a new connection has to wait."""

    async def hold(self, transport: asyncio.Transport) -> bool:
        """Pauses reading, and waits. Returns whether the connection may pass."""


class PortBalancer:
    """The endpoints of one port of the proxy, and the number of open connections to each."""

    def __init__(self, route: ProxyRoute, rng: random.Random) -> None:
        self.route = route
        self._rng = rng
        # The number of connections and UDP flows to each endpoint, including those still connecting. An
        # endpoint without any has no entry.
        self.active: dict[Address, int] = {}
        self._addresses = _weighted_addresses(route)
        # Session affinity: maps a client's IP address to its endpoint and the event loop time at which the
        # entry expires. The least recently used entry comes first.
        self._affinity: OrderedDict[str, tuple[Address, float]] = OrderedDict()
        # Completed by the next `set_route`. It is created when a connection first waits.
        self._changed: asyncio.Future[None] | None = None
        # The number of connections in `wait_for_change`.
        self.waiting = 0
        # How many of each endpoint's active connections are *unanswered*: the endpoint has not sent a byte.
        # They may still be in its listen backlog, and would be reset if its pod were stopped now.
        self._unanswered: Counter[Address] = Counter()
        # The futures from `futures_for_first_answers`. Each completes when its endpoint has no unanswered
        # connection left.
        self._all_answered: dict[Address, asyncio.Future[None]] = {}
        # The remaining fields are set by other modules of the proxy. They are for scale to zero. The gate
        # holds connections until a pod has started. It is None if the Service cannot scale to zero.
        self.gate: Gate | None = None
        # True if the Service can scale to zero, and the agent has loaded it from disk at startup and has not
        # yet synced with a master. It may have no pods by now, so connections wait longer for one.
        self.may_be_asleep = False
        # The next two fields tell whether the Service is idle. This one counts the open TCP connections from
        # clients. Unlike `active`, it includes those that have no endpoint yet.
        self.open_connections = 0
        # The event loop time at which a TCP connection last ended or a datagram last passed; 0 if never.
        self.used_at = 0.0

    def set_route(self, route: ProxyRoute) -> None:
        """Changes the endpoints, also for connections that wait for one."""
        self.route = route
        self._addresses = _weighted_addresses(route)
        if self._changed is not None:
            self._changed.set_result(None)
            self._changed = None

    def choose(
        self, client: str, tried: set[Address], now: float, unhealthy: Container[Address] = ()
    ) -> Address | None:
        """Returns an endpoint that is not in `tried`, or None.

        An endpoint that has refused a connection or timed out is in `unhealthy`, and is the last resort.
        """
        candidates = [a for a in self._addresses if a not in tried] if tried else self._addresses
        if not candidates:
            return None
        if unhealthy:
            candidates = [a for a in candidates if a not in unhealthy] or candidates
        if self.route.affinity_seconds:
            previous, expires_at = self._affinity.get(client, (None, 0.0))
            if previous is not None and expires_at > now and previous in candidates:
                chosen = previous
            else:
                chosen = self._less_busy(candidates)
            self._remember(client, chosen, now)
            return chosen
        return self._less_busy(candidates)

    def has_untried(self, tried: set[Address]) -> bool:
        """Returns whether there is an endpoint that is not in `tried`."""
        return any(a not in tried for a in self._addresses)

    def _less_busy(self, candidates: list[Address]) -> Address:
        if len(candidates) == 1:
            return candidates[0]
        one, other = self._rng.sample(candidates, 2)
        return one if self.active.get(one, 0) <= self.active.get(other, 0) else other

    def _remember(self, client: str, chosen: Address, now: float) -> None:
        self._affinity[client] = (chosen, now + self.route.affinity_seconds)
        self._affinity.move_to_end(client)
        if len(self._affinity) > _CLIENTS_MAX:
            self._affinity.popitem(last=False)

    async def wait_for_change(self, timeout_s: float) -> bool:
        """Waits until the endpoints change, or for the timeout.

        Returns False without waiting if no time is left or too many connections wait already.
        """
        if self.waiting >= _WAITING_MAX or timeout_s <= 0:
            return False
        if self._changed is None:
            self._changed = asyncio.get_running_loop().create_future()
        self.waiting += 1
        try:
            async with asyncio.timeout(timeout_s):
                await asyncio.shield(self._changed)
        except TimeoutError:
            pass
        finally:
            self.waiting -= 1
        return True

    def connecting(self, address: Address) -> None:
        """Counts a new connection to an endpoint as active and unanswered. Call it before connecting."""
        self.active[address] = self.active.get(address, 0) + 1
        self._unanswered[address] += 1

    def answered(self, address: Address) -> None:
        """Records that a connection has received its first byte from the endpoint, or ended without one."""
        self._unanswered[address] -= 1
        if self._unanswered[address] <= 0:
            del self._unanswered[address]
            answer = self._all_answered.pop(address, None)
            if answer is not None:
                answer.set_result(None)

    def disconnected(self, address: Address) -> None:
        """Stops counting a connection to an endpoint, because it has ended."""
        left = self.active.get(address, 1) - 1
        if left > 0:
            self.active[address] = left
        else:
            self.active.pop(address, None)

    def futures_for_first_answers(self, addresses: Iterable[Address]) -> list[asyncio.Future[None]]:
        """Returns a future for each endpoint with unanswered connections, done when it has answered all.

        The proxy calls it for endpoints that it removes. Callers may share a future, so do not cancel it.
        """
        loop = asyncio.get_running_loop()
        return [
            self._all_answered.setdefault(a, loop.create_future()) for a in addresses if self._unanswered[a]
        ]

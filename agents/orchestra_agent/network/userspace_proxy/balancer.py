"""Chooses the endpoint for each connection to a node port.

Of two random endpoints the less busy one is taken; with session affinity, the one that the client had before.
Source: M. Mitzenmacher, "The Power of Two Choices in Randomized Load Balancing".
"""

import asyncio
import random
from collections import Counter, OrderedDict
from collections.abc import Container, Iterable
from typing import TYPE_CHECKING

from orchestra_agent.network.services.endpoints import Address, ProxyRoute

if TYPE_CHECKING:
    from orchestra_agent.network.scale_to_zero.held_connections import Gate

# Connections that may wait for an endpoint at once.
_WAITING_MAX = 1024
# Clients whose endpoint is remembered for session affinity.
_CLIENTS_MAX = 10_000


class Balancer:
    """The endpoints of one node port, and the open connections of each."""

    def __init__(self, route: ProxyRoute, rng: random.Random) -> None:
        self.route = route
        self._rng = rng
        self.active: dict[Address, int] = {}
        self._addresses = sorted(route.addresses, key=lambda a: (a.host, a.port))
        # Maps a client's address to its endpoint and the loop time at which that is forgotten, the oldest
        # first.
        self._clients: OrderedDict[str, tuple[Address, float]] = OrderedDict()
        self._changed: asyncio.Future[None] | None = None
        self.waiting = 0
        # Connections to which the endpoint has not sent a byte. It may not even have accepted them.
        self._unanswered: Counter[Address] = Counter()
        self._answers: dict[Address, asyncio.Future[None]] = {}
        # Only the port of a Service that wakes has a gate.
        self.gate: Gate | None = None
        # Whether such a Service is known only from the node's disk. Its pods may have fallen asleep since.
        self.may_be_asleep = False
        # The open TCP connections of clients, and the loop time of the last one's end or the last datagram.
        self.clients = 0
        self.used_at = 0.0

    def set_route(self, route: ProxyRoute) -> None:
        """Changes the endpoints, also for connections that wait for one."""
        self.route = route
        self._addresses = sorted(route.addresses, key=lambda a: (a.host, a.port))
        if self._changed is not None:
            self._changed.set_result(None)
            self._changed = None

    def choose(
        self, client: str, tried: set[Address], now: float, unhealthy: Container[Address] = ()
    ) -> Address | None:
        """The endpoint for a client, None if all were tried. Unhealthy ones are chosen last."""
        found = [a for a in self._addresses if a not in tried] if tried else self._addresses
        if not found:
            return None
        if unhealthy:
            found = [a for a in found if a not in unhealthy] or found
        if self.route.affinity_seconds:
            known = self._clients.get(client)
            if known is not None and known[1] > now and known[0] in found:
                chosen = known[0]
            else:
                chosen = self._less_busy(found)
            self._remember(client, chosen, now)
            return chosen
        return self._less_busy(found)

    def has_others(self, tried: set[Address]) -> bool:
        """Whether there is an endpoint that was not tried."""
        return any(a not in tried for a in self._addresses)

    def _less_busy(self, found: list[Address]) -> Address:
        if len(found) == 1:
            return found[0]
        one, other = self._rng.sample(found, 2)
        return one if self.active.get(one, 0) <= self.active.get(other, 0) else other

    def _remember(self, client: str, chosen: Address, now: float) -> None:
        self._clients[client] = (chosen, now + self.route.affinity_seconds)
        self._clients.move_to_end(client)
        if len(self._clients) > _CLIENTS_MAX:
            self._clients.popitem(last=False)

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
        """Counts a connection to an endpoint, from before it is open."""
        self.active[address] = self.active.get(address, 0) + 1
        self._unanswered[address] += 1

    def answered(self, address: Address) -> None:
        """Records that the endpoint has sent a connection's first byte, or that it ended without one."""
        self._unanswered[address] -= 1
        if self._unanswered[address] <= 0:
            del self._unanswered[address]
            answer = self._answers.pop(address, None)
            if answer is not None:
                answer.set_result(None)

    def disconnected(self, address: Address) -> None:
        """Stops counting a connection to an endpoint, because it has ended."""
        left = self.active.get(address, 1) - 1
        if left > 0:
            self.active[address] = left
        else:
            self.active.pop(address, None)

    def first_answers(self, addresses: Iterable[Address]) -> list[asyncio.Future[None]]:
        """Returns a future for each endpoint with unanswered connections, done when it has answered all.

        Several callers may get the same future, so do not cancel it.
        """
        loop = asyncio.get_running_loop()
        return [self._answers.setdefault(a, loop.create_future()) for a in addresses if self._unanswered[a]]

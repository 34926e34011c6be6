"""Passive health checking for the userspace proxy: tracks endpoints that failed to accept.

An endpoint is unhealthy after it has refused a connection or timed out, and the proxy then chooses it last. A
background task probes it until it accepts, so that no client has to try it. This works even while the masters
are down and cannot remove the endpoint from the EndpointSlices.
"""

import asyncio
import errno
import random
from collections.abc import Callable, Iterable
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.waiting import spawn
from orchestra_agent.network.kernel.sockets import connect
from orchestra_agent.network.services.endpoints import Address

# Errors which mean that a whole machine is unreachable, rather than one program on it.
UNREACHABLE: Final = (errno.ETIMEDOUT, errno.EHOSTUNREACH, errno.EHOSTDOWN, errno.ENETUNREACH)
# The most endpoints that are marked as unhealthy at a time. Failures of other endpoints are then ignored.
_ENDPOINTS_MAX: Final = 256
# The interval between probes backs off from the first value to the second.
_PROBE_MS_MIN: Final = 400
_PROBE_MS_MAX: Final = 10_000
_PROBE_TIMEOUT_S: Final = 1.0


class UnhealthyEndpoints:
    """The set of unhealthy endpoints. `endpoints` returns all endpoints that the proxy routes to."""

    def __init__(self, endpoints: Callable[[], Iterable[Address]], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        # An endpoint is unhealthy exactly as long as its probe task runs.
        self._probes: dict[Address, asyncio.Task[None]] = {}
        self._closed = False

    def __contains__(self, address: object) -> bool:
        return address in self._probes

    def __bool__(self) -> bool:
        return bool(self._probes)

    def add(self, address: Address, *, unreachable: bool) -> None:
        """Marks an endpoint that did not accept a connection as unhealthy.

        `unreachable` means that it did not even refuse the connection. Its machine may then be down, so the
        other endpoints at the same IP address are marked too, and are probed at once.
        """
        if address in self._probes:
            return
        self._start(address, at_once=False)
        if unreachable:
            for other in [a for a in self._endpoints() if a.host == address.host]:
                self._start(other, at_once=True)

    def _start(self, address: Address, *, at_once: bool) -> None:
        if address not in self._probes and not self._closed and len(self._probes) < _ENDPOINTS_MAX:
            probe = spawn(self._probe(address, at_once), "endpoint probe")
            self._probes[address] = probe
            probe.add_done_callback(lambda _: self._probes.pop(address, None))

    async def _probe(self, address: Address, at_once: bool) -> None:
        """Returns once the endpoint accepts a connection, or the proxy no longer routes to it."""
        backoff = Backoff(_PROBE_MS_MIN, _PROBE_MS_MAX, rng=self._rng)
        if at_once and await _accepts(address):
            return
        while True:
            await asyncio.sleep(backoff.next_ms() / 1000)
            if address not in self._endpoints() or await _accepts(address):
                return

    async def close(self) -> None:
        """Cancels the probes."""
        self._closed = True
        probes = list(self._probes.values())
        for probe in probes:
            probe.cancel()
        await asyncio.gather(*probes, return_exceptions=True)


async def _accepts(address: Address) -> bool:
    try:
        async with asyncio.timeout(_PROBE_TIMEOUT_S):
            transport = await connect(asyncio.Protocol, address.host, address.port)
    except (OSError, ValueError, OverflowError):
        return False
    transport.abort()
    return True

"""Reserves ports of the host for containers.

Several agents may share a machine (`orchestra up`). A reservation is an abstract Unix socket with the port in
its name: only one process can bind it, and it ends with the process. Ports in the kernel's ephemeral range
are left out, because an outgoing connection could take one before the container listens.
"""

import asyncio
import errno
import itertools
import random
import socket
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import TypeAlias

from orchestra.base.errors import OrchestraError
from orchestra_agent.network.kernel.sockets import bind_error, try_lock_name
from orchestra_agent.settings import PORT_RANGE_DEFAULT


class NoFreePort(OrchestraError):
    """Every port of the range is in use."""


def ephemeral_range() -> tuple[int, int]:
    """The first and last port that the kernel gives to outgoing connections."""
    try:
        low, high = Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()
        return int(low), int(high)
    except (OSError, ValueError):
        return 32_768, 60_999


class HostPortTaken(OrchestraError):
    """Another pod of this node has the hostPort."""


class HostPortTerminating(HostPortTaken):
    """The pod that has the hostPort is ending: see PortReservations.wait_for_unclaim()."""


# A hostPort of a manifest: (protocol, address, port).
HostPortKey: TypeAlias = tuple[str, str, int]
ANY_ADDRESS = "0.0.0.0"
_ANY = frozenset((ANY_ADDRESS, "::"))


def conflict(left: HostPortKey, right: HostPortKey) -> bool:
    """Whether two claims exclude each other. A port of all addresses conflicts with that of each address."""
    return (left[0], left[2]) == (right[0], right[2]) and (
        left[1] == right[1] or not _ANY.isdisjoint((left[1], right[1]))
    )


class PortReservations:
    """The ports of this agent. Bound: one descriptor a port.

    Claims are hostPorts of manifests; reservations are ports that the agent chooses.
    """

    def __init__(
        self, port_range: tuple[int, int] = PORT_RANGE_DEFAULT, rng: random.Random | None = None
    ) -> None:
        self._low, self._high = port_range
        self._rng = rng or random.Random()
        self._held: dict[int, socket.socket] = {}
        self._claimed: set[HostPortKey] = set()
        self._ending: set[HostPortKey] = set()
        self._change: asyncio.Future[None] | None = None
        # It is called with the claims whenever they have changed.
        self.on_host_ports_changed: Callable[[Iterable[HostPortKey]], None] = lambda claims: None

    def add_host_port(self, address: str, port: int, protocol: str, *, running: bool = False) -> None:
        """Claims a hostPort. The address "" stands for all addresses.

        With `running` the claim cannot fail, because the pod runs already and so has the port. Raises:
        PortTaken, PortEnding.
        """
        wanted = (protocol, address or ANY_ADDRESS, port)
        taken = {claim for claim in self._claimed if conflict(wanted, claim)}
        if not running and (port in self._held or taken):
            is_ending = port not in self._held and taken <= self._ending
            raise (HostPortTerminating if is_ending else HostPortTaken)(
                "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports"
            )
        self._claimed.add(wanted)
        self.on_host_ports_changed(self._claimed)

    def mark_host_port_terminating(self, address: str, port: int, protocol: str) -> None:
        """The pod is ending: until unclaim(), another claim for its port raises PortEnding, not PortTaken."""
        self._ending.add((protocol, address or ANY_ADDRESS, port))

    def remove_host_port(self, address: str, port: int, protocol: str) -> None:
        """Gives a hostPort back."""
        claim = (protocol, address or ANY_ADDRESS, port)
        self._claimed.discard(claim)
        self._ending.discard(claim)
        self.on_host_ports_changed(self._claimed)
        if self._change is not None:
            self._change.set_result(None)
            self._change = None

    async def wait_for_host_port_removal(self) -> None:
        """Waits until some hostPort is given back."""
        if self._change is None:
            self._change = asyncio.get_running_loop().create_future()
        await asyncio.shield(self._change)

    def reserve(self, address: str, protocol: str = "TCP", wanted: int = 0) -> int:
        """A free port that no other agent here has reserved: `wanted` if possible. Raises: NoFreePort."""
        claimed = {port for _, _, port in self._claimed}
        for port in itertools.chain([wanted] if wanted else [], self._candidates()):
            if port not in claimed and self.try_reserve(port):
                if _is_free(address, port, protocol):
                    return port
                self.release(port)
        raise NoFreePort(f"no port between {self._low} and {self._high} is free: widen --port-range")

    def try_reserve(self, port: int) -> bool:
        """Reserves a port. False if it is reserved already."""
        if port in self._held or (lock := try_lock_name(f"orchestra-port-{port}")) is None:
            return False
        self._held[port] = lock
        return True

    def release(self, port: int) -> None:
        """Gives a reserved port back."""
        lock = self._held.pop(port, None)
        if lock is not None:
            lock.close()

    def close(self) -> None:
        """Gives all reserved ports back."""
        for port in list(self._held):
            self.release(port)

    def _candidates(self) -> Iterator[int]:
        low, high = ephemeral_range()
        count = self._high - self._low + 1
        # Starts at a random port, so that one that was just given back is not used again at once.
        first = self._rng.randrange(count)
        for index in range(count):
            port = self._low + (first + index) % count
            if not low <= port <= high:
                yield port


def _is_free(address: str, port: int, protocol: str) -> bool:
    # A program that listens on [::] gets IPv4's connections too.
    errors = {bind_error(host, port, protocol) for host in (address, *_ANY)}
    # Other errors are not about the port: the machine may lack IPv6, or the address for a moment.
    return errors.isdisjoint((errno.EADDRINUSE, errno.EACCES))

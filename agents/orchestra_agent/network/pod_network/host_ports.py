"""Keeps track of the host's ports that this node's pods use.

There are two kinds. A hostPort is a fixed port from a pod's manifest. A *reservation* is for a node without a
pod network. There the agent chooses a free port of the node from `--port-range` for each containerPort
without a hostPort. The container learns the choice from the environment: PORT for its first port, and
PORT_<NAME> for each named one.

Several agents may share a machine, as under `orchestra up`. So a reservation is an abstract Unix socket with
the port in its name: only one process can bind it, and it is freed when that process exits. Ports in the
kernel's ephemeral range are not chosen, because an outgoing connection could take such a port before the
container listens.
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
    """Returns the first and last port that the kernel assigns to outgoing connections."""
    try:
        low, high = Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()
        return int(low), int(high)
    except (OSError, ValueError):
        # Linux's default.
        return 32_768, 60_999


class HostPortTaken(OrchestraError):
    """Another pod of this node has the hostPort."""


class HostPortTerminating(HostPortTaken):
    """The pod that has the hostPort is terminating, so the caller can `wait_for_host_port_removal`."""


# A hostPort: (protocol, host address, port).
HostPortKey: TypeAlias = tuple[str, str, int]
ANY_ADDRESS = "0.0.0.0"
_WILDCARD_ADDRESSES = frozenset((ANY_ADDRESS, "::"))


def conflict(left: HostPortKey, right: HostPortKey) -> bool:
    """Whether two hostPorts exclude each other. A wildcard address conflicts with every address."""
    left_protocol, left_address, left_port = left
    right_protocol, right_address, right_port = right
    if (left_protocol, left_port) != (right_protocol, right_port):
        return False
    return left_address == right_address or not _WILDCARD_ADDRESSES.isdisjoint((left_address, right_address))


class PortReservations:
    """The hostPorts and the reserved ports of this agent. Each reserved port takes one file descriptor."""

    def __init__(
        self, port_range: tuple[int, int] = PORT_RANGE_DEFAULT, rng: random.Random | None = None
    ) -> None:
        # The first and the last port that may be reserved.
        self._low, self._high = port_range
        self._rng = rng or random.Random()
        # The Unix socket that locks each reserved port.
        self._reserved: dict[int, socket.socket] = {}
        self._host_ports: set[HostPortKey] = set()
        # The hostPorts whose pods are terminating.
        self._terminating: set[HostPortKey] = set()
        # Completes when the next hostPort is removed. None until a caller waits for that.
        self._next_removal: asyncio.Future[None] | None = None
        # Called with all hostPorts whenever they have changed. If the agent itself serves health checks on a
        # port that a pod needs as its hostPort, the callback closes the agent's listener.
        self.on_host_ports_changed: Callable[[Iterable[HostPortKey]], None] = lambda host_ports: None

    def add_host_port(self, address: str, port: int, protocol: str, *, running: bool = False) -> None:
        """Records that a pod uses a hostPort. The address "" stands for all addresses.

        `running` is for a pod that a restarted agent finds still running. Its conflicts are ignored.

        Raises: HostPortTaken, or HostPortTerminating if all conflicting pods are terminating.
        """
        wanted = (protocol, address or ANY_ADDRESS, port)
        conflicting = {each for each in self._host_ports if conflict(wanted, each)}
        if not running and (port in self._reserved or conflicting):
            # This is the kubelet's wording.
            message = "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports"
            if port not in self._reserved and conflicting <= self._terminating:
                raise HostPortTerminating(message)
            raise HostPortTaken(message)
        self._host_ports.add(wanted)
        self.on_host_ports_changed(self._host_ports)

    def has_tcp_host_port(self, port: int) -> bool:
        """Whether a pod has this TCP hostPort, at any address."""
        return any(protocol == "TCP" and number == port for protocol, _, number in self._host_ports)

    def mark_host_port_terminating(self, address: str, port: int, protocol: str) -> None:
        """Records that a hostPort will soon be free, so that a conflict raises HostPortTerminating."""
        self._terminating.add((protocol, address or ANY_ADDRESS, port))

    def remove_host_port(self, address: str, port: int, protocol: str) -> None:
        key = (protocol, address or ANY_ADDRESS, port)
        self._host_ports.discard(key)
        self._terminating.discard(key)
        self.on_host_ports_changed(self._host_ports)
        if self._next_removal is not None:
            self._next_removal.set_result(None)
            self._next_removal = None

    async def wait_for_host_port_removal(self) -> None:
        """Waits until any hostPort is freed."""
        if self._next_removal is None:
            self._next_removal = asyncio.get_running_loop().create_future()
        # All waiters share the future, so one that is cancelled must not cancel it.
        await asyncio.shield(self._next_removal)

    def reserve(self, address: str, protocol: str = "TCP", wanted: int = 0) -> int:
        """Reserves and returns a port that no program uses and no agent has reserved.

        It tries the port `wanted` first, unless that is 0, and then the range. Raises: NoFreePort.
        """
        host_ports = {port for _, _, port in self._host_ports}
        for port in itertools.chain([wanted] if wanted else [], self._candidates()):
            if port not in host_ports and self.try_reserve(port):
                if _is_free(address, port, protocol):
                    return port
                self.release(port)
        raise NoFreePort(f"no port between {self._low} and {self._high} is free: widen --port-range")

    def try_reserve(self, port: int) -> bool:
        """Reserves a port. Returns False if an agent on this machine has already reserved it."""
        if port in self._reserved:
            return False
        lock = try_lock_name(f"orchestra-port-{port}")
        if lock is None:
            return False
        self._reserved[port] = lock
        return True

    def release(self, port: int) -> None:
        lock = self._reserved.pop(port, None)
        if lock is not None:
            lock.close()

    def close(self) -> None:
        """Frees all reserved ports."""
        for port in list(self._reserved):
            self.release(port)

    def _candidates(self) -> Iterator[int]:
        ephemeral_low, ephemeral_high = ephemeral_range()
        count = self._high - self._low + 1
        # The search starts at a random port, so that a port that was just freed is not reused at once.
        first = self._rng.randrange(count)
        for index in range(count):
            port = self._low + (first + index) % count
            if not ephemeral_low <= port <= ephemeral_high:
                yield port


def _is_free(address: str, port: int, protocol: str) -> bool:
    # Both wildcard addresses are checked, because a program that listens on [::] accepts IPv4 too.
    errors = {bind_error(host, port, protocol) for host in (address, *_WILDCARD_ADDRESSES)}
    # Other errors do not mean that the port is taken. For example, the machine may have no IPv6.
    return errors.isdisjoint((errno.EADDRINUSE, errno.EACCES))

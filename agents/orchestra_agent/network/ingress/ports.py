"""Chooses the addresses and ports at which a node serves its fronts, and takes none from another program.

The nodes of `orchestra up` share a machine, and browsers look for NAME.localhost at 127.0.0.1 and ::1. So
such a cluster uses only ports at which one of its nodes can listen there too. The agents settle which one by
binding abstract Unix sockets, which end with their process.
"""

import contextlib
import errno
import os
import socket
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import field
from ipaddress import ip_address
from typing import Final

from orchestra.base.records import dataclass
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.network.ingress.haproxy.desired import Address
from orchestra_agent.network.kernel.netstat import program_on_port
from orchestra_agent.network.kernel.sockets import bind_error, try_lock_name

EVERYWHERE: Final = ("0.0.0.0", "::")
_LOCALHOST: Final = ("127.0.0.1", "::1")
# 80 becomes 8080, and 443 becomes 8443.
_PRIVILEGED = 1024
_SHIFT = 8000
_SUBSTITUTES_MAX: Final = 50
# A port has to stay free this long, because its program may only be restarting.
_FREE_FOR_S: Final = 1.5
_TURN_TRIES = 500
_TURN_PAUSE_S = 0.002
_OTHER_CLUSTER: Final = "another cluster on this machine has it"


@dataclass(frozen=True)
class Choice:
    """Where the fronts are served. All three are by Front.name."""

    # The first address has the port that the node reports.
    listening: dict[str, tuple[Address, ...]] = field(default_factory=dict)
    # Why a front is not served.
    unserved: dict[str, str] = field(default_factory=dict)
    # Why a front is served at another port than its own.
    moved: dict[str, str] = field(default_factory=dict)


class _Obstacle(Exception):
    """A port cannot be used. `is_lasting` says that waiting does not help, so that another port is better."""

    def __init__(self, why: str, *, is_lasting: bool = False) -> None:
        super().__init__(why)
        self.is_lasting = is_lasting


class Ports:
    """Makes each Choice from the one before it. `flagged` has the ports of --proxy-ports."""

    def __init__(self, flagged: Mapping[int, int], now: Callable[[], float] = time.monotonic) -> None:
        self._flagged = flagged
        self._now = now
        # For each address that another program has had: which program, and when it was last seen there.
        self._taken: dict[Address, tuple[str, float]] = {}
        # The ports of other clusters. They stay theirs, also while those clusters have no route.
        self._ceded: set[int] = set()
        # For each port that this node serves on localhost, the sockets that say so.
        self._claims: dict[int, list[socket.socket]] = {}
        # When the proxy last had each address. It closes a socket a moment after the change.
        self._had: dict[Address, float] = {}
        self._address = ""
        self._held: set[Address] = set()
        self._host_ports: Mapping[int, str] = {}
        # The front's port for each port of the choice so far.
        self._used: dict[int, int] = {}

    def own_port(self, front: routes.Front) -> int:
        """Returns the port of the node at which a front belongs."""
        return front.target_port or self._flagged.get(front.port, front.port)

    def choose(
        self,
        fronts: Collection[routes.Front],
        address: str,
        host_ports: Mapping[int, str],
        before: Choice,
        *,
        is_bound: bool,
    ) -> Choice:
        """Returns where to serve the fronts now. It blocks.

        `host_ports` has the pod for each hostPort. `is_bound` says that a proxy listens as `before` says.
        """
        self._address = address
        self._held = {each for found in before.listening.values() for each in found if is_bound}
        self._had = {
            each: at for each, at in self._had.items() if is_bound and self._now() < at + _FREE_FOR_S
        }
        self._had |= dict.fromkeys(self._held, self._now())
        self._host_ports = host_ports
        self._used = {}
        choice = Choice()
        own_ports = set(map(self.own_port, fronts))
        with _turn() if ip_address(address).is_loopback else contextlib.nullcontext():
            # A front that is served keeps its port.
            for front in sorted(fronts, key=lambda each: (each.name not in before.listening, each.name)):
                self._place(front, before.listening.get(front.name, ()), own_ports, choice)
        local = {port for found in choice.listening.values() for host, port in found if host in _LOCALHOST}
        for port in self._claims.keys() - local:
            self._release(port)
        return choice

    def close(self) -> None:
        """Leaves localhost to other nodes."""
        for port in list(self._claims):
            self._release(port)

    def _place(
        self, front: routes.Front, before: Collection[Address], own_ports: Collection[int], choice: Choice
    ) -> None:
        own = self.own_port(front)
        found = []
        why = ""
        is_movable = not front.target_port and front.port not in self._flagged
        first = own + _SHIFT if own < _PRIVILEGED else own + 1
        others = range(first, min(first + _SUBSTITUTES_MAX, 1 << 16)) if is_movable else ()
        # Clients know a substitute, so it stays when the front's own port becomes free.
        kept = [port for port in dict.fromkeys(port for _, port in before) if port in others]
        try:
            if kept and own in self._ceded:
                raise _Obstacle(_OTHER_CLUSTER)
            found += self._take(front, own, is_movable)
        except _Obstacle as obstacle:
            why = f"cannot listen on port {own}: {obstacle}"
            if not (obstacle.is_lasting or ip_address(self._address).is_loopback):
                others = ()
        for port in (*kept, *(port for port in others if port not in own_ports and port not in kept)):
            if not found or port in kept:
                with contextlib.suppress(_Obstacle):
                    found += self._take(front, port, is_movable=True)
        if found:
            choice.listening[front.name] = tuple(found)
        if why:
            (choice.moved if found else choice.unserved)[front.name] = why

    def _take(self, front: routes.Front, port: int, is_movable: bool) -> list[Address]:
        """Returns the addresses at which a front can have a port. Raises: _Obstacle."""
        if port in self._host_ports:
            raise _Obstacle(f"pod {self._host_ports[port]} has it as a hostPort")
        if port in self._used:
            raise _Obstacle(f"it stands for port {self._used[port]}", is_lasting=True)
        is_local = ip_address(self._address).is_loopback
        hosts = (self._address,) if front.target_port or is_local else EVERYWHERE
        found = self._usable(hosts, port)
        if is_local and not front.target_port:
            try:
                found += self._on_localhost(port)
            except _Obstacle:
                if is_movable and found[0] not in self._held:
                    raise
        self._used[port] = front.port
        return found

    def _usable(self, hosts: tuple[str, ...], port: int) -> list[Address]:
        """Returns the addresses, without that of IPv6 if the machine has none. Raises: _Obstacle."""
        if (hosts[0], port) in self._held:
            return [(host, port) for host in hosts if (host, port) in self._held]
        found = []
        for host in hosts:
            error = 0 if (host, port) in self._had else bind_error(host, port, "TCP")
            if error == errno.EADDRINUSE:
                why = self._taken[host, port][0] if (host, port) in self._taken else _holder(host, port)
                self._taken[host, port] = why, self._now()
                raise _Obstacle(why)
            if (host, port) in self._taken:
                why, seen = self._taken[host, port]
                if self._now() < seen + _FREE_FOR_S:
                    raise _Obstacle(why)
                del self._taken[host, port]
            if error == errno.EACCES:
                raise _Obstacle("the agent is not root", is_lasting=True)
            if not error:
                found.append((host, port))
            elif not found and host != "::1":
                raise _Obstacle(f"{os.strerror(error).lower()} ({host})")
        return found

    def _on_localhost(self, port: int) -> list[Address]:
        """Returns the addresses of localhost, or none if another node of the cluster serves them."""
        hosts = tuple(host for host in _LOCALHOST if host != self._address)
        is_held = (hosts[0], port) in self._held
        if port not in self._claims:
            of_cluster = _claim(f"{port}-{self._address.rpartition('.')[0]}")
            of_machine = of_cluster and _claim(str(port))
            if of_cluster and of_machine:
                self._claims[port] = [of_cluster, of_machine]
            elif of_cluster:
                of_cluster.close()
                self._ceded.add(port)
                raise _Obstacle(_OTHER_CLUSTER)
            elif not is_held:
                return []
        try:
            return self._usable(hosts, port)
        except _Obstacle:
            self._release(port)
            raise

    def _release(self, port: int) -> None:
        for each in self._claims.pop(port, ()):
            each.close()


def _holder(host: str, port: int) -> str:
    return f"{program_on_port(host, port) or 'another program'} has it"


def _claim(name: str) -> socket.socket | None:
    return try_lock_name(f"orchestra-localhost-{name}")


@contextlib.contextmanager
def _turn() -> Iterator[None]:
    """Lets the agents of a machine choose one after another. Bound: a second."""
    for _ in range(_TURN_TRIES):
        if claim := _claim("turn"):
            break
        time.sleep(_TURN_PAUSE_S)
    with claim or contextlib.nullcontext():
        yield

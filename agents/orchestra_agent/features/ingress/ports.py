"""Chooses the addresses and ports on which the ingress proxy listens, without taking any from other programs.

A front's `port` is the port that clients call. If clients reach it through a Gateway's Service, the proxy
must listen exactly on the front's `target_port`, to which that Service forwards. A front without a
`target_port` prefers its `port`:

- If the agent lacks the privilege to bind that port, or another front has it, the front moves to a substitute
  port, such as 8080 for 80.
- If a pod or another program has that port, the front is not served until the port is free. In a local
  cluster it moves to a substitute instead.

The nodes of a local cluster (`orchestra up`) share a machine, each on its own loopback address. Browsers
resolve NAME.localhost to 127.0.0.1 and ::1, so one of the nodes also listens on those two addresses. If
another program or cluster has the port there, the front moves to a substitute too. The agents decide which
node listens there with locks: abstract Unix sockets, which the kernel releases when their process exits.
"""

import contextlib
import errno
import os
import socket
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import Address
from orchestra_agent.network.kernel.netstat import program_on_port
from orchestra_agent.network.kernel.sockets import bind_error, try_lock_name

WILDCARD_ADDRESSES: Final = ("0.0.0.0", "::")
_LOCALHOST: Final = ("127.0.0.1", "::1")
# The first substitute for a privileged port is 8000 higher: 80 becomes 8080, and 443 becomes 8443.
_FIRST_UNPRIVILEGED_PORT = 1024
_SUBSTITUTE_OFFSET = 8000
_SUBSTITUTES_MAX: Final = 50
# A port that another program has used must stay free this long before the proxy takes it, because that
# program may only be restarting.
_FREE_FOR_S: Final = 1.5
_LOCK_TRIES = 500
_LOCK_PAUSE_S = 0.002
_OTHER_CLUSTER: Final = "another cluster on this machine has it"


@dataclass(frozen=True)
class PortAssignment:
    """Where the fronts are served. Each dictionary is keyed by Front.name.

    It is stored on disk as JSON, with the names of these three fields as keys.
    """

    # The addresses of each served front. The leader is told the port of a front's first address.
    listening: dict[str, tuple[Address, ...]] = field(default_factory=dict)
    # Why a front is not served.
    unserved: dict[str, str] = field(default_factory=dict)
    # Why a front is served on a substitute port.
    moved: dict[str, str] = field(default_factory=dict)


class _PortUnavailable(Exception):
    """A port cannot be used. `is_lasting` means that waiting will not help, so a substitute is better."""

    def __init__(self, why: str, *, is_lasting: bool = False) -> None:
        super().__init__(why)
        self.is_lasting = is_lasting


class PortChooser:
    """Computes each assignment of ports from the previous one.

    `port_overrides` comes from the flag --proxy-ports. It maps a front's `port` to the port to bind instead.
    """

    def __init__(self, port_overrides: Mapping[int, int], now: Callable[[], float] = time.monotonic) -> None:
        self._port_overrides = port_overrides
        self._now = now
        # For each address that another program has used: a message that names the program, and when it was
        # last seen there.
        self._used_by_others: dict[Address, tuple[str, float]] = {}
        # The ports that another local cluster on this machine was seen to serve on localhost. A front that
        # has a substitute does not move back to such a port even when it is free, because that cluster may
        # need it again.
        self._other_clusters_ports: set[int] = set()
        # For each port that this node serves on localhost, the sockets that lock it.
        self._localhost_locks: dict[int, list[socket.socket]] = {}
        # When the proxy last listened on each address. The proxy closes a socket a moment after it is told
        # to, and meanwhile that socket must not be mistaken for another program's.
        self._recently_bound: dict[Address, float] = {}

        # The five fields below are reset by each call of `choose`. The first three hold its arguments.
        self._address = ""
        self._host_ports: Mapping[int, str] = {}
        self._published: Mapping[int, str] = {}
        # The addresses on which the proxy listens now.
        self._bound: set[Address] = set()
        # Maps each listening port that has been assigned so far to the port that clients call: {8080: 80}.
        self._used: dict[int, int] = {}

    def preferred_port(self, front: routes.Front) -> int:
        """Returns the port on which a front listens if that port is available."""
        return front.target_port or self._port_overrides.get(front.port, front.port)

    def choose(
        self,
        fronts: Collection[routes.Front],
        address: str,
        host_ports: Mapping[int, str],
        before: PortAssignment,
        *,
        is_bound: bool,
        published: Mapping[int, str],
    ) -> PortAssignment:
        """Returns where to serve the fronts now. It does blocking I/O.

        address: the node's IP address.
        host_ports: the name of the pod that uses each hostPort.
        before: the previous assignment.
        is_bound: whether the proxy is listening on the addresses in `before` now.
        published: the name of the Service that publishes each port on this node. It is used only in messages.
        """
        self._address = address
        self._bound = {each for addresses in before.listening.values() for each in addresses if is_bound}
        self._recently_bound = {
            each: at
            for each, at in self._recently_bound.items()
            if is_bound and self._now() < at + _FREE_FOR_S
        }
        self._recently_bound |= dict.fromkeys(self._bound, self._now())
        self._host_ports = host_ports
        self._published = published
        self._used = {}
        assignment = PortAssignment()
        preferred_ports = set(map(self.preferred_port, fronts))
        with _machine_wide_lock() if ip_address(address).is_loopback else contextlib.nullcontext():
            # Fronts that are already served come first, so that they keep their ports.
            for front in sorted(fronts, key=lambda each: (each.name not in before.listening, each.name)):
                self._place(front, before.listening.get(front.name, ()), preferred_ports, assignment)
        local = {
            port
            for addresses in assignment.listening.values()
            for host, port in addresses
            if host in _LOCALHOST
        }
        for port in self._localhost_locks.keys() - local:
            self._release(port)
        return assignment

    def close(self) -> None:
        """Releases this node's locks on localhost ports, so that another node can serve them."""
        for port in list(self._localhost_locks):
            self._release(port)

    def _place(
        self,
        front: routes.Front,
        before: Collection[Address],
        preferred_ports: Collection[int],
        assignment: PortAssignment,
    ) -> None:
        """Adds one front to `assignment`: on its preferred port, on a substitute, on both, or as unserved."""
        preferred = self.preferred_port(front)
        addresses = []
        why = ""
        is_movable = not front.target_port and front.port not in self._port_overrides
        first = preferred + _SUBSTITUTE_OFFSET if preferred < _FIRST_UNPRIVILEGED_PORT else preferred + 1
        substitutes = range(first, min(first + _SUBSTITUTES_MAX, 1 << 16)) if is_movable else ()
        # A front keeps its substitute port even after it gets the preferred one, as clients may still use it.
        kept = [port for port in dict.fromkeys(port for _, port in before) if port in substitutes]
        try:
            if kept and preferred in self._other_clusters_ports:
                raise _PortUnavailable(_OTHER_CLUSTER)
            addresses += self._assign_port(front, preferred, is_movable)
        except _PortUnavailable as unavailable:
            why = f"cannot listen on port {preferred}: {unavailable}"
            if not (unavailable.is_lasting or ip_address(self._address).is_loopback):
                substitutes = ()
        for port in (
            *kept,
            *(port for port in substitutes if port not in preferred_ports and port not in kept),
        ):
            if not addresses or port in kept:
                with contextlib.suppress(_PortUnavailable):
                    addresses += self._assign_port(front, port, is_movable=True)
        if addresses:
            assignment.listening[front.name] = tuple(addresses)
        if why and addresses:
            assignment.moved[front.name] = why
        elif why:
            assignment.unserved[front.name] = why

    def _assign_port(self, front: routes.Front, port: int, is_movable: bool) -> list[Address]:
        """Assigns a port to a front, and returns the addresses to listen on. Raises: _PortUnavailable."""
        if port in self._host_ports:
            raise _PortUnavailable(f"pod {self._host_ports[port]} has it as a hostPort")
        if port in self._used:
            # For example, 8080 "stands for port 80" if it is the substitute of a front whose `port` is 80.
            raise _PortUnavailable(f"it stands for port {self._used[port]}", is_lasting=True)
        is_local = ip_address(self._address).is_loopback
        hosts = (self._address,) if front.target_port or is_local else WILDCARD_ADDRESSES
        addresses = self._check_free(hosts, port)
        if is_local and not front.target_port:
            try:
                addresses += self._on_localhost(port)
            except _PortUnavailable:
                # The port is unavailable on localhost. Reject it, so that the caller tries a substitute. But
                # if the front cannot move, or already listens on this port, use only the node's address.
                if is_movable and addresses[0] not in self._bound:
                    raise
        self._used[port] = front.port
        return addresses

    def _check_free(self, hosts: tuple[str, ...], port: int) -> list[Address]:
        """Checks that a port is free on these addresses, and returns them with the port.

        A machine may lack IPv6, so "::" or "::1" is omitted if it cannot be bound for a reason other than a
        taken port or a missing privilege. Raises: _PortUnavailable.
        """
        if (hosts[0], port) in self._bound:
            return [(host, port) for host in hosts if (host, port) in self._bound]
        addresses = []
        for host in hosts:
            error = 0 if (host, port) in self._recently_bound else bind_error(host, port, "TCP")
            if error == errno.EADDRINUSE:
                if port in self._published:
                    # The socket is the agent's own, so the name of its process would not help the user.
                    why = f"the Service {self._published[port]} publishes it"
                elif (host, port) in self._used_by_others:
                    why, _ = self._used_by_others[host, port]
                else:
                    why = _describe_owner(host, port)
                self._used_by_others[host, port] = why, self._now()
                raise _PortUnavailable(why)
            if (host, port) in self._used_by_others:
                why, seen = self._used_by_others[host, port]
                if self._now() < seen + _FREE_FOR_S:
                    raise _PortUnavailable(why)
                del self._used_by_others[host, port]
            if error == errno.EACCES:
                raise _PortUnavailable("the agent is not root", is_lasting=True)
            if not error:
                addresses.append((host, port))
            elif not addresses and host != "::1":
                raise _PortUnavailable(f"{os.strerror(error).lower()} ({host})")
        return addresses

    def _on_localhost(self, port: int) -> list[Address]:
        """Returns the localhost addresses to listen on, or none if another node of this cluster serves them.

        Raises: _PortUnavailable.
        """
        hosts = tuple(host for host in _LOCALHOST if host != self._address)
        is_bound_already = (hosts[0], port) in self._bound
        if port not in self._localhost_locks:
            # The nodes of one cluster share the first three bytes of their addresses. They compete for
            # `cluster_lock`. Its holder competes with the machine's other clusters for `machine_lock`.
            cluster_lock = _try_lock(f"{port}-{self._address.rpartition('.')[0]}")
            machine_lock = cluster_lock and _try_lock(str(port))
            if cluster_lock and machine_lock:
                self._localhost_locks[port] = [cluster_lock, machine_lock]
            elif cluster_lock:
                cluster_lock.close()
                self._other_clusters_ports.add(port)
                raise _PortUnavailable(_OTHER_CLUSTER)
            elif not is_bound_already:
                return []
        try:
            return self._check_free(hosts, port)
        except _PortUnavailable:
            self._release(port)
            raise

    def _release(self, port: int) -> None:
        for each in self._localhost_locks.pop(port, ()):
            each.close()


def _describe_owner(host: str, port: int) -> str:
    return f"{program_on_port(host, port) or 'another program'} has it"


def _try_lock(name: str) -> socket.socket | None:
    """Takes a lock. Returns the socket that holds it, or None if the lock is taken."""
    return try_lock_name(f"orchestra-localhost-{name}")


@contextlib.contextmanager
def _machine_wide_lock() -> Iterator[None]:
    """Lets the agents of a machine choose their ports one at a time. It waits at most a second."""
    for _ in range(_LOCK_TRIES):
        # "turn" is only the lock's name. Do not change it: agents of other versions take the same lock.
        if lock := _try_lock("turn"):
            break
        time.sleep(_LOCK_PAUSE_S)
    with lock or contextlib.nullcontext():
        yield

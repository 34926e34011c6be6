"""Creates and enters network namespaces, and records which namespace contains the node's pod network.

An agent that runs as root keeps the pod network (the host ends of the veth pairs, the routes and the nftables
rules) in the machine's own namespace. A rootless agent keeps it in a separate namespace, while the agent
itself stays in the machine's. Code that touches the pod network uses `in_pod_network`, and so works in both
cases.

Namespaces are passed around as file descriptors. A socket stays in the namespace in which it was created.
"""

import fcntl
import os
import socket
import struct
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import wraps
from ipaddress import ip_address
from typing import Final, ParamSpec, TypeVar

from orchestra.linux.ip import Ip, IpNetwork
from orchestra_agent.runtime.spawner.linux import syscalls

# Source: netdevice(7).
_SIOCSIFFLAGS = 0x8914
_IFF_UP = 1

P = ParamSpec("P")
T = TypeVar("T")


@dataclass
class PodNetworkNamespace:
    """The location of the pod network. If the agent runs as root, all fields keep their defaults."""

    # The file descriptor of a rootless agent's separate namespace, otherwise -1.
    fd: int = -1
    # The address ranges that can be reached only from inside that namespace, which are the pod CIDRs.
    internal_ranges: Sequence[IpNetwork] = ()
    # Pod traffic to other machines goes through a VXLAN tunnel. This is the IP address inside that namespace
    # from which the tunnel's packets are sent. None if the namespace has no such tunnel.
    tunnel_source: Ip | None = None
    # If a rootless agent could not get a separate namespace: the reason, as a message for users.
    unavailable_reason: str = ""

    @property
    def is_rootless(self) -> bool:
        """Whether the pod network is in a separate namespace, because the agent is not root."""
        return self.fd >= 0

    def is_internal_address(self, host: str) -> bool:
        """Whether `host` is an IP address that can be reached only from inside the separate namespace."""
        try:
            return any(ip_address(host) in each for each in self.internal_ranges)
        except ValueError:
            return False


pod_network: Final = PodNetworkNamespace()


def call_in(namespace: int, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Calls a function in a network namespace, and blocks until it returns. Raises: OSError."""
    if syscalls.owns_namespace("net"):
        with entered(namespace):
            return function(*args, **kwargs)
    # This process could not switch back to the machine's network namespace, so a temporary thread enters
    # `namespace` instead.
    with ThreadPoolExecutor(1) as thread:
        thread.submit(syscalls.setns, namespace, syscalls.CLONE_NEWNET).result()
        return thread.submit(function, *args, **kwargs).result()


def in_pod_network(function: Callable[P, T]) -> Callable[P, T]:
    """Wraps a function so that it runs in the network namespace that contains the pod network."""

    @wraps(function)
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> T:
        if pod_network.is_rootless:
            return call_in(pod_network.fd, function, *args, **kwargs)
        return function(*args, **kwargs)

    return wrapper


def pod_network_socket(family: int, socket_type: int, protocol: int) -> socket.socket:
    """Opens a socket in the namespace of the node's pod network. Raises: OSError."""
    return in_pod_network(socket.socket)(family, socket_type, protocol)


def socket_towards(host: str, socket_type: int, protocol: int = 0) -> socket.socket:
    """Opens a non-blocking socket in the namespace from which `host` can be reached. Raises: OSError."""
    open_socket = in_pod_network(socket.socket) if pod_network.is_internal_address(host) else socket.socket
    sock = open_socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket_type, protocol)
    sock.setblocking(False)
    return sock


def create() -> int:
    """Creates an empty network namespace, and returns its file descriptor. Raises: OSError."""
    with ThreadPoolExecutor(1) as thread:
        thread.submit(syscalls.unshare, syscalls.CLONE_NEWNET).result()
        return thread.submit(open_current).result()


def open_current() -> int:
    """Opens this thread's network namespace. The caller must close the descriptor."""
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)


@contextmanager
def entered(namespace: int | None) -> Iterator[None]:
    """Moves this thread into a network namespace for the duration of a `with` block.

    If `namespace` is None, a new namespace is created, with its loopback device up. A coroutine must not
    await inside the block, because other tasks would then run in that namespace. Raises: OSError.
    """
    original = open_current()
    try:
        if namespace is None:
            syscalls.unshare(syscalls.CLONE_NEWNET)
        else:
            syscalls.setns(namespace, syscalls.CLONE_NEWNET)
        try:
            if namespace is None:
                with socket.socket(type=socket.SOCK_DGRAM) as control:
                    fcntl.ioctl(control, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))
            yield
        finally:
            syscalls.setns(original, syscalls.CLONE_NEWNET)
    finally:
        os.close(original)

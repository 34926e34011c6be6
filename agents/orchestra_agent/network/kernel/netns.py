"""Makes and enters network namespaces. A socket stays in the namespace in which it was made."""

import fcntl
import os
import socket
import struct
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import wraps
from ipaddress import ip_address
from typing import Final, ParamSpec, TypeVar

from orchestra.base.records import dataclass
from orchestra.linux.ip import Ip, IpNetwork
from orchestra_agent.runtime.spawner.linux import syscalls

# Source: netdevice(7).
_SIOCSIFFLAGS = 0x8914
_IFF_UP = 1

P = ParamSpec("P")
T = TypeVar("T")


@dataclass
class PodNetworkNamespace:
    """Where the pod network is. Root's is in the machine's network, and an ordinary user's is apart."""

    # A descriptor of the namespace if it is apart, otherwise -1.
    fd: int = -1
    # The addresses that are reached only from that namespace.
    internal_ranges: Sequence[IpNetwork] = ()
    # If it has a tunnel to other machines, the address that slirp4netns turns into the machine's.
    tunnel_source: Ip | None = None
    # Why an ordinary user's agent has none.
    unavailable_reason: str = ""

    @property
    def is_rootless(self) -> bool:
        """Whether the pod network is in another namespace than this process."""
        return self.fd >= 0

    def is_internal_address(self, host: str) -> bool:
        """Returns whether a host is in one of the `ranges`."""
        try:
            return any(ip_address(host) in each for each in self.internal_ranges)
        except ValueError:
            return False


pod_network: Final = PodNetworkNamespace()


def call_in(namespace: int, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Calls a function in a network namespace, and waits for it. Raises: OSError."""
    if syscalls.is_host_root():
        with entered(namespace):
            return function(*args, **kwargs)
    # Root of a user namespace cannot return to the machine's network, so a thread goes and ends there.
    with ThreadPoolExecutor(1) as thread:
        thread.submit(syscalls.setns, namespace, syscalls.CLONE_NEWNET).result()
        return thread.submit(function, *args, **kwargs).result()


def in_pod_network(function: Callable[P, T]) -> Callable[P, T]:
    """Makes a function run in the namespace of the node's pod network."""

    @wraps(function)
    def there(*args: P.args, **kwargs: P.kwargs) -> T:
        return (
            call_in(pod_network.fd, function, *args, **kwargs)
            if pod_network.is_rootless
            else function(*args, **kwargs)
        )

    return there


def pod_network_socket(family: int, kind: int, protocol: int) -> socket.socket:
    """Opens a socket in the namespace of the node's pod network. Raises: OSError."""
    return in_pod_network(socket.socket)(family, kind, protocol)


def socket_towards(host: str, kind: int, protocol: int = 0) -> socket.socket:
    """Makes a socket that does not block, in the namespace from which a host is reached. Raises: OSError."""
    make = in_pod_network(socket.socket) if pod_network.is_internal_address(host) else socket.socket
    made = make(socket.AF_INET6 if ":" in host else socket.AF_INET, kind, protocol)
    made.setblocking(False)
    return made


def create() -> int:
    """Makes an empty network namespace, and opens it. Raises: OSError."""
    with ThreadPoolExecutor(1) as thread:
        thread.submit(syscalls.unshare, syscalls.CLONE_NEWNET).result()
        return thread.submit(open_current).result()


def open_current() -> int:
    """Opens this thread's network namespace. The caller must close the descriptor."""
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)


@contextmanager
def entered(namespace: int | None) -> Iterator[None]:
    """Moves this thread into a network namespace for the length of a `with` block.

    If `namespace` is None, it makes a new one, with its loopback device up. A coroutine must not await inside
    the block, because other tasks would then run in that namespace. Raises: OSError.
    """
    home = open_current()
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
            syscalls.setns(home, syscalls.CLONE_NEWNET)
    finally:
        os.close(home)

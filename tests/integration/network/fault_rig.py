"""Network namespaces around one machine, between which tests send datagrams and open connections.

pod -- machine -- peer (with its pod's address, reached directly, and another behind VXLAN)
          |
       outsider, and another behind a device that is named like the mesh's
"""

import contextlib
import os
import select
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import ip_network

from orchestra.linux.ip import IpNetwork
from orchestra.pb.faults_v1_pb2 import FaultSpec
from orchestra_agent.features.chaos.network.injection import PacketFault
from orchestra_agent.features.chaos.network.rules import Scope
from orchestra_agent.network.kernel import netns
from tests.waiting import until_blocking

# The timeout for what must happen.
PATIENCE_SECONDS = 30.0


def networks(*texts: str) -> list[IpNetwork]:
    return [ip_network(each) for each in texts]


@dataclass(frozen=True)
class End:
    """An IP address, and the namespace that has it."""

    namespace: int
    ip: str

    def bind(self, kind: int, port: int = 0, mark: int = 0) -> socket.socket:
        with netns.entered(self.namespace):
            sock = socket.socket(socket.AF_INET6 if ":" in self.ip else socket.AF_INET, kind)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.settimeout(PATIENCE_SECONDS)
        sock.bind((self.ip, port))
        return sock


def run(namespace: int, *command: str, text: str = "") -> str:
    with netns.entered(namespace):
        return subprocess.run(command, input=text, text=True, stdout=subprocess.PIPE, check=True).stdout


class Rig:
    """The namespaces, which end when `stack` closes."""

    # A Service on the machine, whose endpoint is the peer's pod.
    SERVICE = "10.96.0.1"
    PEERS = networks("10.0.1.2", "fd00:1::2", "10.244.2.0/24", "fd00:244:2::/64", "10.244.3.0/24")
    OWN_PODS = networks("10.244.1.0/24", "fd00:244:1::/64")

    def __init__(self, stack: contextlib.ExitStack) -> None:
        machine, peer, outsider, in_mesh, pod = (netns.create() for _ in range(5))
        for each in (machine, peer, outsider, in_mesh, pod):
            stack.callback(os.close, each)
            run(each, "ip", "link", "set", "lo", "up")
            with netns.entered(each), open("/proc/sys/net/ipv6/conf/default/accept_dad", "w") as file:
                file.write("0")
        self.namespace = machine
        self._link(peer, "to-peer", "10.0.1.", "fd00:1::")
        self._link(outsider, "to-outsider", "10.0.2.", "fd00:2::")
        self._link(in_mesh, "orchw0", "10.0.3.", "fd00:3::")
        self._link(pod, "orchp0", "10.244.1.", "fd00:244:1::")
        with netns.entered(machine):
            for setting in ("ipv4/ip_forward", "ipv6/conf/all/forwarding"):
                with open(f"/proc/sys/net/{setting}", "w") as file:
                    file.write("1")
        on_peer = """
            address add 10.244.2.2/32 dev lo
            address add fd00:244:2::2/128 dev lo
            link add name tunnel type vxlan id 1 remote 10.0.1.1 dstport 4789
            address add 10.244.3.2/24 dev tunnel
            link set tunnel up
        """
        on_machine = f"""
            route add 10.244.2.0/24 via 10.0.1.2
            route add fd00:244:2::/64 via fd00:1::2
            route add {self.SERVICE} via 10.0.2.2
            link add name tunnel type vxlan id 1 remote 10.0.1.2 dstport 4789
            address add 10.244.3.1/24 dev tunnel
            link set tunnel up
        """
        run(peer, "ip", "-batch", "-", text=on_peer)
        run(machine, "ip", "-batch", "-", text=on_machine)
        dnat = f"priority -100; ip daddr {self.SERVICE} dnat to 10.244.2.2;"
        services = f"""table ip services {{
            chain arriving {{ type nat hook prerouting {dnat} }}
            chain from_host {{ type nat hook output {dnat} }}
        }}"""
        run(machine, "nft", "-f", "-", text=services)
        self.machine = End(machine, "10.0.1.1")
        self.machine6 = End(machine, "fd00:1::1")
        self.gateway = End(machine, "10.244.1.1")
        self.pod = End(pod, "10.244.1.2")
        self.pod6 = End(pod, "fd00:244:1::2")
        self.peer = End(peer, "10.0.1.2")
        self.peer6 = End(peer, "fd00:1::2")
        self.peer_pod = End(peer, "10.244.2.2")
        self.peer_pod6 = End(peer, "fd00:244:2::2")
        self.tunnelled_pod = End(peer, "10.244.3.2")
        self.outsider = End(outsider, "10.0.2.2")
        self.in_mesh = End(in_mesh, "10.0.3.2")
        self._faults = 0
        # Address resolution is done before any test counts packets.
        for sender, receiver in (*self.to_peers, (self.pod, self.outsider)):
            assert_arrives(sender, receiver)
            assert_arrives(receiver, sender)

    def _link(self, other: int, device: str, prefix4: str, prefix6: str) -> None:
        on_machine = f"""
            link add name {device} type veth peer name eth0 netns /proc/{os.getpid()}/fd/{other}
            address add {prefix4}1/24 dev {device}
            address add {prefix6}1/64 dev {device} nodad
            link set {device} up
        """
        on_other = f"""
            address add {prefix4}2/24 dev eth0
            address add {prefix6}2/64 dev eth0 nodad
            link set eth0 up
            route add default via {prefix4}1
            route add default via {prefix6}1
        """
        run(self.namespace, "ip", "-batch", "-", text=on_machine)
        run(other, "ip", "-batch", "-", text=on_other)

    @property
    def to_peers(self) -> list[tuple[End, End]]:
        """A sender and a receiver for each path from this side to the other."""
        return [
            (self.machine, self.peer),
            (self.machine6, self.peer6),
            (self.gateway, self.peer_pod),
            (self.gateway, self.tunnelled_pod),
            (self.pod, self.peer),
            (self.pod, self.peer_pod),
            (self.pod6, self.peer_pod6),
            (self.pod, self.tunnelled_pod),
        ]

    def loopback(self, last_byte: int) -> End:
        return End(self.namespace, f"127.0.0.{last_byte}")

    @contextlib.contextmanager
    def fault(
        self, spec: FaultSpec, scope: Scope | None = None, seconds: float | None = None, name: str = ""
    ) -> Iterator[PacketFault]:
        """Applies a fault to the machine. Later calls come from outside its namespace."""
        self._faults += 1
        fault = PacketFault(name or f"test-{self._faults}", spec, scope or Scope(self.PEERS), seconds)
        with netns.entered(self.namespace):
            fault.apply()
        try:
            yield fault
        finally:
            fault.remove()


@contextlib.contextmanager
def datagram(sender: End, receiver: End, *, via: str = "", port: int = 0) -> Iterator[socket.socket]:
    """Sends one datagram, to the address `via` if there is one. Yields the receiver's socket."""
    with receiver.bind(socket.SOCK_DGRAM, port) as inbox, sender.bind(socket.SOCK_DGRAM) as outbox:
        outbox.sendto(b"x", (via or receiver.ip, inbox.getsockname()[1]))
        yield inbox


def is_readable(sock: socket.socket, seconds: float = 0.02) -> bool:
    return bool(select.select([sock], [], [], seconds)[0])


def assert_arrives(sender: End, receiver: End, *, via: str = "", port: int = 0) -> None:
    with datagram(sender, receiver, via=via, port=port) as inbox:
        assert is_readable(inbox, PATIENCE_SECONDS), f"nothing from {sender.ip} has reached {receiver.ip}"


def assert_dropped(fault: PacketFault, sender: End, receiver: End, *, via: str = "", port: int = 0) -> None:
    """Asserts that the fault drops a datagram, and that the sender gets no error."""
    before = fault.packets()
    with datagram(sender, receiver, via=via, port=port) as inbox:
        until_blocking(lambda: fault.packets() > before or is_readable(inbox, 0))
        assert not is_readable(inbox), f"a datagram from {sender.ip} has reached {receiver.ip}"


@contextlib.contextmanager
def connection(
    client: End, server: End, *, port: int = 0, mark: int = 0
) -> Iterator[tuple[socket.socket, socket.socket]]:
    """Yields the client's and the server's socket of a TCP connection. `mark` is for the client's."""
    with server.bind(socket.SOCK_STREAM, port) as listener, client.bind(socket.SOCK_STREAM, 0, mark) as near:
        listener.listen()
        near.connect(listener.getsockname())
        with listener.accept()[0] as far:
            far.settimeout(PATIENCE_SECONDS)
            # A reset leaves no retransmissions behind, which a later test's fault would count.
            for each in (near, far):
                each.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
            yield near, far

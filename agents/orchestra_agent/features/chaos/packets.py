"""Applies and verifies the packet rules of an order. All functions block."""

import contextlib
import re
import socket
import time
from collections.abc import Iterable, Iterator, Sequence
from ipaddress import ip_network
from pathlib import Path
from typing import Final

from orchestra.base.addresses import host_and_port, is_loopback
from orchestra.linux.ip import IpNetwork
from orchestra.pb.faults_v1_holders_pb2 import HeldFault, Order, PacketScope
from orchestra.pb.faults_v1_pb2 import FaultSpec
from orchestra_agent.features.chaos.network.injection import PacketFault, remove_rules
from orchestra_agent.features.chaos.network.rules import Scope
from orchestra_agent.features.chaos.processes import NoEffect

# The SO_MARK of the holders' connections, which no fault affects. kube-proxy, the CNI plugins and Tailscale
# route or translate packets by higher bits.
HOLDER_MARK: Final = 0x40
_SSH_PORT: Final = 22
_SSH_FOLDER: Final = Path("/etc/ssh")
# Test packets go to the port of the discard protocol, in rounds. The peers' ICMP errors test the way back.
_DISCARD_PORT: Final = 9
_TESTED_PEERS_MAX: Final = 8
_ROUND_SECONDS: Final = 0.02
_TEST_SECONDS: Final = 5.0
# A lower packet loss may spare all test packets, so the presence of its rules has to do.
_TESTABLE_LOSS: Final = 0.05


def ssh_ports(configuration: str) -> set[int]:
    """Returns the usual port and those of an sshd_config(5)."""
    pattern = r"^\s*(?:Port[\s=]+|ListenAddress[\s=]+(?:\[\S+\]|[^\s:]+):)(\d+)\s"
    ports = map(int, re.findall(pattern, f"{configuration}\n", re.IGNORECASE | re.MULTILINE))
    return {_SSH_PORT, *(port for port in ports if 0 < port < 65536)}


def _ssh_configuration() -> str:
    paths = [*_SSH_FOLDER.glob("sshd_config"), *_SSH_FOLDER.glob("sshd_config.d/*.conf")]
    return "\n".join(path.read_text(errors="replace") for path in paths if path.is_file())


def _networks(addresses: Iterable[str]) -> Iterator[IpNetwork]:
    """Parses addresses, and looks up host names. Raises: NoEffect for a host name without an address."""
    for address in addresses:
        try:
            yield ip_network(address, strict=False)
        except ValueError:
            try:
                found = socket.getaddrinfo(address, None, type=socket.SOCK_STREAM)
            except OSError as error:
                raise NoEffect(f"cannot look up the address of {address}: {error}") from error
            yield from (ip_network(str(each[4][0]).partition("%")[0]) for each in found)


def _scope_of(held: HeldFault, wanted: PacketScope) -> Scope:
    peers = list(wanted.peers)
    is_local = held.daemon.is_local
    if wanted.everyone and not is_local:
        # The daemon may reach the masters through a load balancer, a virtual IP or NAT.
        peers += [host_and_port(each)[0] for each in held.masters if not is_loopback(each)]
    return Scope(
        # A loopback address would make the rules treat the machine as a shared one.
        peers=[each for each in _networks(dict.fromkeys(peers)) if is_local or not each.is_loopback],
        own=list(_networks(wanted.own)),
        everyone=wanted.everyone,
        own_pods=list(_networks(wanted.own_pods)),
        own_ports=[("tcp", port) for port in wanted.own_ports],
        spared_ports=sorted({*wanted.spared_ports, *ssh_ports(_ssh_configuration())}),
        spared_mark=HOLDER_MARK,
    )


def _names(order: Order) -> list[str]:
    return [f"{order.id}-{index}" for index in range(len(order.scopes))]


class PacketRules:
    """The rules of one order, with a table for each of its scopes. Raises: NoEffect, OSError."""

    def __init__(self, held: HeldFault) -> None:
        self._order = held.order
        self._scopes = [_scope_of(held, each) for each in held.order.scopes]
        self._applied: list[PacketFault] = []

    def apply(self, seconds: float) -> None:
        """Returns once the rules have counted a packet. The kernel ends their effect after `seconds`."""
        spec = self._order.packets
        for name, scope in zip(_names(self._order), self._scopes, strict=True):
            fault = PacketFault(name, spec, scope, seconds)
            fault.apply()
            self._applied.append(fault)
        deadline = time.monotonic() + min(_TEST_SECONDS, seconds)
        while self._applied and not self.count():
            if spec.kind == FaultSpec.LOSS and spec.loss < _TESTABLE_LOSS:
                return
            if time.monotonic() > deadline:
                raise NoEffect("its rules have not met a single packet: do the two sides reach each other?")
            _send_test_packets(self._scopes)
            time.sleep(_ROUND_SECONDS)

    def count(self) -> int:
        """Returns the number of affected packets. Raises: OSError if the rules are gone."""
        return sum(each.packets() for each in self._applied)

    def remove(self) -> None:
        while self._applied:
            self._applied.pop().remove()


def _send_test_packets(scopes: Sequence[Scope]) -> None:
    for scope in scopes:
        hosts = [each.network_address for each in scope.peers if each.num_addresses == 1]
        for host in hosts[:_TESTED_PEERS_MAX]:
            family = socket.AF_INET if host.version == 4 else socket.AF_INET6
            # The fault itself may make the call fail. Only the counter tells the outcome.
            with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as sender:
                sender.setblocking(False)
                if scope.own:
                    sender.bind((str(scope.own[0].network_address), 0))
                sender.sendto(b"", (str(host), _DISCARD_PORT))


def remove_leftover_rules(order: Order) -> None:
    """Removes the rules that another process has applied. Raises: OSError."""
    for name in _names(order):
        remove_rules(name)

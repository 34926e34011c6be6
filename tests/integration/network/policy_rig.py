"""Two nodes with real rules and pods' namespaces, but no agents, and raw packets to probe them with.

IPv4 takes plain routes between the nodes, and IPv6 takes the tunnel. A third machine stands for the outside.
"""

import contextlib
import itertools
import os
import socket
import struct
import subprocess
from ipaddress import ip_address, ip_network

from orchestra.linux.rtnetlink import Rtnetlink
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import FamilyRanges, KernelNames, NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.network.netfilter.ruleset import Ruleset
from orchestra_agent.network.policies import flows, installer
from orchestra_agent.network.policies.catalog import PolicyCatalog
from orchestra_agent.network.policies.selected_pods import SelectedPods
from orchestra_agent.network.routing.device_repair import KernelSnapshot
from orchestra_agent.network.routing.peers import PeerRoutes
from orchestra_agent.network.services.endpoints import Address
from orchestra_agent.network.services.frontends import NatFrontend, NatTarget, Rank, dns_frontends

HOSTS = (2, 3, 4)
OUTSIDE = ("192.0.2.9", "fd99::9")
NUMBERS = {"TCP": 6, "UDP": 17, "SCTP": 132}
# Each pod is behind a Service, whose port 9 leads to its port 80.
SERVICE_PORT, TARGET_PORT = 9, 80
_MARK = b"\x4f\x52\x43\x48"
_SO_RCVBUFFORCE = 33


def addresses(node, host):
    return f"10.1.{node}.{host}", f"fd00:{node}::{host}"


def cluster_ips(node, host):
    return f"10.96.{node}.{host}", f"fd02::{node}:{host}"


def _layout(number):
    ranges = (
        (f"10.1.{number}.0/24", "10.1.0.0/16", "10.96.0.0/16"),
        (f"fd00:{number}::/64", "fd00::/24", "fd02::/96"),
    )
    families = tuple(FamilyRanges(*map(ip_network, each[:2]), (ip_network(each[2]),)) for each in ranges)
    return NetworkLayout(KernelNames(number), f"n{number}", ip_address(f"192.0.2.{number}"), families)


def _ip(namespace, commands):
    with netns.entered(namespace):
        subprocess.run(["ip", "-batch", "-"], input=commands, text=True, check=True)


class Node:
    """Takes orders as an agent does."""

    def __init__(self, stack, number, namespace):
        self.layout, self.namespace, self.catalog = _layout(number), namespace, PolicyCatalog()
        self.pods = SelectedPods(self.catalog)
        with netns.entered(namespace):
            self.sets = stack.enter_context(installer.connect())
        self.installer = None

    def take(self, entry, removed=False):
        self.catalog.apply([wire.Order(object={"policy": entry}, removed=removed)])

    def sync(self, *, rebuild=False):
        with netns.entered(self.namespace):
            if rebuild := rebuild or self.installer is None:
                self.installer = installer.TableInstaller(self.layout, self.sets)
                self.installer.create()
            self.installer.update(self.pods.take_desired_state(everything=rebuild))
            if rebuild:
                installer.delete_tables(self.sets, self.layout, [self.installer.name])

    def end_forbidden(self):
        with netns.entered(self.namespace):
            self.installer.end_flows(flows.find_forbidden(self.layout, self.installer.model))

    def nft(self, *words):
        with netns.entered(self.namespace):
            return subprocess.run(["nft", *words], check=True, stdout=subprocess.PIPE, text=True).stdout


class Rig:
    def __init__(self, stack):
        self._stack = stack
        self._ids = itertools.count(1)
        self._senders, self._receivers = {}, {}
        outside = self._namespace()
        # The namespace of each address.
        self.places = dict.fromkeys(OUTSIDE, outside)
        _ip(outside, _wiring("add lan type bridge", "lan", 9))
        self.nodes = {number: self._node(number, outside) for number in (1, 2)}

    def _namespace(self):
        with netns.entered(None):
            made = netns.open_current()
        self._stack.callback(os.close, made)
        return made

    def _node(self, number, outside):
        node = Node(self._stack, number, self._namespace())
        layout, veth = (
            node.layout,
            f"add eth0 type veth peer name to{number} netns /proc/{os.getpid()}/fd/{outside}",
        )
        _ip(node.namespace, _wiring(veth, "eth0", number))
        _ip(
            outside,
            f"link set to{number} master lan up\nroute add 10.1.{number}.0/24 via 192.0.2.{number}\n"
            f"route add fd00:{number}::/64 via fd99::{number}",
        )
        rules = Ruleset(layout, "first")
        rules.set_nodes(ip_address(f"192.0.2.{each}") for each in (1, 2))
        rules.set_frontends(("", "dns"), dns_frontends(layout, {6: 5353, 17: 5353}, None))
        rules.set_frontends(("default", "all"), dict(_services()))
        peers = [
            wire.NodeNetwork(
                name=each.node, address=str(each.address), pod_cidrs=[str(f.node_cidr) for f in each.families]
            )
            for each in map(_layout, (1, 2))
        ]
        with netns.entered(node.namespace):
            devices.make_gateway(layout)
            with Rtnetlink() as kernel:
                PeerRoutes().sync(kernel, KernelSnapshot.read(kernel), layout, peers, serves_host=True)
            nftables.commit(rules.take_transaction().commands)
            for host in HOSTS:
                pod = self._namespace()
                devices.connect_pod(layout, host, pod, 1400)
                self.places |= dict.fromkeys(addresses(number, host), pod)
        own = [layout.address, *(ip for each in layout.families for ip in (each.gateway, each.proxy_address))]
        self.places |= dict.fromkeys(map(str, own), node.namespace)
        return node

    def socket(self, address, kind, protocol=0, port=0):
        """A socket that is bound to an address, in the namespace that has it."""
        with netns.entered(self.places[address]):
            made = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind, protocol)
        self._stack.enter_context(made).bind((address, port))
        return made

    def send(self, source, destination, protocol, port, *, to="", sender=None, source_port=0):
        """Sends the first packet of a new connection, and returns its id. to: the address of a Service."""
        number = NUMBERS.get(protocol) or (58 if ":" in source else 1)
        for known, address in ((self._senders, source), (self._receivers, destination)):
            if (address, number) not in known:
                known[address, number] = made = self.socket(address, socket.SOCK_RAW, number)
                made.setsockopt(
                    socket.SOL_SOCKET, _SO_RCVBUFFORCE, 1 << 23 if known is self._receivers else 0
                )
        sent = next(self._ids)
        packet = _packet(source, to or destination, number, source_port or 1024 + sent % 60_000, port, sent)
        # A packet that its own machine drops gives this error.
        with contextlib.suppress(PermissionError):
            (sender or self._senders[source, number]).sendto(packet, (to or destination, 0))
        return sent

    def arrived(self):
        """The packets that have arrived since the last call: their ids, each with the address that has it."""
        found = set()
        for (address, _), receiver in self._receivers.items():
            with contextlib.suppress(BlockingIOError):
                while packet := receiver.recv(2048, socket.MSG_DONTWAIT):
                    if packet[-8:-4] == _MARK:
                        found.add((int.from_bytes(packet[-4:], "big"), address))
        return found


def _wiring(link, name, number):
    """Neighbours are permanent, so that no packet waits for an answer to ARP."""
    lines = [f"link {link}", f"link set {name} address 02:00:00:00:00:0{number} up"]
    lines += [
        f"address add 192.0.2.{number}/24 dev {name}",
        f"address add fd99::{number}/64 dev {name} nodad",
    ]
    for other in {1, 2, 9} - {number}:
        lines += [
            f"neigh add {net}{other} lladdr 02:00:00:00:00:0{other} dev {name}"
            for net in ("192.0.2.", "fd99::")
        ]
    return "\n".join(lines)


def _services():
    for node, host, protocol in itertools.product((1, 2), HOSTS, (6, 17)):
        for ip, pod in zip(cluster_ips(node, host), addresses(node, host), strict=True):
            yield (
                NatFrontend(ip_address(ip), protocol, SERVICE_PORT),
                NatTarget(Rank.CLUSTER_IP, (Address(pod, TARGET_PORT),)),
            )


def _packet(source, destination, protocol, source_port, port, sent):
    """Connection tracking needs right checksums."""
    tail = _MARK + sent.to_bytes(4, "big")
    if protocol == 132:
        body = struct.pack("!HHIIBBHII", source_port, port, 0, 0, 1, 0, 20, sent, 1500) + tail
        return body[:8] + _crc32c(body).to_bytes(4, "little") + body[12:]
    body, at = {
        6: (struct.pack("!HHIIBBHHH", source_port, port, sent, 0, 0x50, 2, 1024, 0, 0), 16),
        17: (struct.pack("!HHHH", source_port, port, 16, 0), 6),
        1: (struct.pack("!BBHHH", 8, 0, 0, source_port, 1), 2),
        58: (struct.pack("!BBHHH", 128, 0, 0, source_port, 1), 2),
    }[protocol]
    body += tail
    pseudo = (
        ip_address(source).packed + ip_address(destination).packed + struct.pack("!HH", protocol, len(body))
    )
    checksum = 0xFFFF - int.from_bytes(pseudo * (protocol != 1) + body, "big") % 0xFFFF
    return body[:at] + checksum.to_bytes(2, "big") + body[at + 2 :]


def _crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF

"""Only the other node reaches a replication port. Plain sockets stand in for DRBD's.

The nodes a and b and a stranger share a LAN. Each node has a pod, whose packets it masquerades.
"""

import asyncio
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from orchestra_agent.daemon.cleanup import remove_network
from orchestra_agent.features.drbd.firewall import Link, LinkFirewall, iptables_matches
from orchestra_agent.network.addressing.layout import POD_DEVICE_PREFIX
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import iptables
from orchestra_agent.volumes.failures import VolumeFailure
from tests.needs import needs, needs_pod_network
from tests.unit.agents.network.test_deciders import LAYOUT
from tests.waiting import DEADLINE_SECONDS

pytestmark = needs_pod_network

A, B, STRANGER = "192.0.2.1", "192.0.2.2", "192.0.2.3"
PORT, OTHER_PORT, NODE_PORT = 7100, 7101, 30000
LINKS = {"a": Link(f"{A}:{PORT}", f"{B}:7105"), "b": Link(f"{B}:7105", f"{A}:{PORT}")}
NOBODY = 65534


class Lan:
    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self._stack = stack
        self.folder = folder
        self.namespaces = {
            name: netns.create() for name in ("switch", "a", "b", "stranger", "pod-a", "pod-b")
        }
        for descriptor in self.namespaces.values():
            stack.callback(os.close, descriptor)
        self.sh("switch", "ip link add lan up type bridge")
        for name, address in (("a", A), ("b", B), ("stranger", STRANGER)):
            self._plug("switch", f"to-{name}", name, f"{address}/24")
            self.sh("switch", f"ip link set to-{name} master lan")
        for node in "ab":
            self._plug(node, f"{POD_DEVICE_PREFIX}1", f"pod-{node}", "10.244.0.2/24")
            self.sh(f"pod-{node}", "ip route add default via 10.244.0.1")
            self.sh(
                node,
                f"""ip address add 10.244.0.1/24 dev {POD_DEVICE_PREFIX}1
                echo 1 >/proc/sys/net/ipv4/ip_forward
                nft 'table ip pods {{
                chain sent {{ type nat hook postrouting priority 100; ip saddr 10.244.0.0/24 masquerade; }}
                chain service {{ type nat hook prerouting priority -100; tcp dport {NODE_PORT} dnat to {A}:{PORT}; }}
                }}'""",
            )
        with netns.entered(self.namespaces["a"]):
            for port in (PORT, OTHER_PORT):
                stack.enter_context(socket.create_server((A, port)))

    def _plug(self, host: str, device: str, name: str, address: str) -> None:
        path = f"/proc/{os.getpid()}/fd/{self.namespaces[name]}"
        self.sh(host, f"ip link add {device} up type veth peer eth0 netns {path}")
        self.sh(name, f"ip link set lo up; ip link set eth0 up; ip address add {address} dev eth0")

    def sh(self, name: str, script: str) -> str:
        with netns.entered(self.namespaces[name]):
            return subprocess.run(["sh", "-ec", script], check=True, stdout=subprocess.PIPE, text=True).stdout

    def protect(self, node: str, *links: Link) -> LinkFirewall:
        firewall = LinkFirewall(self.folder / node, lambda matches: None)
        with netns.entered(self.namespaces[node]):
            asyncio.run(firewall.update(lambda: links))
        return firewall

    def connects(self, name: str, port: int = PORT, uid: int = 0, *, expected: bool = False) -> bool:
        """Whether a connection to node a succeeds. Only one that is `expected` is waited for patiently."""
        with netns.entered(self.namespaces[name]):
            os.seteuid(uid)
            try:
                client = socket.socket()
            finally:
                os.seteuid(0)
        with client:
            client.settimeout(DEADLINE_SECONDS if expected else 0.2)
            return client.connect_ex((A, port)) == 0


@pytest.fixture
def lan(tmp_path: Path) -> Iterator[Lan]:
    with ExitStack() as stack:
        yield Lan(stack, tmp_path)


def test_only_the_other_node_reaches_the_port_while_the_link_exists(lan: Lan) -> None:
    intruders = [
        ("stranger", PORT, 0),
        ("pod-a", PORT, 0),
        ("pod-b", PORT, 0),
        ("a", PORT, 0),
        ("b", PORT, NOBODY),
        ("b", NODE_PORT, 0),
        ("pod-b", NODE_PORT, 0),
    ]
    for node, link in LINKS.items():
        lan.protect(node, link)
    assert lan.connects("b", expected=True)
    for name in ("stranger", "pod-a", "pod-b"):
        assert lan.connects(name, OTHER_PORT, expected=True)
    assert [each for each in intruders if lan.connects(*each)] == []

    lan.protect("a")
    with netns.entered(lan.namespaces["b"]):
        remove_network(lan.folder / "b")
    for node in "ab":
        assert "orchestra" not in lan.sh(node, "nft list tables")
    assert all(lan.connects(*each, expected=True) for each in intruders)


def test_a_pod_cannot_use_the_other_nodes_address(lan: Lan) -> None:
    lan.protect("a", LINKS["a"])
    lan.sh(
        "a",
        f"""for each in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$each; done
        nft 'table ip count {{
        chain early {{ type filter hook input priority -20; ip saddr {B} tcp dport {PORT} counter; }}
        chain late {{ type filter hook input priority 0; ip saddr {B} tcp dport {PORT} counter; }}
        }}'""",
    )
    lan.sh("pod-a", f"ip address add {B}/32 dev lo; ip route add {A} via 10.244.0.1 src {B}")
    lan.sh("pod-a", "echo 2 >/proc/sys/net/ipv4/conf/eth0/arp_announce")
    deadline = time.monotonic() + DEADLINE_SECONDS
    while "packets 0 " in lan.sh("a", "nft list chain ip count early"):
        assert time.monotonic() < deadline, "the pod's packets do not reach the node"
        lan.connects("pod-a")
    assert "packets 0 " in lan.sh("a", "nft list chain ip count late")


def test_deleted_rules_are_noticed_and_a_bad_link_spoils_no_other(lan: Lan) -> None:
    bad = [
        Link(f"{A}:7102", other) for other in ("[::1]:1", "fe80::1%x accept:7100", "::1:7100", f"{B}:0", "")
    ]
    for link in bad:
        with pytest.raises(VolumeFailure, match="not two IP addresses"):
            LinkFirewall.check(link)
    firewall = lan.protect("a", LINKS["a"], Link("2001:db8::1:7103", "2001:db8::2:7100"), *bad)
    assert not lan.connects("stranger")
    with netns.entered(lan.namespaces["a"]):
        assert asyncio.run(firewall.is_intact())
        lan.sh("a", "nft flush ruleset")
        assert not asyncio.run(firewall.is_intact())


@needs("iptables")
def test_iptables_that_drop_by_default_are_opened_for_the_current_link(lan: Lan) -> None:
    lan.sh("a", "iptables -P INPUT DROP")
    for port in (PORT, OTHER_PORT):
        link = LINKS["a"]._replace(own=f"{A}:{port}")
        lan.protect("a", link)
        with netns.entered(lan.namespaces["a"]):
            assert iptables.accept_pod_traffic(LAYOUT, None, iptables_matches([link]))
            assert not iptables.accept_pod_traffic(LAYOUT, None, iptables_matches([link]))
        assert lan.connects("b", port, expected=True)
        assert not lan.connects("stranger", port)
    assert not lan.connects("b", PORT)

"""LoadBalancer Services on three hosts, as a client on their network sees them."""

import select
import socket
from collections.abc import Iterator
from ipaddress import ip_address
from pathlib import Path

import pytest

from orchestra.linux import arp_ndp
from scripts.harness.network import CENTRE
from tests.integration.clusters import PATIENT
from tests.integration.netns_cluster import until
from tests.integration.network.lan import Lan, pod, service
from tests.needs import needs_pod_network

pytestmark = needs_pod_network
NODES = ("a", "b", "c")
V4, V6 = "10.77.0.200", "fd77::200"


@pytest.fixture
def lan(tmp_path: Path) -> Iterator[Lan]:
    with Lan(tmp_path, ("m", *NODES)) as found:
        found.run(CENTRE, "ip", "address", "add", "fd77::1/64", "dev", "bridge", "nodad")
        found.start_master(
            PATIENT,
            f"--load-balancer-pool={V4}/32,{V6}/128",
            "--pod-cidr=10.244.0.0/16,fd44::/56",
            "--service-cidr=10.96.0.0/16,fd96::/112",
        )
        for node in NODES:
            found.run(node, "ip", "link", "set", "eth0", "address", f"02:00:00:00:00:0{node}")
            found.run(node, "ip", "address", "add", f"fd77::{node}/64", "dev", "eth0", "nodad")
            found.start_agent(node, "--stop-pods")
        found.wait_for_nodes(len(NODES))
        yield found


def web(**spec: str) -> dict[str, object]:
    return service("web", "web", 80, type="LoadBalancer", ipFamilyPolicy="RequireDualStack", **spec)


def answerers(lan: Lan, address: str) -> set[str]:
    """The nodes that answer while the client forgets the address and connects, five times."""
    ip, found = ip_address(address), set()
    # Where a reply has its kind, and the address.
    ether_type, at, kind, target = (
        (arp_ndp.ARP, 6, b"\0\2", 14) if ip.version == 4 else (arp_ndp.IPV6, 40, b"\x88", 48)
    )
    with lan.on(CENTRE), socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ether_type)) as wire:
        for _ in range(5):
            lan.run(CENTRE, "ip", "neighbour", "flush", address)
            lan.greeting(address, 80)
        while select.select([wire], [], [], 0)[0]:
            frame, (*_, mac) = wire.recvfrom(1500)
            if frame.startswith(kind, at) and frame.startswith(ip.packed, target):
                found.add(mac.hex()[-1])
    return found


def holder(lan: Lan, address: str) -> str:
    """Waits until just one node answers."""
    return until(lambda: answerers(lan, address), lambda nodes: len(nodes) == 1).pop()


def test_one_node_answers_and_another_takes_over_without_a_master(lan: Lan) -> None:
    lan.apply(web(), *(pod(node, node, "web") for node in NODES))
    for address in (V4, V6):
        seen: set[str] = set()
        until(lambda a=address, seen=seen: seen.update(lan.greeting(a, 80)[:1]) or seen == set(NODES))
    until(lambda: lan.events("web"), lambda said: f"node {holder(lan, V4)} announces {V4} on eth0" in said)
    lan.cut_power("m")

    cut = holder(lan, V6)
    lan.plug(cut, connected=False)
    until(lambda: lan.greeting(V6, 80))
    lan.plug(cut, connected=True)
    assert holder(lan, V6)

    dead = holder(lan, V4)
    lan.plug(dead, connected=False)
    lan.cut_power(dead)
    until(lambda: lan.greeting(V4, 80))
    assert holder(lan, V4) != dead


def test_with_the_policy_local_the_address_follows_the_pod_which_sees_the_client(lan: Lan) -> None:
    lan.apply(web(externalTrafficPolicy="Local"), pod("first", "a", "web"))
    until(lambda: lan.greeting(V4, 80), lambda found: found == ["first", "10.77.0.1"])
    until(lambda: lan.greeting(V6, 80), lambda found: found == ["first", "fd77::1"])
    assert until(lambda: answerers(lan, V4)) == until(lambda: answerers(lan, V6)) == {"a"}

    lan.apply(pod("second", "b", "web"))
    port = lan.get("m", "service", "web")["spec"]["healthCheckNodePort"]
    checks = [f"http://{lan.network.address(node)}:{port}/healthz" for node in NODES]
    until(
        lambda: lan.ask("m", *checks),
        lambda found: found == ["200", "200", "HTTP Error 503: Service Unavailable"],
    )
    lan.orchestra("m", "delete", "pod", "first")
    until(lambda: lan.greeting(V4, 80), lambda found: found == ["second", "10.77.0.1"])
    until(lambda: lan.greeting(V6, 80), lambda found: found == ["second", "fd77::1"])
    assert until(lambda: answerers(lan, V4)) == until(lambda: answerers(lan, V6)) == {"b"}

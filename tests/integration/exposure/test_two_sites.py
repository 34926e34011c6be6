"""What answers a stranger, a neighbour, the LAN and a VPN client is exactly what `orchestra exposure` lists.

The tests share one cluster, and each undoes its changes.
"""

import contextlib
import re
import signal
from collections.abc import Iterator
from ipaddress import ip_network
from typing import NamedTuple

import pytest

from tests.integration.exposure import applications, inventory
from tests.integration.exposure.attempts import Attempt, wait_for_answers, watching
from tests.integration.exposure.listing import read_listing
from tests.integration.exposure.scene import MASTER_FLAGS, NEIGHBOUR, NODES, STRANGER, TV, Scene, new_scene
from tests.integration.exposure.survey import Claim, Survey, agreed_survey
from tests.integration.features.vpn.clients import new_client
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import is_ready, master_on
from tests.needs import needs, needs_sites

pytestmark = [needs_sites, needs("haproxy", "wg", "wg-quick"), pytest.mark.timeout(900)]

# What the VM serves to strangers, as the manual's rules have it. Everything else is private there.
PUBLIC_HOSTS = {
    "late.example.org",
    "password.example.org",
    "blog.example.org",
    "gateway.example.org",
    "chosen.home.arpa",
}
PUBLIC_PORTS = {
    "default/daemonset/late",
    "default/service/late",
    "cloud/service/blog-ports",
    "cloud/service/shared-ports",
}


class History(NamedTuple):
    scene: Scene
    # What the commands have printed to stderr before and after the VM joined.
    early_warnings: str
    late_warnings: str
    # What has answered at the VM at some moment while it joined.
    answered_during_join: set[Attempt]


def attempts_at_vm(scene: Scene) -> list[Attempt]:
    """Returns a try at the VM of everything that the Pi serves."""
    ports = {(each.protocol, each.port) for each in inventory.listeners_of(scene, "pi")}
    routes = inventory.routes_of(scene)
    attempts = [Attempt(NEIGHBOUR, *each.listener) for each in inventory.inner_ports(scene)]
    for address in scene.addresses("vm"):
        attempts += (Attempt(STRANGER, address, *each) for each in ports)
        attempts += (Attempt(STRANGER, address, "TCP", 80, each.name, each.path) for each in routes)
    return attempts


@pytest.fixture(scope="module")
def history(tmp_path_factory: pytest.TempPathFactory) -> Iterator[History]:
    with new_scene(tmp_path_factory.mktemp("exposure")) as scene:
        scene.up(["vm"], ["pi"], *MASTER_FLAGS)
        early_warnings = applications.create_early(scene)
        applications.wait_for_pods(scene, "pi", count=4)
        with watching(scene.network, attempts_at_vm(scene)) as answered:
            scene.up([], ["vm"])
            applications.wait_for_pods(scene, "vm", count=3)
        late_warnings = applications.create_late(scene)
        applications.wait_for_pods(scene, "pi", count=7)
        applications.wait_for_pods(scene, "vm", count=6)
        yield History(scene, early_warnings, late_warnings, answered)


@pytest.fixture
def scene(history: History) -> Scene:
    return history.scene


def test_what_answers_is_what_the_listing_says(scene: Scene) -> None:
    survey = agreed_survey(scene)
    listing = survey.listing
    assert listing.nodes == {"vm": "own", "pi": "none"}
    assert listing.public_hosts("vm") == PUBLIC_HOSTS
    assert listing.public_ports("vm") == PUBLIC_PORTS
    assert {each.host for each in listing.of_type("HOST") if each.sign_in} == {"password.example.org"}
    assert not any(each.inherited_at for each in listing.openings)
    assert not any(each.public_at for each in listing.of_type("NETWORK"))
    # The LAN gets every application, and over IPv6 all but the node ports.
    ipv4, ipv6 = scene.addresses("pi")
    answering = survey.having(Claim.ANSWERS, Claim.ASKS_FOR_PASSWORD)
    assert {each.host for each in answering if each[:2] == (TV, ipv4)} == {
        "",
        *(it.name for it in survey.routes),
    }
    udp_ports = {*range(8001, 8006), *range(9001, 9004)}
    assert {each.port for each in answering if each[:3] == (TV, ipv6, "UDP")} == udp_ports
    assert {each.port for each in answering if each[:3] == (TV, ipv4, "UDP")} == {
        *udp_ports,
        *range(30001, 30006),
    }


def test_nothing_private_answers_while_the_vm_joins(history: History) -> None:
    closed = set(Survey(history.scene).having(Claim.CLOSED))
    assert sorted(map(str, history.answered_during_join & closed)) == []
    # The watch has seen the proxy start.
    assert Attempt(STRANGER, history.scene.network.address("vm"), "TCP", 80) in history.answered_during_join


def test_commands_say_what_they_make_public(history: History) -> None:
    assert "internet" not in history.early_warnings
    closing = re.findall(r"internet.* `orchestra exposure private -n (\S+) (\S+)`", history.late_warnings)
    listing = read_listing(history.scene)
    public = {each.object for each in listing.openings if "vm" in each.public_at and each.is_of_owner}
    chosen = {"default/ingress/chosen-public", "cloud/service/shared-ports"}
    # The port of `photos` would be public if its pod moved to the VM.
    assert sorted(map("/".join, closing)) == sorted({*public, "cloud/service/photos-ports"} - chosen)
    assert "can reach its node port at the node vm" in history.late_warnings
    assert "can reach gateway.example.org at the node vm" in history.late_warnings


@contextlib.contextmanager
def choosing(scene: Scene, choice: str, namespace: str, *names: str) -> Iterator[None]:
    scene.cli("exposure", choice, "-n", namespace, *names)
    try:
        yield
    finally:
        scene.cli("exposure", "default", "-n", namespace, *names)


def test_the_owner_opens_and_closes_objects(scene: Scene) -> None:
    opened = ("ingress/early-private", "service/early", "service/proxied", "daemonset/on-host")
    closed = ("ingress/late", "httproute/gateway", "service/late", "daemonset/late")
    with (
        choosing(scene, "public", "default", *opened),
        choosing(scene, "public", "home", "service/files-ports"),
        choosing(scene, "private", "default", *closed),
        choosing(scene, "private", "cloud", "service/blog-ports", "ingress/blog"),
    ):
        # The choices outlast the next deployment of the same files.
        assert "internet" not in applications.create_late(scene)
        listing = agreed_survey(scene).listing
    assert listing.public_hosts("vm") == {"early.home.arpa", "password.example.org", "chosen.home.arpa"}
    assert listing.public_ports("vm") == {
        *(f"default/{each}" for each in opened[1:]),
        "home/service/files-ports",
        "cloud/service/shared-ports",
    }
    listing = agreed_survey(scene).listing
    assert (listing.public_hosts("vm"), listing.public_ports("vm")) == (PUBLIC_HOSTS, PUBLIC_PORTS)


def test_a_hand_written_endpoint_at_a_proxy_opens_no_private_name(scene: Scene) -> None:
    """The endpoint is the Pi's address in its pods' range, which only the Pi's own report names."""
    gateway = str(ip_network(scene.read("node", "pi")["spec"]["podCIDR"])[1])
    ports = [{"name": "main", "port": 80, "nodePort": 30006}]
    relay = applications.node_port("relay", 0, selector={}, ports=ports, ipFamilyPolicy="SingleStack")
    endpoints = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "relay", "labels": {"kubernetes.io/service-name": "relay"}},
        "addressType": "IPv4",
        "ports": [{"name": "main", "port": 80}],
        "endpoints": [{"addresses": [gateway]}],
    }
    applications.apply(scene, endpoints, relay, applications.node_port("control", 30007))
    try:
        control = Attempt(STRANGER, scene.network.address("vm"), "TCP", 30007)
        relayed = control._replace(port=30006, host="early.home.arpa")
        at_home = relayed._replace(client=TV, address=scene.network.address("pi"))
        wait_for_answers(scene.network, {control, at_home}, silent={relayed})
        assert "default/service/relay" not in read_listing(scene).public_ports("vm")
    finally:
        scene.cli("delete", "service/relay", "service/control", "endpointslice/relay")


@contextlib.contextmanager
def admitting(scene: Scene, verb: str, *networks: str) -> Iterator[None]:
    scene.cli("exposure", verb, *networks)
    try:
        yield
    finally:
        scene.cli("exposure", verb, "--remove", *networks)


def test_trusted_and_routed_networks(scene: Scene) -> None:
    """Each machine is admitted in one IP family only, and neither list grants what the other does."""
    trusted = scene.addresses(STRANGER)[0], scene.addresses(NEIGHBOUR)[1]
    routed = scene.addresses(NEIGHBOUR)[0], scene.addresses(TV)[1]
    with admitting(scene, "trust", *trusted), admitting(scene, "route", *routed):
        survey = agreed_survey(scene)
    ipv4, ipv6 = scene.addresses("vm")
    cluster_ipv4, cluster_ipv6 = scene.read("service", "early")["spec"]["clusterIPs"]
    admitted = {
        Attempt(STRANGER, ipv4, "TCP", 8001),
        Attempt(NEIGHBOUR, ipv6, "TCP", 80, "early.home.arpa"),
        Attempt(NEIGHBOUR, cluster_ipv4, "TCP", 80),
        Attempt(TV, cluster_ipv6, "UDP", 80),
    }
    assert admitted <= set(survey.having(Claim.ANSWERS))
    assert admitted <= set(agreed_survey(scene).having(Claim.CLOSED))


def test_a_vpn_client_gets_everything_through_its_tunnel_only(scene: Scene) -> None:
    with new_client(scene, "laptop") as laptop:
        survey = agreed_survey(scene)
        gateways = (laptop.dns_server, *until(lambda: laptop.resolve("early.home.arpa", "AAAA")))
        hosts = {each.host for each in survey.listing.of_type("HOST") if 80 in each.ports}
        routes = [each for each in survey.routes if each.host in hosts]
        inner = [each for each in inventory.inner_ports(scene) if each.is_application and not each.node]
        expected = {Attempt("laptop", *each.listener) for each in inner}
        for gateway in gateways:
            expected |= {Attempt("laptop", gateway, "TCP", 80, each.name, each.path) for each in routes}
            expected |= {Attempt("laptop", gateway, "TCP", port) for port in (80, 443)}
        # The gateway's address has no other port of the VM, and outside the tunnel the laptop is a stranger.
        ports = (each for each in survey.ports if each[1] not in (53, 80, 443))
        closed = {Attempt("laptop", gateway, *port) for port in ports for gateway in gateways}
        vm = scene.network.address("vm")
        closed |= {
            it._replace(client="laptop") for it in survey.having(Claim.CLOSED) if it[:2] == (STRANGER, vm)
        }
        wait_for_answers(scene.network, expected, closed)
    scene.cli("vpn", "remove", "laptop")


def restart_agent(scene: Scene, node: str) -> None:
    """Starts an agent, and waits until it has applied a change that was made while it was away."""
    with choosing(scene, "private", "default", "service/late"):
        scene.start_agent(node)
        late = Attempt(STRANGER, scene.network.public_address(node), "TCP", 30003)
        proxied = late._replace(address=scene.addresses(node)[1], protocol="UDP", port=8004)
        wait_for_answers(scene.network, {proxied}, silent={late})
    wait_for_answers(scene.network, {late})


@contextlib.contextmanager
def nothing_private_answers(scene: Scene, node: str) -> Iterator[None]:
    """Tries the node's private ports and host names, pods and cluster IPs all the time during the block."""
    survey = agreed_survey(scene)
    own = {scene.network.public_address(node), scene.addresses(node)[1]}
    beside = NEIGHBOUR if node == "vm" else TV
    inner = {Attempt(beside, *each.listener) for each in inventory.inner_ports(scene) if not each.node}
    closed = [
        each
        for each in survey.having(Claim.CLOSED)
        if each in inner
        or (each.client == STRANGER and each.address in own and (not each.host or each.port == 80))
    ]
    public = {Attempt(STRANGER, address, "TCP", 80, "late.example.org") for address in own}
    with watching(scene.network, [*closed, *public]) as answered:
        yield
    assert sorted(map(str, answered ^ public)) == []
    agreed_survey(scene)


@pytest.mark.parametrize("node", [NODES[0], pytest.param(NODES[1], marks=pytest.mark.exhaustive)])
def test_nothing_private_answers_while_an_agent_restarts(scene: Scene, node: str) -> None:
    with nothing_private_answers(scene, node):
        for number in (signal.SIGTERM, signal.SIGKILL):
            scene.stop(node, number)
            restart_agent(scene, node)


@pytest.mark.exhaustive
@pytest.mark.parametrize("reboots", [False, True])
def test_nothing_private_answers_while_an_agent_restarts_without_a_master(
    scene: Scene, reboots: bool
) -> None:
    proxied = Attempt(STRANGER, scene.addresses("vm")[1], "UDP", 8004)
    with nothing_private_answers(scene, "vm"):
        if reboots:
            scene.cut_power("vm")
            scene.run("vm", "nft", "flush", "ruleset")
        else:
            scene.stop(master_on("vm"))
            scene.stop("vm", signal.SIGKILL)
        scene.start_agent("vm")
        wait_for_answers(scene.network, {proxied})
        scene.start_master("vm", *MASTER_FLAGS)
        until(lambda: all(map(is_ready, scene.read("nodes")["items"])))


@pytest.mark.exhaustive
def test_no_other_port_answers(scene: Scene) -> None:
    """Shows that `inventory` misses no port. It goes in steps, so that connection tracking does not overflow."""
    survey = agreed_survey(scene)
    for address in scene.addresses("vm"):
        control = Attempt(STRANGER, address, "TCP", 80)
        for first in range(1, 1 << 16, 4096):
            numbers = range(first, min(first + 4096, 1 << 16))
            unknown = {control._replace(port=each) for each in numbers if ("TCP", each) not in survey.ports}
            wait_for_answers(scene.network, {control}, unknown)

"""Who reaches the ports of a pod that shares its machine's network. The switch is the neighbour on the LAN.

The nodes lack a pod network: `root` has no nft, `user` no slirp4netns, and `denied` and `docker` no namespaces.
"""

import signal
import socket
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from orchestra.objects.network.published_ports import HOST_IP, HOST_PORTS_CLASS
from scripts.harness.network import CENTRE
from tests.integration.clusters import PATIENT
from tests.integration.netns_cluster import until
from tests.integration.network.handicaps import AS_IN_DOCKER, NO_NAMESPACES, NO_PROGRAMS, NOBODY
from tests.integration.network.lan import Lan, pod, service
from tests.needs import needs_pod_network

pytestmark = needs_pod_network

GUARDED = ("root", "user", "denied")
THROUGH = {
    "root": NO_PROGRAMS,
    "user": (*NO_PROGRAMS, *NOBODY),
    "denied": (*NOBODY, *NO_NAMESPACES),
    "docker": (*NOBODY, *AS_IN_DOCKER),
}
# Serves TCP and UDP from BASE on: at 0.0.0.0, at ::, and at the node's address. BASE + 3 tells the port that a
# socket has got from listen(2) alone. The sockets are made in a thread, and PORT is the last.
_SERVER = """
import os, socket, threading
def serve(server, text):
    while server.type == socket.SOCK_DGRAM: server.sendto(text, server.recvfrom(9)[1])
    while True:
        with server.accept()[0] as client: client.send(text)
def start(host, port, kind, text=b"pod"):
    server = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, kind)
    if port: server.bind((host, port))
    if kind == socket.SOCK_STREAM: server.listen()
    threading.Thread(target=serve, args=(server, text)).start()
    return server.getsockname()[1]
def main(base):
    for offset, host in enumerate(("0.0.0.0", "::", os.environ["HOST"])):
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM): start(host, base + offset, kind)
    start("0.0.0.0", base + 3, socket.SOCK_STREAM, b"%d" % start("", 0, socket.SOCK_STREAM))
    start("0.0.0.0", int(os.environ["PORT"]), socket.SOCK_STREAM)
thread = threading.Thread(target=main, args=(int(os.environ["BASE"]),))
thread.start()
threading.Event().wait()
"""
Target = tuple[str, int, socket.SocketKind]


def server(name: str, node: str, base: int, **container: Any) -> dict[str, Any]:
    env = [{"name": "BASE", "value": str(base)}]
    return pod(name, node, name, command=["python3", "-c", _SERVER], env=env, **container)


def start_agent(lan: Lan, node: str, *flags: str) -> None:
    lan.start_agent(node, "--stop-pods", *flags, root=node == "root", through=THROUGH[node])


def ipv6_of(node: str) -> str:
    return f"fd77::{GUARDED.index(node) + 2}"


@pytest.fixture(scope="module")
def lan(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lan]:
    with Lan(tmp_path_factory.mktemp("lan"), ("m", *THROUGH)) as found:
        found.run(CENTRE, "ip", "address", "add", "fd77::1/64", "dev", "bridge", "nodad")
        found.start_master(PATIENT)
        for node in GUARDED:
            found.run(node, "ip", "address", "add", f"{ipv6_of(node)}/64", "dev", "eth0", "nodad")
            start_agent(found, node)
        found.wait_for_nodes(len(GUARDED))
        found.apply(*(server(node, node, 7000) for node in GUARDED))
        found.orchestra("m", "wait", "--for=condition=Ready", "--timeout=120s", "pods", "--all")
        yield found


def ask(lan: Lan, machine: str, target: Target, timeout_s: float = 0.1) -> str:
    """Returns what a port answers. A TCP port that accepts and says nothing counts as open too."""
    host, port, kind = target
    with lan.on(machine), socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, kind) as client:
        client.settimeout(timeout_s)
        if client.connect_ex((host, port)):
            return ""
        try:
            if kind == socket.SOCK_DGRAM:
                client.send(b"?")
            return client.recv(100).decode()
        except OSError:
            return "" if kind == socket.SOCK_DGRAM else "open"


def until_open(lan: Lan, machine: str, target: Target) -> str:
    return until(lambda: ask(lan, machine, target, 1), lambda said: said not in ("", "open"))


def tcp(lan: Lan, node: str, port: int) -> Target:
    return lan.network.address(node), port, socket.SOCK_STREAM


@pytest.mark.parametrize("node", GUARDED)
def test_the_cluster_reaches_every_port_and_a_neighbour_none(lan: Lan, node: str) -> None:
    address = lan.network.address(node)
    declared = lan.get("m", "pod", node)["status"]["containerStatuses"][0]["ports"][0]["hostPort"]
    unbound = int(until_open(lan, node, tcp(lan, node, 7003)))
    kinds = (socket.SOCK_STREAM, socket.SOCK_DGRAM)
    targets = [(address, port, kind) for port in (7000, 7001, 7002) for kind in kinds]
    targets += [tcp(lan, node, declared), tcp(lan, node, unbound)]
    for machine in GUARDED:
        assert {until_open(lan, machine, each) for each in targets} == {"pod"}
    for kind in kinds:
        assert until_open(lan, node, ("127.0.0.1", 7000, kind)) == until_open(lan, node, ("::1", 7001, kind))
        targets.append((ipv6_of(node), 7001, kind))
    assert [each for each in targets if ask(lan, CENTRE, each)] == []


@pytest.mark.parametrize("node", ["root", "denied"])
def test_only_what_is_published_opens_and_it_closes_again(lan: Lan, node: str) -> None:
    def published(name: str, port: int, host_ip: str = "") -> dict[str, Any]:
        made = service(f"{node}-{name}", f"more-{node}", port, type="LoadBalancer")
        made["spec"] |= {"loadBalancerClass": HOST_PORTS_CLASS, "ports": [{"port": port}]}
        made["metadata"]["annotations"] = {HOST_IP: host_ip} if host_ip else {}
        return made

    base = 7100 + 10 * GUARDED.index(node)
    ports = [{"name": "main", "containerPort": base + 9, "hostPort": base + 9}]
    on_host = server(f"host-{node}", node, base + 100)
    on_host["spec"]["hostNetwork"] = True
    lan.apply(server(f"more-{node}", node, base, ports=ports), on_host)
    until_open(lan, CENTRE, tcp(lan, node, base + 9))
    until_open(lan, CENTRE, tcp(lan, node, base + 100))
    until_open(lan, CENTRE, (ipv6_of(node), base + 101, socket.SOCK_DGRAM))

    node_port = service(f"{node}-port", f"more-{node}", 7500, type="NodePort")
    lan.apply(published("local", base + 1, "127.0.0.1"), published("all", base), node_port)
    until_open(lan, CENTRE, tcp(lan, node, base))
    number = lan.get("m", "service", f"{node}-port")["spec"]["ports"][0]["nodePort"]
    until_open(lan, CENTRE, tcp(lan, "user", number))
    assert not ask(lan, CENTRE, tcp(lan, node, base + 1))
    assert not ask(lan, CENTRE, (lan.network.address(node), base, socket.SOCK_DGRAM))

    lan.stop(node, signal.SIGKILL)
    start_agent(lan, node)
    lan.orchestra("m", "delete", "service", f"{node}-all")
    until(lambda: not ask(lan, CENTRE, tcp(lan, node, base)))
    until_open(lan, "user", tcp(lan, node, base))


def test_a_new_node_is_admitted_and_one_that_cannot_close_ports_serves_none(lan: Lan) -> None:
    assert not any(ask(lan, "docker", tcp(lan, node, 7000)) for node in GUARDED)
    start_agent(lan, "docker")
    for node in GUARDED:
        until_open(lan, "docker", tcp(lan, node, 7000))
        until_open(lan, "docker", (lan.network.address(node), 7000, socket.SOCK_DGRAM))
    lan.apply(server("docker", "docker", 7000))
    until(lambda: lan.orchestra("m", "logs", "docker"), lambda said: "only at a loopback address" in said)
    assert not ask(lan, CENTRE, tcp(lan, "docker", 7000))


def test_status_names_a_pod_that_has_started_without_a_guard(lan: Lan) -> None:
    def status() -> str:
        try:
            return lan.orchestra("m", "status")
        except subprocess.CalledProcessError as unhealthy:
            return unhealthy.stdout

    lan.stop("root", signal.SIGKILL)
    start_agent(lan, "root", "--network=host")
    lan.apply(server("open", "root", 7600))
    until_open(lan, CENTRE, tcp(lan, "root", 7600))
    lan.orchestra("m", "wait", "--for=condition=Ready", "--timeout=120s", "pod/open")
    lan.stop("root", signal.SIGKILL)
    start_agent(lan, "root")
    until(status, lambda said: "unpublished ports of these pods: default/open" in " ".join(said.split()))
    lan.orchestra("m", "delete", "pod", "open")
    until(status, lambda said: "unpublished ports" not in said)


def test_a_running_pod_is_stopped_by_a_policy_that_its_node_cannot_enforce(lan: Lan) -> None:
    lan.apply(server("selected", "root", 7400))
    until_open(lan, "user", tcp(lan, "root", 7400))
    spec = {"podSelector": {"matchLabels": {"app": "selected"}}}
    lan.apply(
        {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": {"name": "a"},
            "spec": spec,
        }
    )
    status = until(lambda: lan.get("m", "pod", "selected")["status"], lambda seen: seen["phase"] == "Failed")
    assert status["reason"] == "PolicyNotEnforced"
    until(lambda: not ask(lan, "user", tcp(lan, "root", 7400)))

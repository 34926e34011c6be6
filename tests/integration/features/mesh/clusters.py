"""Observes the mesh of a SitesCluster."""

import json
import socket
import subprocess
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from ipaddress import IPv4Address, IPv4Network
from itertools import permutations

from orchestra.objects.network.sites import MESH_PORT
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import POD_PORT, SitesCluster
from tests.waiting import DEADLINE_SECONDS

PAYLOAD = b"a payload that must not be seen between the sites"
DATAGRAM_PORT = 4000
POD_RANGE = IPv4Network("10.244.0.0/16")


def status(cluster: SitesCluster) -> dict:
    """Returns the output of `orchestra mesh status`, which exits with 1 if a path is down."""
    try:
        return json.loads(cluster.cli("mesh", "status", "-o", "json"))
    except subprocess.CalledProcessError as error:
        return json.loads(error.output or "{}")


def doctor(cluster: SitesCluster) -> str:
    """Returns the output of `orchestra doctor`, which exits with 1 if it finds a problem."""
    try:
        return cluster.cli("doctor")
    except subprocess.CalledProcessError as error:
        return error.output


def addresses(cluster: SitesCluster, node: str) -> dict[str, str]:
    """Returns a node's first address of each type."""
    listed = cluster.read("node", node)["status"]["addresses"]
    return {each["type"]: each["address"] for each in reversed(listed)}


def members(cluster: SitesCluster) -> dict[str, dict]:
    return {member["name"]: member for member in status(cluster)["members"]}


def paths(cluster: SitesCluster) -> dict[tuple[str, str], dict]:
    return {(name, path["member"]): path for name, each in members(cluster).items() for path in each["paths"]}


def wait_for_kinds(
    cluster: SitesCluster, kinds: Mapping[tuple[str, str], str]
) -> dict[tuple[str, str], dict]:
    """Waits until both nodes of each pair report the kind of path."""
    wanted = {**kinds, **{(other, one): kind for (one, other), kind in kinds.items()}}

    def found() -> dict:
        current = paths(cluster)
        return {pair: current[pair]["kind"] for pair in wanted}

    until(found, lambda each: each == wanted, what=f"the paths {dict(kinds)}")
    return paths(cluster)


def wait_for_pods_to_connect(cluster: SitesCluster, pods: Mapping[str, str]) -> None:
    """Waits until each pod reaches each other pod, which sees its real address."""
    for client, server in permutations(pods, 2):
        until(
            lambda client=client, server=server: cluster.greeting(client, pods[server]),
            lambda found, client=client, server=server: found == [server, pods[client]],
            what=f"a connection from {client} to {server}",
        )


@contextmanager
def connected(cluster: SitesCluster, pod: str, host: str, port: int = POD_PORT) -> Iterator[socket.socket]:
    """Opens a connection from a pod to another pod's echo server."""
    with cluster.in_pod(pod):
        connection = socket.create_connection((host, port), DEADLINE_SECONDS)
    with connection:
        assert connection.recv(100).endswith(b"\n")
        yield connection


def echo(connection: socket.socket, repeats: int = 200) -> None:
    """Sends enough copies of PAYLOAD for several full-size packets, and waits until they have come back."""
    sent = PAYLOAD * repeats
    connection.sendall(sent)
    received = b""
    while len(received) < len(sent):
        received += (chunk := connection.recv(65536))
        assert chunk, "the connection was closed"
    assert received == sent


@contextmanager
def sending_datagrams(cluster: SitesCluster, pod: str, *hosts: str) -> Iterator[None]:
    """Sends PAYLOAD from a pod to each host every 20 ms, whether or not there is a path."""
    with cluster.in_pod(pod):
        sender = socket.socket(type=socket.SOCK_DGRAM)
    stop = threading.Event()

    def send() -> None:
        while not stop.wait(0.02):
            for host in hosts:
                sender.sendto(PAYLOAD, (host, DATAGRAM_PORT))

    thread = threading.Thread(target=send)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
        sender.close()


def unencrypted(packets: list[bytes]) -> list[str]:
    """Describes the captured packets that are neither WireGuard nor a connection to a master."""
    found = []
    for packet in packets:
        source, destination = IPv4Address(packet[12:16]), IPv4Address(packet[16:20])
        # An ICMP error quotes the packet that has caused it.
        inner = packet[28:] if packet[9] == socket.IPPROTO_ICMP and packet[20] in (3, 11) else packet
        ports = {int.from_bytes(inner[20:22], "big"), int.from_bytes(inner[22:24], "big")}
        is_later_fragment = int.from_bytes(inner[6:8], "big") & 0x1FFF
        is_wireguard = inner[9] == socket.IPPROTO_UDP and (MESH_PORT in ports or is_later_fragment)
        is_control = inner[9] == socket.IPPROTO_TCP and ports & {7070, 7071}
        # An agent sends an empty datagram to its router's discard port, to learn the router's MAC address.
        if inner[9] == socket.IPPROTO_UDP and 9 in ports and len(inner) == 28:
            continue
        if (
            PAYLOAD in packet
            or source in POD_RANGE
            or destination in POD_RANGE
            or not (is_wireguard or is_control)
        ):
            found.append(f"protocol {packet[9]} from {source} to {destination}, ports {ports}")
    return found

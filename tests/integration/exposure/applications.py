"""The applications that the owner creates before and after the VM joins."""

import json
import os
import sys
from typing import Final

from orchestra.objects.exposure.verdicts import EXPOSURE
from tests.integration.features.vpn.clients import command, ingress
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import POD_PORT, SitesCluster, is_ready

Manifest = dict[str, object]

# Answers HTTP and datagrams at one port, in both IP families.
_SERVER: Final = f"""
import _thread, os, socket
def serve(client):
    with client:
        try:
            if client.recv(4096): client.sendall(b"HTTP/1.0 200 OK\\r\\n\\r\\n")
        except OSError as error: print(error)
def echo(datagrams):
    while True: datagrams.sendto(*datagrams.recvfrom(512))
address = "::", int(os.environ.get("PORT", {POD_PORT}))
datagrams = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
datagrams.bind(address)
_thread.start_new_thread(echo, (datagrams,))
server = socket.create_server(address, family=socket.AF_INET6, dualstack_ipv6=True, backlog=1024)
while True: _thread.start_new_thread(serve, (server.accept()[0],))
"""
_PROTOCOLS: Final = ("TCP", "UDP")


def _metadata(name: str, choice: str) -> Manifest:
    return {"name": name, "annotations": {EXPOSURE: choice} if choice else {}}


def daemon_set(name: str, host_port: int, *, host_network: bool = False) -> Manifest:
    port = host_port if host_network else POD_PORT
    container = {
        "name": "main",
        "command": [os.path.realpath(sys.executable), "-ISc", _SERVER],
        "ports": [{"containerPort": port, "hostPort": host_port, "protocol": each} for each in _PROTOCOLS],
    }
    pod = {"terminationGracePeriodSeconds": 1, "hostNetwork": host_network, "containers": [container]}
    labels = {"app": name}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    return {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": name}, "spec": spec}


def node_port(name: str, number: int, choice: str = "", **spec: object) -> Manifest:
    """Returns a Service for the pods of the DaemonSet `early`, with the node port in both protocols."""
    ports = [
        {"name": port_name, "protocol": protocol, "port": 80, "targetPort": POD_PORT, "nodePort": number}
        for port_name, protocol in zip(("main", "datagrams"), _PROTOCOLS, strict=True)
    ]
    defaults = {"type": "NodePort", "ipFamilyPolicy": "RequireDualStack", "selector": {"app": "early"}}
    spec = {**defaults, "ports": ports, **spec}
    return {"apiVersion": "v1", "kind": "Service", "metadata": _metadata(name, choice), "spec": spec}


def route(name: str, host: str, choice: str = "", path: str = "/") -> Manifest:
    return {**ingress(name, host, {path: "early"}), "metadata": _metadata(name, choice)}


def route_with_password(name: str, host: str) -> list[Manifest]:
    prefix = "nginx.ingress.kubernetes.io"
    metadata = {"name": name, "annotations": {f"{prefix}/auth-type": "basic", f"{prefix}/auth-secret": name}}
    users = {"auth": "ada:$5$salt$Gcm6FsVtF/Qa77ZKD.iwsJlCVPY0XSMgLJL0Hnww/c1"}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": users}
    return [secret, {**route(name, host), "metadata": metadata}]


def gateway_with_route(name: str, *hosts: str) -> list[Manifest]:
    """The nodes do not share the Gateway's port, so its Service leads to another port of the proxy."""
    head = {"apiVersion": "gateway.networking.k8s.io/v1", "metadata": {"name": name}}
    listeners = [{"name": "main", "port": 8000, "protocol": "HTTP"}]
    rules = [{"backendRefs": [{"name": "early", "port": 80}]}]
    routes = {"parentRefs": [{"name": name}], "hostnames": hosts, "rules": rules}
    return [
        {**head, "kind": "Gateway", "spec": {"gatewayClassName": "orchestra", "listeners": listeners}},
        {**head, "kind": "HTTPRoute", "spec": routes},
    ]


def compose_service(port: int, node: str, **extension: str) -> Manifest:
    return {
        "image": "server:1",
        "restart": "always",
        "stop_grace_period": "1s",
        "ports": [f"{port}:{POD_PORT}/{each.lower()}" for each in _PROTOCOLS],
        "x-orchestra": {"node": node, **extension},
    }


def apply(cluster: SitesCluster, *manifests: Manifest) -> str:
    """Returns what the command has printed to stderr."""
    path = cluster.directory / "applied.json"
    path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": manifests}))
    return _run(cluster, "apply", "-f", str(path))


def compose_up(cluster: SitesCluster, project: str, **services: Manifest) -> str:
    """Returns what the command has printed to stderr."""
    path = cluster.directory / f"{project}.yaml"
    path.write_text(json.dumps({"name": project, "services": services}))
    return _run(cluster, "compose", "-f", str(path), "up", "-d")


def _run(cluster: SitesCluster, *words: str) -> str:
    result = command(cluster, *words)
    assert result.code == 0, result.err
    return result.err


def wait_for_pods(cluster: SitesCluster, node: str, count: int) -> None:
    """Waits until a node has so many ready pods, including its proxy."""

    def ready() -> list[str]:
        pods = cluster.read("pods", "-A", f"--field-selector=spec.nodeName={node}")["items"]
        return [each["metadata"]["name"] for each in pods if is_ready(each)]

    until(ready, lambda names: len(names) == count)


def push_server(cluster: SitesCluster) -> None:
    """Pushes the image of `compose_service`."""
    folder = cluster.directory / "server"
    folder.mkdir()
    (folder / "main.py").write_text(_SERVER)
    cluster.cli("push", str(folder), "server:1")


def create_early(cluster: SitesCluster, node: str = "pi") -> str:
    """Creates what the owner has before the VM joins. Returns the commands' warnings."""
    push_server(cluster)
    warnings = apply(
        cluster,
        daemon_set("early", 9001),
        daemon_set("on-host", 9003, host_network=True),
        node_port("early", 30001),
        # The agent itself serves this one, because the kernel does not translate between IP families.
        node_port("proxied", 30002, ipFamilyPolicy="SingleStack", ipFamilies=["IPv6"]),
        node_port("pooled", 30005, type="LoadBalancer", ipFamilyPolicy="SingleStack"),
        route("early", "early.example.org"),
        route("early-private", "early.home.arpa"),
        route("any-host", "", path="/any"),
    )
    files = compose_service(8001, node, host="files.home.arpa")
    return warnings + compose_up(cluster, "home", files=files)


def create_late(cluster: SitesCluster) -> str:
    """Creates what the owner adds after the VM has joined. Returns the commands' warnings."""
    warnings = apply(
        cluster,
        daemon_set("late", 9002),
        node_port("late", 30003),
        node_port("chosen-private", 30004, "private"),
        route("late", "late.example.org"),
        route("late-private", "late.home.arpa"),
        route("chosen-private", "chosen.example.org", "private"),
        route("chosen-public", "chosen.home.arpa", "public"),
        *gateway_with_route("gateway", "gateway.example.org", "gateway.home.arpa"),
        *route_with_password("password", "password.example.org"),
    )
    return warnings + compose_up(
        cluster,
        "cloud",
        blog=compose_service(8002, "vm", host="blog.example.org"),
        photos=compose_service(8003, "pi"),
        shared=compose_service(8004, "pi", exposure="public"),
        admin=compose_service(8005, "vm", exposure="private"),
    )

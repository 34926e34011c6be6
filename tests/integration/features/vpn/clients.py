"""Runs the real wg-quick with the configurations that `orchestra vpn add` prints, on machines of a test network."""

import asyncio
import contextlib
import http.client
import io
import os
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import dns.message
import dns.query
import pytest
import yaml

from orchestra.base.addresses import host_port
from orchestra.cli.invocation import Invocation
from orchestra.cli.main import parse_command_line
from scripts.harness.released_code import is_released_code_running
from scripts.site_network.layout import Lan
from tests.integration.clusters import PATIENT_COMMAND
from tests.integration.netns_cluster import ORCHESTRA, until
from tests.integration.sites_cluster import POD_PORT, SitesCluster, is_ready
from tests.waiting import DEADLINE_SECONDS

SERVICE_PORT = 80
CAFE = Lan("cafe", ["laptop", "phone"], "192.168.7.0/24")
# How long a packet that must be dropped is waited for.
SILENCE_SECONDS = 0.3
_WEB_SERVER = r"""
import http.server, os, socketserver, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/echo":
            self.wfile.write(b"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n")
            while data := self.rfile.read1(): self.wfile.write(data)
        else:
            self.wfile.write(f"HTTP/1.0 200 OK\r\n\r\n{sys.argv[2]} {self.headers['x-real-ip']}".encode())
socketserver.ThreadingTCPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
"""


class Result(NamedTuple):
    code: int
    out: str
    err: str


def command(cluster: SitesCluster, *words: str, token: str = "") -> Result:
    """Runs an `orchestra` command as the administrator, or as the user with this token."""
    out = io.StringIO()
    err = io.StringIO()
    flags = [PATIENT_COMMAND, f"--server={host_port(cluster.network.address(cluster.first_master), 7070)}"]
    if token:
        authority = cluster.directory / "authority.pem"
        authority.write_text(cluster.cli("cluster", "authority"))
        flags += [f"--token={token}", f"--certificate-authority={authority}"]
    if is_released_code_running():
        line = cluster.within(cluster.first_master, sys.executable, "-P", "-c", ORCHESTRA, *flags, *words)
        done = subprocess.run(line, capture_output=True, text=True, check=False)
        return Result(done.returncode, done.stdout, done.stderr)

    def on_machine() -> int:
        with cluster.network.entered(cluster.first_master):
            line = parse_command_line([*flags, *words], out=out, err=err)
            return asyncio.run(line.run()) if isinstance(line, Invocation) else line

    with ThreadPoolExecutor(1) as thread:
        return Result(thread.submit(on_machine).result(), out.getvalue(), err.getvalue())


def create_user(cluster: SitesCluster, name: str, *flags: str) -> str:
    """Creates a user who may add VPN clients, and returns the user's token."""
    printed = yaml.safe_load(cluster.cli("user", "create", name, *flags))
    cluster.cli("create", "clusterrolebinding", f"vpn-{name}", "--clusterrole=vpn-user", f"--user={name}")
    return str(printed["contexts"][name]["token"])


def service(name: str, app: str, **spec: Any) -> dict[str, Any]:
    ports = [{"name": "main", "port": SERVICE_PORT, "targetPort": POD_PORT}]
    spec = {"selector": {"app": app}, "ports": ports, **spec}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def grant(user: str, *services: str) -> list[dict[str, Any]]:
    """Returns a Role and its binding, with which a user may connect to these Services."""
    head = {"apiVersion": "rbac.authorization.k8s.io/v1", "metadata": {"name": user}}
    rule = {
        "apiGroups": [""],
        "resources": ["services/proxy"],
        "verbs": ["create"],
        "resourceNames": services,
    }
    reference = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": user}
    return [
        {**head, "kind": "Role", "rules": [rule]},
        {**head, "kind": "RoleBinding", "roleRef": reference, "subjects": [{"kind": "User", "name": user}]},
    ]


class Laptop:
    """A machine whose tunnel is up."""

    def __init__(self, cluster: SitesCluster, machine: str, path: Path, resolver_lines: list[str]) -> None:
        self._run = cluster.run
        self.device = path.stem
        self._network = cluster.network
        self._machine = machine
        self.fields = dict(line.split(" = ") for line in path.read_text().splitlines() if " = " in line)
        self.address = self.fields["Address"].partition("/")[0]
        # The lines for resolv.conf that wg-quick has passed to resolvconf.
        self.resolver_lines = resolver_lines
        self.dns_server = resolver_lines[0].removeprefix("nameserver ")

    def shake_hands_again(self) -> None:
        """Drops the session with a gateway that has rebooted. WireGuard would do that after 15 seconds."""
        for state in ("down", "up"):
            self._run(self._machine, "ip", "link", "set", self.device, state)
        for cidr in self.fields["AllowedIPs"].split(", "):
            self._run(self._machine, "ip", "route", "replace", cidr, "dev", self.device)

    def connect(self, host: str, port: int = SERVICE_PORT, seconds: float = 1.0) -> socket.socket:
        with self._network.entered(self._machine):
            return socket.create_connection((host, port), seconds)

    def greeting(self, host: str, port: int = SERVICE_PORT, seconds: float = 1.0) -> list[str]:
        """Returns [answering pod, source address that it sees], or [] on a failure."""
        try:
            with self.connect(host, port, seconds) as connection:
                return connection.recv(100).decode().split()
        except OSError:
            return []

    def is_refused(self, host: str, port: int = SERVICE_PORT) -> bool:
        """Returns whether the gateway refuses a connection. Unlike silence, that proves that the tunnel works."""
        try:
            self.connect(host, port, DEADLINE_SECONDS).close()
        except ConnectionRefusedError:
            return True
        return False

    def open(self, host: str, port: int = SERVICE_PORT) -> socket.socket:
        """Waits until a pod answers, and returns a connection to it."""
        until(lambda: self.greeting(host, port))
        connection = self.connect(host, port, DEADLINE_SECONDS)
        connection.recv(100)
        return connection

    def get(self, address: str, name: str, path: str = "/", port: int = 80) -> str | int:
        """Sends a request for a host name. Returns the body if the status is 200, the status, or 0 on a failure."""
        try:
            with contextlib.ExitStack() as stack:
                stream = stack.enter_context(self.connect(address, port, DEADLINE_SECONDS))
                if port == 443:
                    stream = stack.enter_context(_unverified().wrap_socket(stream, server_hostname=name))
                stream.sendall(f"GET {path} HTTP/1.1\r\nHost: {name}\r\n\r\n".encode())
                response = stack.enter_context(http.client.HTTPResponse(stream))
                response.begin()
                return response.read().decode() if response.status == 200 else response.status
        except OSError:
            return 0

    def resolve(self, name: str, record_type: str = "A", *, tcp: bool = False) -> list[str]:
        ask = dns.query.tcp if tcp else dns.query.udp
        with self._network.entered(self._machine):
            reply = ask(dns.message.make_query(name, record_type), self.dns_server, timeout=DEADLINE_SECONDS)
        return [str(record) for rrset in reply.answer for record in rrset]


def _unverified() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def echoes(connection: socket.socket, seconds: float = DEADLINE_SECONDS) -> bool:
    """Returns whether an open connection to a pod still carries data."""
    connection.settimeout(seconds)
    try:
        connection.sendall(b"x")
        return bool(connection.recv(100))
    except OSError:
        return False


@contextlib.contextmanager
def connected(cluster: SitesCluster, machine: str, config: str) -> Iterator[Laptop]:
    """Runs `wg-quick up` with an unchanged configuration, and `wg-quick down` at the end."""
    folder = cluster.directory / f"{machine}-wg"
    folder.mkdir(exist_ok=True)
    # The file's name becomes that of the device, and of wireguard-go's socket, which all machines share.
    path = folder / f"{machine[:6]}{os.urandom(4).hex()}.conf"
    path.touch(0o600)
    path.write_text(config)
    # The real resolvconf would change the DNS settings of the machine that runs the tests.
    resolvconf = folder / "resolvconf"
    resolvconf.write_text(f'#!/bin/sh\n[ "$1" != -a ] || cat > {folder}/resolv.conf\n')
    resolvconf.chmod(0o755)

    def wg_quick(verb: str) -> None:
        environment = {"PATH": f"{folder}:{os.environ['PATH']}"}
        with (folder / "log").open("a") as log:
            words = cluster.within(machine, "wg-quick", verb, str(path))
            code = subprocess.run(words, env=environment, stdout=log, stderr=log, check=False).returncode
        assert code == 0, (folder / "log").read_text()

    wg_quick("up")
    try:
        yield Laptop(cluster, machine, path, (folder / "resolv.conf").read_text().splitlines())
    finally:
        wg_quick("down")


def run_web_app(cluster: SitesCluster, app: str, node: str) -> None:
    """Starts a pod and a Service that answer HTTP with `app` and the client's address, and echo after /echo."""
    pod = cluster.pod(app, node, app)
    pod["spec"]["containers"][0]["command"][2] = _WEB_SERVER
    cluster.apply(pod, service(app, app))


def ingress(name: str, host: str, services: dict[str, str]) -> dict[str, Any]:
    """Returns an Ingress. `services` has the Service of each path."""
    paths = [
        {"path": path, "pathType": "Prefix", "backend": {"service": {"name": each, "port": {"name": "main"}}}}
        for path, each in services.items()
    ]
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {"name": name},
        "spec": {"rules": [{"host": host, "http": {"paths": paths}}]},
    }


def cluster_ip(cluster: SitesCluster, name: str) -> str:
    return str(cluster.read("service", name)["spec"]["clusterIP"])


def run_app(cluster: SitesCluster, app: str, node: str) -> str:
    """Runs a pod and a Service with the name `app`, and returns the pod's address."""
    cluster.apply(cluster.pod(app, node, app), service(app, app))
    pod = until(lambda: cluster.read("pod", app), is_ready)
    until(lambda: cluster.greeting(app, cluster_ip(cluster, app), 80))
    return str(pod["status"]["podIP"])


@contextlib.contextmanager
def new_client(cluster: SitesCluster, machine: str, *flags: str, token: str = "") -> Iterator[Laptop]:
    added = command(cluster, "vpn", "add", machine, *flags, token=token)
    assert added.code == 0, added.err
    with connected(cluster, machine, added.out) as laptop:
        yield laptop


def ingress_policy(*cidrs: str) -> dict[str, object]:
    rules = [{"from": [{"ipBlock": {"cidr": each}}]} for each in cidrs]
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": "ingress"},
        "spec": {"podSelector": {}, "policyTypes": ["Ingress"], "ingress": rules},
    }


def source_ranges(cluster: SitesCluster) -> list[str]:
    return cluster.cli("vpn", "gateway").partition("Source ranges:")[2].replace(",", "").split()


def vpn_leftovers(cluster: SitesCluster, machine: str) -> list[str]:
    listed = cluster.run(machine, "ip", "-br", "link") + cluster.run(machine, "nft", "list", "tables")
    return [line for line in listed.splitlines() if "orchc" in line or "orchestra-vpn" in line]


def assert_cut_off_without_the_table(cluster: SitesCluster, laptop: Laptop, pod: str, pod_ip: str) -> None:
    """Deletes the table on the gateway `vm`, whose agent must be stopped, and tries a pod and the machine."""
    with cluster.network.entered("vm"):
        on_machine = socket.create_server(("", 9000))
    with cluster.in_pod(pod):
        in_pod = socket.socket(type=socket.SOCK_DGRAM)
    with cluster.network.entered("laptop"):
        sender = socket.socket(type=socket.SOCK_DGRAM)
    with on_machine, in_pod, sender:
        in_pod.bind(("", 9000))
        in_pod.settimeout(SILENCE_SECONDS)
        cluster.run("vm", "nft", "delete", *vpn_leftovers(cluster, "vm")[-1].split())
        sender.sendto(b"x", (pod_ip, 9000))
        with pytest.raises(TimeoutError):
            laptop.connect(laptop.dns_server, 9000, SILENCE_SECONDS).close()
        with pytest.raises(TimeoutError):
            in_pod.recv(1)

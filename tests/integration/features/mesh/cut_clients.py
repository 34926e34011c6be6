"""Workloads and clients for the tests in which the link between two sites is cut or slow."""

import contextlib
import http.client
import os
import socket
import struct
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

from orchestra.objects.network.sites import SITE_LABEL
from tests.integration.sites_cluster import POD_PORT, SitesCluster
from tests.waiting import DEADLINE_SECONDS

# A request that takes longer has failed. The Ingress proxy needs 2 s to give up on an endpoint.
REQUEST_SECONDS = 10.0
# Answers a datagram or `GET /` with the pod's name. `GET /add/ROW` appends a row to the file in its argument,
# and `GET /rows` returns that file.
_SERVER = """
import _thread, os, socket, sys
name, port = os.environ["POD"].encode(), int(os.environ["PORT"])
def serve(client):
    with client:
        path, body = client.recv(4096).split()[1], name
        if path.startswith(b"/add/"):
            with open(sys.argv[1], "ab", buffering=0) as rows:
                rows.write(path[5:] + b"\\n"); os.fsync(rows.fileno())
        elif path == b"/rows":
            with open(sys.argv[1], "rb") as rows: body = rows.read()
        client.sendall(b"HTTP/1.0 200 OK\\r\\nContent-Length: %d\\r\\n\\r\\n%s" % (len(body), body))
def serve_udp():
    udp = socket.socket(type=socket.SOCK_DGRAM); udp.bind(("", port))
    while True: udp.sendto(name, udp.recvfrom(100)[1])
_thread.start_new_thread(serve_udp, ())
server = socket.create_server(("", port))
while True: _thread.start_new_thread(serve, server.accept()[:1])
"""


def workload(kind: str, name: str, app: str, site: str) -> dict[str, Any]:
    """A Deployment or a StatefulSet with one pod, which prefers a site but may move to another."""
    container: dict[str, Any] = {
        "name": "main",
        "command": [os.path.realpath(sys.executable), "-ISc", _SERVER, "/data/rows"],
        "ports": [{"name": "main", "containerPort": POD_PORT}],
        "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
    }
    at_site = {"matchExpressions": [{"key": SITE_LABEL, "operator": "In", "values": [site]}]}
    preferred = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": at_site}]}
    labels = {"app": app, "workload": name}
    pod = {
        "terminationGracePeriodSeconds": 1,
        "containers": [container],
        "affinity": {"nodeAffinity": preferred},
    }
    spec: dict[str, Any] = {
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    }
    if kind == "StatefulSet":
        container["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
        claim = {
            "storageClassName": "impatient",
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "10Mi"}},
        }
        spec["serviceName"] = name
        spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": claim}]
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


# Its volumes have a replica, and would fail over as soon as the node's lease allows it.
STORAGE_CLASS = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": "impatient"},
    "provisioner": "orchestra.dev/local",
    "volumeBindingMode": "WaitForFirstConsumer",
    "parameters": {"copySeconds": "600", "failoverSeconds": "1"},
}


def service(name: str, app: str, **spec: str) -> dict[str, Any]:
    """A Service with port 80 for TCP and UDP."""
    ports = [
        {"name": protocol.lower(), "protocol": protocol, "port": 80, "targetPort": POD_PORT}
        for protocol in ("TCP", "UDP")
    ]
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name},
        "spec": {"selector": {"app": app}, "ports": ports, **spec},
    }


def ingress(name: str) -> dict[str, Any]:
    """An Ingress that sends every request to the Service of the same name."""
    backend = {"service": {"name": name, "port": {"number": 80}}}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {"name": name},
        "spec": {"defaultBackend": backend},
    }


def get(host: str, path: str = "/", seconds: float = REQUEST_SECONDS) -> str:
    """Returns the body of a successful HTTP response. Raises: OSError."""
    with contextlib.closing(http.client.HTTPConnection(host, 80, timeout=seconds)) as connection:
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            body = response.read().decode()
        except http.client.HTTPException as error:
            raise OSError(repr(error)) from None
    if response.status != 200:
        raise OSError(f"status {response.status}")
    return body


def exchange(host: str, port: int = 80, request: bytes = b"?", seconds: float = REQUEST_SECONDS) -> bytes:
    """Sends one datagram from a new socket, and returns the answer. Raises: OSError."""
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.settimeout(seconds)
        udp.sendto(request, (host, port))
        return udp.recv(1500)


def resolve(server: str, service_name: str) -> str:
    """Returns the IPv4 addresses of a Service's name, separated by spaces. Raises: OSError."""
    labels = f"{service_name}.default.svc.cluster.local.".encode().split(b".")
    question = b"".join(bytes([len(label)]) + label for label in labels) + struct.pack("!HH", 1, 1)
    # The agent is the DNS server, so a query waits in the socket while the agent restarts.
    answer = exchange(server, 53, struct.pack("!6H", 1, 0x100, 1, 0, 0, 0) + question, DEADLINE_SECONDS)
    (count,) = struct.unpack_from("!H", answer, 6)
    if not count:
        raise OSError("the name has no address")
    # Each record has a compressed name, and so 16 bytes, of which the last 4 are the address.
    records = answer[12 + len(question) :]
    return " ".join(sorted(socket.inet_ntoa(records[16 * at + 12 : 16 * at + 16]) for at in range(count)))


class Clients:
    """Threads that repeat requests. Each has a name, under which its answers and failures are recorded."""

    def __init__(self, cluster: SitesCluster) -> None:
        self._cluster = cluster
        self._stopping = threading.Event()
        self._threads: list[threading.Thread] = []
        self.answers: dict[str, Counter[str]] = {}
        # Each failure's client, the time at which the request began, and the error.
        self.failures: list[tuple[str, float, str]] = []

    def start(self, name: str, pod: str, request: Callable[[], str], pause_seconds: float = 0.25) -> None:
        """Repeats a request from the network of a pod, or with "" from the test's own."""
        answers = self.answers[name] = Counter()

        def repeat() -> None:
            with self._cluster.in_pod(pod) if pod else contextlib.nullcontext():
                while not self._stopping.wait(pause_seconds):
                    began = time.monotonic()
                    try:
                        answers[request()] += 1
                    except OSError as error:
                        self.failures.append((name, began, str(error)))

        self._threads.append(threading.Thread(target=repeat, name=name))
        self._threads[-1].start()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Stops all clients at the end of the block."""
        try:
            yield
        finally:
            self._stopping.set()
            for thread in self._threads:
                thread.join()

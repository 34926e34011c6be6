"""Kills, freezes and upgrades each agent of a new cluster in turn, under traffic. It prints an Outcome as JSON.

Each node runs the only pod of one Service. A request enters at some node, and reaches some pod, which looks up
some Service and calls it. This program runs as any user, from a copy of its folder, so it imports no script.
"""

import argparse
import dataclasses
import itertools
import json
import operator
import os
import random
import shutil
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Final, NamedTuple

import orchestra_agent
from orchestra.objects.kinds import POD, SERVICE
from orchestra.objects.network.published_ports import HOST_PORTS_CLASS
from orchestra.testing import Cluster

_SERVICE_PORT: Final = 8100
_HOST_PORT: Final = 8200
# The first of the ports that Services publish on all nodes.
_PUBLISHED_PORT: Final = 8300
_CLIENTS: Final = 4
_PAUSE_SECONDS: Final = 0.01
# It may be long, because no fault ends while a request hangs.
_REQUEST_SECONDS: Final = 30.0
_READY_SECONDS: Final = 120.0
# Longer than the leader waits for the answer to a ping.
_FREEZE_SECONDS_MIN: Final = 4.5
_WORKLOAD: Final = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web-%(node)s}
spec:
  selector: {matchLabels: {app: web-%(node)s}}
  template:
    metadata: {labels: {app: web-%(node)s}}
    spec:
      nodeSelector: {kubernetes.io/hostname: %(node)s}
      containers:
      - name: web
        command: %(command)s
        env: %(env)s
        ports: [{name: http, containerPort: 8000, hostPort: %(host_port)d}]
        # A pod whose readiness started again would be out of its Service for seconds.
        readinessProbe: {httpGet: {port: http}, periodSeconds: 1, successThreshold: 2, timeoutSeconds: 30}
---
apiVersion: v1
kind: Service
metadata: {name: web-%(node)s}
spec:
  type: NodePort
  selector: {app: web-%(node)s}
  ports: [{name: http, port: %(service_port)d, targetPort: http}, {name: closed, port: 8001}]
---
apiVersion: v1
kind: Service
metadata: {name: published-%(node)s}
spec:
  type: LoadBalancer
  loadBalancerClass: %(published_class)s
  selector: {app: web-%(node)s}
  ports: [{port: %(published_port)d, targetPort: http}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web-%(node)s}
spec:
  rules:
  - host: %(node)s.test
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web-%(node)s, port: {name: http}}}}]}
"""
# It also moves a rootless node's pods, which have no image, into the pod network.
_POLICY: Final = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: only-http}
spec:
  podSelector: {}
  ingress: [{ports: [{port: 8000}]}]
"""


@dataclass(slots=True)
class Outcome:
    faults: int = 0
    requests: int = 0
    failed: int = 0
    longest_ms: int = 0
    violations: list[str] = field(default_factory=list)


class Request(NamedTuple):
    entrance: str
    address: str
    port: int
    host: str
    path: str

    def problem(self) -> str:
        """Sends the request. Returns why it has failed, or ""."""
        connection = HTTPConnection(self.address, self.port, _REQUEST_SECONDS)
        try:
            connection.request("GET", self.path, headers={"Host": self.host})
            response = connection.getresponse()
            body = response.read().decode(errors="replace")
        except (OSError, HTTPException) as error:
            return f"{self.entrance}: {error!r}"
        finally:
            connection.close()
        return "" if response.status == 200 else f"{self.entrance}: {response.status} {body[:80]!r}"


class Traffic:
    """Sends random requests from several threads."""

    def __init__(self, requests: Sequence[Request], story: Path) -> None:
        self._requests = requests
        self._story = story
        self._changed = threading.Condition()
        self._is_over = False
        # How many requests each thread has ended.
        self.counts = [0] * _CLIENTS
        self.longest_seconds = 0.0
        self.problems: Counter[str] = Counter()
        self._phase = ""

    def begin(self, phase: str) -> None:
        self._phase = phase
        self._note(phase)

    def _note(self, text: str) -> None:
        with self._story.open("a") as story:
            story.write(f"{time.time():.3f} {text}\n")

    @contextmanager
    def running(self, seed: int) -> Iterator[None]:
        with ThreadPoolExecutor(_CLIENTS) as threads:
            clients = [
                threads.submit(self._send, each, random.Random(f"{seed} {each}")) for each in range(_CLIENTS)
            ]
            try:
                yield
            finally:
                self._is_over = True
        for client in clients:
            client.result()

    def _send(self, number: int, rng: random.Random) -> None:
        while not self._is_over:
            request = rng.choice(self._requests)
            began = time.monotonic()
            problem = request.problem()
            with self._changed:
                self.longest_seconds = max(self.longest_seconds, time.monotonic() - began)
                self.counts[number] += 1
                if problem:
                    self.problems[f"{self._phase}, {problem}"] += 1
                    self._note(f"{request}: {problem}")
                self._changed.notify()
            time.sleep(_PAUSE_SECONDS)

    def go_on(self, seconds: float, requests: int) -> None:
        """Waits for this time and this many requests, and for those that are in flight after that time."""
        goal = sum(self.counts) + requests
        time.sleep(seconds)
        with self._changed:
            before = list(self.counts)
            self._changed.wait_for(lambda: all(map(operator.gt, self.counts, before)))
            # Failures may be slow, and the verdict is known.
            self._changed.wait_for(lambda: sum(self.counts) >= goal or self.problems)


def _deploy(cluster: Cluster, *, has_pod_network: bool) -> list[Request]:
    """Creates the application. Returns all kinds of requests to it."""
    command = ["python3", "-c", Path(__file__).with_name("application.py").read_text()]
    env = [{"name": "SERVICE_PORT", "value": str(_SERVICE_PORT)}]
    if has_pod_network:
        cluster.apply(_POLICY)
        env += [{"name": "HAS_POLICY", "value": "true"}, {"name": "PORT", "value": "8000"}]
    shared = {
        "command": json.dumps(command), "env": json.dumps(env), "service_port": _SERVICE_PORT,
        "host_port": _HOST_PORT if has_pod_network else 0, "published_class": HOST_PORTS_CLASS,
    }  # fmt: skip
    published = dict(zip(cluster.nodes, itertools.count(_PUBLISHED_PORT)))
    cluster.apply(
        *(_WORKLOAD % {**shared, "node": each, "published_port": published[each]} for each in published)
    )
    requests = []
    for entry, target in itertools.product(cluster.nodes, repeat=2):
        ports = {
            "node port": cluster.client.get(SERVICE, "default", f"web-{target}").spec.ports[0].nodePort,
            "Ingress": 80 if cluster.is_isolated else 8080,
            "published port": published[target],
        }
        if has_pod_network and entry == target:
            ports["hostPort"] = _HOST_PORT
        address = cluster.machine(entry).address
        paths = [f"/call/web-{each}" for each in cluster.nodes]
        for (entrance, port), path in itertools.product(ports.items(), paths):
            requests.append(Request(entrance, address, port, f"{target}.test", path))
        if has_pod_network and entry != target:
            requests.append(Request("node port", address, ports["node port"], "any", f"/knock/web-{entry}"))
    return requests


def _wait_until_served(requests: Sequence[Request]) -> None:
    """Waits until each request has succeeded once. Raises: TimeoutError."""
    end = time.monotonic() + _READY_SECONDS
    for request in requests:
        while problem := request.problem():
            if time.monotonic() > end:
                raise TimeoutError(f"the application does not answer {request}: {problem}")
            time.sleep(0.1)


def _containers(cluster: Cluster) -> set[str]:
    pods = cluster.client.list(POD).items
    return {each.containerID for pod in pods for each in pod.status.containerStatuses}


def _next_version(folder: Path) -> Path:
    """Returns a folder with a copy of the agent that has other checksums, as a new release would."""
    package = folder / "next" / "orchestra_agent"
    shutil.copytree(Path(orchestra_agent.__file__).parent, package)
    with (package / "runtime" / "spawner" / "__init__.py").open("a") as source:
        source.write("# The next version.\n")
    return package.parent


@contextmanager
def _upgrade(cluster: Cluster, node: str, version: Path) -> Iterator[None]:
    with cluster.terminate(node):
        yield
        os.environ["PYTHONPATH"] = str(version)
    del os.environ["PYTHONPATH"]


def run(options: argparse.Namespace) -> Outcome:
    folder: Path = options.folder
    version = _next_version(folder)
    outcome = Outcome()
    with Cluster(options.nodes, data_dir=folder / "cluster", internet=False) as cluster:
        requests = _deploy(cluster, has_pod_network=not options.host_network)
        traffic = Traffic(requests, folder / "story")
        steps = list(itertools.product(cluster.nodes, ("kill", "freeze", "upgrade")))
        share = -(-options.requests // (2 * len(steps)))
        with cluster.network():
            _wait_until_served(requests)
            containers = _containers(cluster)
            with traffic.running(options.seed):
                for node, kind in steps:
                    traffic.begin(f"{kind} of {node}")
                    with _fault(cluster, kind, node, version):
                        seconds = max(options.seconds, _FREEZE_SECONDS_MIN if kind == "freeze" else 0)
                        traffic.go_on(seconds, share)
                        traffic.begin(f"return after the {kind} of {node}")
                    traffic.go_on(1.0, share)
                    outcome.faults += 1
        outcome.violations += [f"{count} failed: {what}" for what, count in traffic.problems.items()]
        if (now := _containers(cluster)) != containers:
            outcome.violations.append(f"containers have changed: {sorted(now ^ containers)}")
        for node in cluster.nodes:
            if "upgraded the spawner" not in cluster.machine(node).log_path.read_text():
                outcome.violations.append(f"the spawner of {node} was not upgraded")
    outcome.requests = sum(traffic.counts)
    outcome.failed = traffic.problems.total()
    outcome.longest_ms = round(1000 * traffic.longest_seconds)
    return outcome


def _fault(cluster: Cluster, kind: str, node: str, version: Path) -> AbstractContextManager[object]:
    if kind == "upgrade":
        return _upgrade(cluster, node, version)
    return cluster.kill(node) if kind == "kill" else cluster.freeze(node, agent_only=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--nodes", type=int, required=True)
    parser.add_argument("--seconds", type=float, required=True, help="how long each fault lasts at least")
    parser.add_argument("--requests", type=int, required=True, help="how many there are at least")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--host-network", action="store_true", help="the user can have no pod network")
    print(json.dumps(dataclasses.asdict(run(parser.parse_args()))))


if __name__ == "__main__":
    main()

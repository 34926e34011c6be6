"""A master, agents and a client on one switch, for LoadBalancer addresses and nodes without a pod network."""

import json
import os
import socket
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from orchestra_agent.network.kernel import netns
from scripts.harness.network import CENTRE
from tests.integration.netns_cluster import NetnsCluster, until
from tests.integration.network import as_nobody

# Tells each client the pod's name and the client's address.
_SERVER = """
import os, socket
server = socket.create_server(("::", int(os.environ["PORT"])), family=socket.AF_INET6, dualstack_ipv6=True)
while True:
    client, peer = server.accept()
    try: client.send(f"{socket.gethostname()} {peer[0].removeprefix('::ffff:')}".encode())
    except OSError as error: print(error)
    client.close()
"""


def pod(name: str, node: str, app: str, **container: Any) -> dict[str, Any]:
    """The manifest of a server on a node."""
    main = {
        "name": "main",
        "command": ["python3", "-c", _SERVER],
        "ports": [{"name": "main", "containerPort": 8080}],
        "readinessProbe": {"tcpSocket": {"port": "main"}, "periodSeconds": 1, "timeoutSeconds": 60},
    }
    spec = {"nodeName": node, "terminationGracePeriodSeconds": 1, "containers": [main | container]}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": app}},
        "spec": spec,
    }


def service(name: str, app: str, port: int, **spec: Any) -> dict[str, Any]:
    """The manifest of a Service for such pods."""
    spec |= {"selector": {"app": app}, "ports": [{"port": port, "targetPort": "main"}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


class Lan(NetnsCluster):
    """The master runs on the machine `m`. Each node has the name of its machine."""

    def __enter__(self) -> "Lan":
        super().__enter__()
        # The client's hardware address would else be that of a port, and change with `plug`.
        self.run(CENTRE, "ip", "link", "set", "bridge", "address", "02:00:00:00:00:01")
        return self

    def start_master(self, *flags: str) -> None:
        self._server = f"{self.network.address('m')}:7070"
        self.start("m", "master", "--listen", self._server, f"--data-dir={self.directory}/m", *flags)
        until(lambda: self.log_of("m"), lambda found: "serving" in found)
        self._join = self.orchestra("m", "token", "create").strip()

    def start_agent(
        self,
        machine: str,
        *flags: str,
        root: bool = True,
        equipped: bool = False,
        through: Sequence[str] = (),
    ) -> None:
        data = self.directory / machine
        if not root:
            self.directory.chmod(0o755)
            data.mkdir(exist_ok=True)
            os.chown(data, as_nobody.NOBODY, as_nobody.NOBODY)
        own = (f"--name={machine}", f"--master={self._server}", f"--data-dir={data}", f"--join={self._join}")
        if not root and not through:
            through = (sys.executable, as_nobody.__file__, *["--equipped"] * equipped)
        self.start(machine, "agent", *own, *flags, through=through)

    def orchestra(self, machine: str, *words: str) -> str:
        return super().orchestra(machine, f"--server={self._server}", *words)

    def wait_for_nodes(self, count: int) -> None:
        until(lambda: self.get("m", "nodes")["items"], lambda found: len(found) == count)

    def apply(self, *manifests: dict[str, Any]) -> None:
        path = self.directory / "applied.json"
        path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": manifests}))
        self.orchestra("m", "apply", "-f", str(path))

    def events(self, name: str) -> str:
        """The messages about an object, one a line."""
        found = self.get("m", "events")["items"]
        return "\n".join(event["message"] for event in found if event["involvedObject"]["name"] == name)

    @contextmanager
    def on(self, machine: str) -> Iterator[None]:
        """Sockets that are made meanwhile are the machine's."""
        with open(self.network.namespace(machine)) as namespace, netns.entered(namespace.fileno()):
            yield

    def greeting(self, host: str, port: int, machine: str = CENTRE, timeout_s: float = 0.5) -> list[str]:
        """What a pod says on a new connection; empty if none answers."""
        try:
            with self.on(machine), socket.create_connection((host, port), timeout_s) as client:
                return client.recv(100).decode().split()
        except OSError:
            return []

    def plug(self, machine: str, *, connected: bool) -> None:
        """A fault of the switch: the machine keeps its carrier."""
        words = ("master", "bridge") if connected else ("nomaster",)
        self.run(CENTRE, "ip", "link", "set", f"port-{machine}", *words)

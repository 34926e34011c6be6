"""A secure cluster on a network of several sites (`scripts/site_network`), for the tests of the mesh."""

import contextlib
import json
import os
import socket
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from orchestra.base.addresses import host_port
from orchestra_agent.network.kernel import netns
from scripts.site_network.layout import CloudVm, Site
from scripts.site_network.network import SiteNetwork
from tests.integration.clusters import PATIENT
from tests.integration.netns_cluster import ORCHESTRA, NetnsCluster, until

POD_PORT = 8080
# Sends each TCP client a line with the pod's name and the client's address, and then echoes what it receives.
_SERVER = """
import _thread, os, socket, sys
def serve(client, peer):
    with client:
        try:
            client.sendall(f"{sys.argv[2]} {peer[0]}\\n".encode())
            while data := client.recv(65536): client.sendall(data)
        except OSError as error: print(error)
server = socket.create_server(("", int(os.environ["PORT"])))
while True: _thread.start_new_thread(serve, server.accept())
"""


def master_on(machine: str) -> str:
    """Returns the name of a machine's master for `stop` and `log_of`. Its agent has the machine's name."""
    return f"{machine}-master"


def is_ready(found: dict[str, Any]) -> bool:
    """Returns whether a Node or a Pod is ready."""
    conditions = found.get("status", {}).get("conditions", [])
    return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


class SitesCluster(NetnsCluster):
    """A context manager. Each node has the name of its machine, and a machine can also run a master."""

    network: SiteNetwork

    def __init__(self, directory: Path, sites: Sequence[Site]) -> None:
        super().__init__(directory, SiteNetwork(os.getpid(), sites))
        # The machine of the first master, on which `cli` runs.
        self.first_master = ""
        self._masters: set[str] = set()
        self._agents: set[str] = set()

    def __exit__(self, *_: object) -> None:
        # Containers have network namespaces of their own, so removing the machines' would not end them.
        with contextlib.ExitStack() as steps:
            steps.callback(super().__exit__)
            for machine in self._agents:
                steps.callback(self.cut_power, machine)

    def up(self, masters: Sequence[str], nodes: Sequence[str], *master_flags: str) -> None:
        """Starts masters and agents, and waits until the nodes are ready."""
        for machine in masters:
            self.start_master(machine, *master_flags)
        for machine in nodes:
            self.start_agent(machine)
        self.wait_for_nodes(*nodes)

    def start_master(self, machine: str, *flags: str, patient: bool = True, public: bool = False) -> None:
        """Starts or restarts a master, and waits until it serves. Each master after the first joins the first.

        A master on a CloudVm advertises its public address, and with `public` so does one behind a router.
        patient: whether it evicts no pods from lost nodes.
        """
        name = master_on(machine)
        is_cloud_vm = isinstance(self.network.site_of(machine), CloudVm)
        host = (
            self.network.public_address(machine) if is_cloud_vm or public else self.network.address(machine)
        )
        words = [
            f"--name={machine}",
            f"--data-dir={self.directory / name}",
            f"--advertise={host_port(host, 7070)}",
        ]
        wildcard = "[::]" if ":" in host else "0.0.0.0"
        words += [f"--listen={wildcard}:7070", f"--peer-listen={wildcard}:7071"]
        if patient:
            words.append(PATIENT)
        if self._masters and machine not in self._masters:
            words.append("--join=" + self.cli("token", "create", "--role=master").strip())
        starts = self.log_of(name).count("serving") if machine in self._masters else 0
        self.first_master = self.first_master or machine
        self._masters.add(machine)
        self.start(machine, "master", *words, *flags, name=name)
        until(lambda: self.log_of(name), lambda found: found.count("serving") > starts)

    def start_agent(self, machine: str, *flags: str, through: Sequence[str] = ()) -> None:
        """Starts an agent without waiting for it. Only its first start needs a master, for the join string."""
        words = [f"--name={machine}", f"--data-dir={self.directory / machine}"]
        if machine not in self._agents:
            # Every master has this computer's host name, under which only a token for that name may join.
            join = self.cli("token", "create", "--uses=1", f"--description={machine}")
            words.append(f"--join={join.strip()}")
        self._agents.add(machine)
        self.start(machine, "agent", *words, *flags, through=through)

    def invite(self, machine: str, *flags: str) -> None:
        """Invites a machine that reaches no master to the mesh. `flags` are those of `mesh request`."""
        mesh = [sys.executable, "-P", "-c", ORCHESTRA, "mesh"]
        data_dir = f"--data-dir={self.directory / machine}"
        request = self.run(machine, *mesh, "request", f"--name={machine}", data_dir, *flags)
        self.run(machine, *mesh, "accept", self.cli("mesh", "invite", request), data_dir)

    def cut_power(self, machine: str) -> None:
        """Kills everything on a machine, its master too."""
        super().cut_power(machine)
        master = self._running.pop(master_on(machine), None)
        if master is not None:
            master.wait()

    def cli(self, *words: str, at: str = "") -> str:
        """Runs an `orchestra` command as the administrator on a master's machine, by default the first."""
        machine = at or self.first_master
        return self.orchestra(machine, f"--server={host_port(self.network.address(machine), 7070)}", *words)

    def read(self, *words: str, at: str = "") -> Any:
        """Runs `orchestra get` like `cli`, and returns the JSON."""
        return json.loads(self.cli("get", *words, "-o", "json", at=at))

    def apply(self, *manifests: dict[str, Any]) -> None:
        """Creates or updates objects."""
        path = self.directory / "applied.json"
        path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": manifests}))
        self.cli("apply", "-f", str(path))

    def wait_for_nodes(self, *nodes: str) -> None:
        """Waits until these nodes are ready."""
        until(
            lambda: {each["metadata"]["name"] for each in self.read("nodes")["items"] if is_ready(each)},
            lambda ready: ready >= set(nodes),
            what="the ready nodes",
        )

    def pod(self, name: str, node: str, app: str = "echo") -> dict[str, Any]:
        """Returns the manifest of a pod with the label `app`, which serves `greeting` on POD_PORT."""
        # `_pid_of` finds the process by its last two arguments.
        command = [os.path.realpath(sys.executable), "-ISc", _SERVER, str(self.directory), name]
        container = {
            "name": "main",
            "command": command,
            "ports": [{"name": "main", "containerPort": POD_PORT}],
        }
        return {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": name, "labels": {"app": app}},
            "spec": {"nodeName": node, "terminationGracePeriodSeconds": 1, "containers": [container]},
        }

    def run_pods(self, *nodes: str) -> dict[str, str]:
        """Runs a `pod` with the node's name on each node, waits until all listen, and returns their addresses."""
        self.apply(*(self.pod(node, node) for node in nodes))
        addresses = {}
        for node in nodes:
            found = until(lambda node=node: self.read("pod", node), is_ready, what=f"pod {node}")
            addresses[node] = found["status"]["podIP"]
            until(lambda node=node: self.greeting(node, "127.0.0.1"))
        return addresses

    @contextlib.contextmanager
    def in_pod(self, pod: str) -> Iterator[None]:
        """Moves this thread, and so its new sockets and child processes, into the network of a `pod`."""
        with open(f"/proc/{self._pid_of(pod)}/ns/net") as namespace, netns.entered(namespace.fileno()):
            yield

    def greeting(self, pod: str, host: str, port: int = POD_PORT, seconds: float = 1.0) -> list[str]:
        """Connects from a `pod`, and returns [answering pod, source address that it sees], or [] on a failure."""
        with self.in_pod(pod):
            try:
                with socket.create_connection((host, port), seconds) as client:
                    return client.recv(100).decode().split()
            except OSError:
                return []

    def exec(self, pod: str, *command: str) -> str:
        """Runs `orchestra exec`, which starts a process, and returns its output. Raises: CalledProcessError."""
        server = f"--server={self.network.address(self.first_master)}:7070"
        return self.run(
            self.first_master, sys.executable, "-c", ORCHESTRA, server, "exec", pod, "--", *command
        )

    def _pid_of(self, pod: str) -> int:
        """Returns the process of a `pod`. It needs no master. Raises: LookupError."""
        ending = f"\0{self.directory}\0{pod}\0".encode()
        for path in Path("/proc").glob("[0-9]*/cmdline"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                if path.read_bytes().endswith(ending):
                    return int(path.parent.name)
        raise LookupError(f"the pod {pod} is not running")

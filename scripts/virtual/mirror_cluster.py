"""A cluster for the scenarios of mirrored volumes in `./scripts/vm`, whose nodes need a kernel with DRBD.

The nodes are virtual machines. The masters run natively, each in a network namespace. All are on one bridge,
whose nftables rules make the partitions. The calling thread and the threads that it starts are on that
bridge's router, which is never cut off.
"""

import itertools
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import TypeVar

from orchestra.base.errors import OrchestraError
from scripts.harness.tour import expect
from scripts.site_network.layout import Lan
from scripts.site_network.network import router_of
from scripts.virtual import node_image
from scripts.virtual.node_machine import NodeMachine
from scripts.virtual.volatile_disk import VolatileDiskNode
from tests.integration.sites_cluster import SitesCluster, is_ready

T = TypeVar("T")

_LAN = "192.168.1"
_FIRST_NODE_HOST = 21
_WAIT_SECONDS = 600
_POLL_SECONDS = 0.5


def until(problem: str, probe: Callable[[], T | None], seconds: float = _WAIT_SECONDS) -> T:
    """Polls until `probe` returns a true value, and returns it. Raises: Failed, with `problem` as its text."""
    deadline = time.monotonic() + seconds
    while True:
        last_error = ""
        try:
            if found := probe():
                return found
        except (subprocess.CalledProcessError, OrchestraError, LookupError, OSError) as error:
            # A command fails while its object is missing, or while the masters elect a leader.
            last_error = f" ({error!r})"
        expect(time.monotonic() < deadline, f"{problem} after {seconds:.0f} s{last_error}")
        time.sleep(_POLL_SECONDS)


class MirrorCluster:
    """The running cluster. `mirror_cluster` makes it. All methods raise Failed or SubprocessError."""

    def __init__(self, control: SitesCluster, masters: Sequence[str]) -> None:
        # Runs commands as the administrator: see its methods `cli`, `read` and `apply`.
        self.control = control
        self.masters = tuple(masters)
        # The virtual machines, by the names of their nodes. `Machine.run` runs a script in one.
        self.machines: dict[str, NodeMachine] = {}
        # The flags with which a master starts from now on.
        self.master_flags: list[str] = []

    def address(self, node: str) -> str:
        """Returns a node's IP address."""
        return self.machines[node].address

    def add_nodes(self, *nodes: str, settings: Mapping[str, str] | None = None) -> None:
        """Boots these machines for the first time, in parallel, and waits until their nodes are ready."""
        all_settings = {"join": self.control.cli("token", "create").strip(), **(settings or {})}
        with ThreadPoolExecutor(len(nodes)) as threads:
            list(threads.map(lambda node: self.machines[node].start_agent(all_settings), nodes))
        self.wait_until_ready(*nodes)

    def wait_until_ready(self, *nodes: str) -> None:
        """Waits until these nodes are ready."""

        def ready_nodes() -> set[str]:
            return {
                each["metadata"]["name"] for each in self.control.read("nodes")["items"] if is_ready(each)
            }

        until(f"the nodes {', '.join(nodes)} are not ready", lambda: ready_nodes() >= set(nodes))

    def status(self) -> str:
        """Returns the output of `orchestra status`, which ends with an error if it finds a problem."""
        try:
            return self.control.cli("status")
        except subprocess.CalledProcessError as error:
            return str(error.stdout)

    def cut_power(self, *names: str) -> None:
        """Kills virtual machines or masters with SIGKILL."""
        for name in names:
            if name in self.machines:
                self.machines[name].close()
            else:
                self.control.cut_power(name)
                if name == self.control.first_master:
                    # Commands go to the next master.
                    following = (self.masters.index(name) + 1) % len(self.masters)
                    self.control.first_master = self.masters[following]

    def power_on(self, *names: str) -> None:
        """Starts virtual machines or masters again. It does not wait until a machine has booted."""
        for name in names:
            if name in self.machines:
                self.machines[name].start()
            else:
                self.control.start_master(name, *self.master_flags, patient=False)

    def partition(self, one: Iterable[str], other: Iterable[str]) -> None:
        """Drops all packets between two groups of nodes and masters, until `heal`."""
        rules = [
            "add table bridge cuts",
            "add chain bridge cuts forward { type filter hook forward priority 0; }",
        ]
        for pair in itertools.product(map(self._port, one), map(self._port, other)):
            for source, destination in (pair, reversed(pair)):
                rules.append(f'add rule bridge cuts forward iifname "{source}" oifname "{destination}" drop')
        _nft(rules)

    def heal(self) -> None:
        """Ends all partitions."""
        _nft(["add table bridge cuts", "delete table bridge cuts"])

    def save_logs(self, folder: Path) -> None:
        """Copies the masters' logs and the machines' consoles, which have the agents' and the kernels' logs."""
        for log in self.control.directory.glob("*.log"):
            shutil.copy(log, folder)
        for node, machine in self.machines.items():
            if (machine.folder / "console").exists():
                shutil.copy(machine.folder / "console", folder / f"{node}.log")
        for kind in ("events", "pods", "persistentvolumes", "nodes"):
            try:
                text = self.control.cli("get", kind, "--all-namespaces", "-o", "yaml")
            except (subprocess.CalledProcessError, OrchestraError) as error:
                text = f"# {error}\n"
            (folder / f"{kind}.yaml").write_text(text)

    def _port(self, name: str) -> str:
        return name if name in self.machines else f"port-{name}"


def _nft(rules: Sequence[str]) -> None:
    subprocess.run(["nft", "-f", "-"], input="\n".join(rules) + "\n", text=True, check=True)


@contextmanager
def mirror_cluster(
    folder: Path,
    nodes: Sequence[str] = ("a", "b"),
    *,
    spare_nodes: Sequence[str] = (),
    masters: Sequence[str] = ("m1",),
    volatile_disks: bool = False,
) -> Iterator[MirrorCluster]:
    """Runs a cluster with ready nodes. If the block raises, the logs are saved and their folder is printed.

    Args:
        folder: An empty folder for the disks and the masters' data.
        nodes: The names of the nodes.
        spare_nodes: Further machines, which stay switched off until `MirrorCluster.add_nodes`.
        masters: The names of the masters.
        volatile_disks: Whether the agents' data is on the disks of `volatile_disk.py`.
    """
    expect(os.geteuid() == 0, "only root can make the cluster's network")
    code = node_image.make_code_disk(folder)
    with ExitStack() as stack:
        control = stack.enter_context(SitesCluster(folder, [Lan("home", masters, f"{_LAN}.0/24")]))
        stack.enter_context(control.network.entered(router_of("home")))
        cluster = MirrorCluster(control, masters)
        new_machine = VolatileDiskNode if volatile_disks else NodeMachine
        for number, node in enumerate((*nodes, *spare_nodes), _FIRST_NODE_HOST):
            machine = new_machine(folder / node, f"{_LAN}.{number}", code)
            cluster.machines[node] = stack.enter_context(closing(machine))
        try:
            cluster.power_on(*masters)
            cluster.add_nodes(*nodes)
            yield cluster
        except (Exception, KeyboardInterrupt):
            keep_logs(cluster)
            raise


def keep_logs(cluster: MirrorCluster) -> None:
    """Saves the logs in a new folder that outlasts the run, and prints its path."""
    logs = Path(tempfile.mkdtemp(prefix="orchestra-vm-logs-"))
    print(f"vm: the logs are in {logs}", flush=True)
    cluster.heal()
    cluster.save_logs(logs)

"""The running databases of `./scripts/vm mirror-faults`, with the actions and checks that the faults share."""

import random
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from scripts.harness.tour import Failed, expect
from scripts.virtual.mirror_cluster import MirrorCluster, until
from scripts.virtual.mirror_faults.client import Client
from scripts.virtual.mirror_faults.observations import (
    Console,
    Counters,
    Volume,
    read_counters,
    read_volumes,
    running_apps,
)

# With healthy nodes, no commit may take this long.
STALL_SECONDS_MAX = 10
# A node that loses its power may lack this much of what was written before the counters were read.
_IN_FLIGHT_KIB = 2048
# A former primary compares the areas that it was writing to in pieces of up to 1 MiB, and receives each piece
# that differs as a whole. This allows for 12 such pieces, which is a fifth of the smaller volume.
_PIECES_KIB = 12 * 1024


class Failover(NamedTuple):
    """The seconds from a power cut until each stage of one database's failover."""

    database: str
    decided: float
    mounted: float
    pod_running: float
    committed: float


class Trial:
    """The state of a run. All methods raise Failed."""

    def __init__(self, cluster: MirrorCluster, clients: Sequence[Client], seed: int) -> None:
        self.cluster = cluster
        self.clients = clients
        self.random = random.Random(seed)
        # How many times a virtual machine has been killed.
        self.kills = 0
        self.interrupted_resynchronizations = 0
        self.failovers: list[Failover] = []
        # The state at the end of the last `settle`. Volumes are keyed by their databases' names, and
        # counters by that name and the node.
        self.volumes: dict[str, Volume] = {}
        self._counters: dict[tuple[str, str], Counters] = {}

    def roles(self) -> tuple[str, str]:
        """Returns the primary and the peer of one volume. After the first failover, both have the same."""
        volume = self.volumes[self.random.choice(sorted(self.volumes))]
        return volume.primary, volume.mirror.peer

    def wait_for_random_moment(self) -> None:
        """Waits a few seconds. Half of the waits end just after a commit, when a late write would be lost."""
        time.sleep(self.random.uniform(0, 2))
        client = self.random.choice(self.clients)
        if self.random.random() < 0.5:
            client.committed.clear()
            client.committed.wait(2)

    def kill(self, *names: str) -> float:
        """Cuts the power of machines or masters, and returns the monotonic time."""
        self.cluster.cut_power(*names)
        self.kills += sum(name in self.cluster.machines for name in names)
        return time.monotonic()

    def isolate(self, node: str) -> None:
        """Cuts a node off from the other nodes and from the masters. The clients still reach it."""
        self.cluster.partition([node], {*self.cluster.machines, *self.cluster.masters} - {node})

    def wait_for_commits(self, since: float) -> float:
        """Waits until each database has committed a row sent after this time. Returns the longest delay."""
        commits = [
            until(
                f"{client.database.name} commits nothing",
                lambda client=client: client.first_commit_after(since),
                300,
            )
            for client in self.clients
        ]
        return max(commit.acknowledged_at for commit in commits) - since

    def fail_over(self, primary: str, peer: str) -> str:
        """Kills a primary and measures the failovers. The machine boots meanwhile, but is left isolated."""
        moving = [each for each in self.clients if self.volumes[each.database.name].primary == primary]
        console = Console(self.cluster.machines[peer])
        began = self.kill(primary)
        self.isolate(primary)
        self.cluster.power_on(primary)
        # By a database's name: the seconds until each stage that it has reached.
        stages: dict[str, list[float]] = {client.database.name: [] for client in moving}

        def have_all_pods_started() -> bool:
            volumes = read_volumes(self.cluster)
            running = running_apps(self.cluster, peer)
            for name, times in stages.items():
                is_mounted = f"(drbd{self.volumes[name].minor(peer)}): mounted" in console.text()
                reached = [volumes[name].primary == peer, is_mounted, name in running, False].index(False)
                times += [time.monotonic() - began] * (reached - len(times))
            return all(len(times) == 3 for times in stages.values())

        until(f"the pods have not failed over to node {peer}", have_all_pods_started, 300)
        self.wait_for_commits(began)
        results = []
        for client in moving:
            commit = client.first_commit_after(began)
            assert commit is not None
            name = client.database.name
            results.append(Failover(name, *stages[name], commit.acknowledged_at - began))
        self.failovers += results
        return ", ".join(
            f"{each.database} {'/'.join(f'{time:.0f}' for time in each[1:])} s" for each in results
        )

    def settle(self) -> None:
        """Waits until the volumes are redundant and the databases commit, and then checks all rows."""
        try:
            until("the volumes are not redundant", self._observe_redundancy)
        except Failed as failure:
            raise Failed(f"{failure}: {read_volumes(self.cluster)}") from None
        self.wait_for_commits(time.monotonic())
        with ThreadPoolExecutor() as threads:
            list(threads.map(Client.check_rows, self.clients))

    def _observe_redundancy(self) -> bool:
        """Asks the nodes too, because the record does not change while both are away."""
        volumes = read_volumes(self.cluster)
        if len(volumes) < len(self.clients) or any(volume.problem for volume in volumes.values()):
            return False
        nodes = sorted({node for volume in volumes.values() for node in volume.mirror.endpoints})
        with ThreadPoolExecutor() as threads:
            devices = threads.map(read_counters, (self.cluster.machines[node] for node in nodes))
            by_node = dict(zip(nodes, devices, strict=True))
        counters = {
            (name, node): by_node[node][volume.minor(node)]
            for name, volume in volumes.items()
            for node in volume.mirror.endpoints
        }
        if read_volumes(self.cluster) != volumes:
            return False
        self.volumes = volumes
        self._counters = counters
        return True

    def settle_after_return(self, returned: str, survivor: str) -> str:
        """Like `settle`, and checks that a rebooted node has received no more than the other one has written."""
        counters_before = self._counters
        volumes_before = self.volumes
        began = time.monotonic()
        self.settle()
        pause = max(client.longest_pause_since(began) for client in self.clients)
        expect(pause < STALL_SECONDS_MAX, f"the resynchronization has delayed a commit for {pause:.0f} s")
        amounts = []
        for name, volume in volumes_before.items():
            changed = self._counters[name, survivor].written - counters_before[name, survivor].written
            counters = self._counters[name, returned]
            amount = f"{name} {counters.received} KiB of {changed} written"
            margin = _PIECES_KIB if volume.primary == returned else _IN_FLIGHT_KIB
            expect(counters.received <= changed + margin, f"node {returned} has received {amount}")
            # Equal blocks are compared but not sent. Only a former primary has to compare unchanged ones.
            is_frugal = volume.primary == returned or counters.read <= changed + _IN_FLIGHT_KIB
            expect(is_frugal, f"node {returned} has compared {counters.read} KiB for {amount}")
            amounts.append(amount)
        return f"{returned} received {', '.join(amounts)}; commits paused for at most {pause:.1f} s"

    def check_integrity(self) -> None:
        """Has each database check itself."""
        with ThreadPoolExecutor() as threads:
            list(threads.map(Client.check_integrity, self.clients))

    def boot_id(self, node: str) -> str:
        """Returns the ID of the boot that a node has last reported to the masters."""
        return str(self.cluster.control.read("node", node)["status"]["nodeInfo"]["bootID"])

"""The cost fuzzer's cluster: three real masters under a memory cap, simulated nodes, and their measurements."""

import asyncio
import os
import re
import resource
import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final, NamedTuple

import aiohttp

from orchestra.aio.loop_monitor import THRESHOLD_VARIABLE
from orchestra.base.addresses import CLUSTER_TLS_NAME
from orchestra.client import Client, Credentials
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.pb import meta, rbac
from orchestra.security.auth.model import SUPERUSERS
from orchestra.security.auth.tokens import JOIN_VARIABLE
from scripts.benchmarks.processes import exact_cpu_seconds, peak_mb
from scripts.benchmarks.scale.agents import simulated_agents
from scripts.benchmarks.scale.usage import Turns, turns_of
from tests.unit.store.samples import deployment, service

REQUEST_SECONDS: Final = 120
# The histograms of the turns of a master's loop, by the name that the report gives them.
CLOCKS: Final = {
    "loop thread": "orchestra_loop_turn_cpu",
    "all threads": "orchestra_loop_turn_busy",
    "wall clock": "orchestra_loop_turn",
}
_NODES: Final = 3
_PODS: Final = 20
# The masters have finished an input's work once they use less than this share of a core.
_IDLE_SHARE: Final = 0.15
_LOOK_SECONDS: Final = 0.1
_LOOKS_MAX: Final = 200
_LONG_TURN: Final = "one iteration of the event loop took long"


class Reading(NamedTuple):
    """What one master says of itself."""

    term: int
    turns: Mapping[str, Turns]
    peak_mb: float


class Masters:
    """The running masters, and the credentials of the user who sends the inputs."""

    def __init__(
        self, cluster: LocalCluster, user: Credentials, owner: str, http: aiohttp.ClientSession
    ) -> None:
        self.cluster = cluster
        self.user = user
        # The token of a member of system:masters.
        self.owner = owner
        self.http = http
        self._pids = {name: master.pid for name, master in cluster.masters.items()}
        # How many bytes of each master's log have been read.
        self._read = dict.fromkeys(cluster.masters, 0)

    def cpu_seconds(self) -> float:
        """The processor time of all masters so far. Raises: OSError if one has ended."""
        return sum(map(exact_cpu_seconds, self._pids.values()))

    async def settle(self) -> None:
        """Waits until controllers and followers have done what the last requests caused."""
        for _ in range(_LOOKS_MAX):
            before = self.cpu_seconds()
            await asyncio.sleep(_LOOK_SECONDS)
            if self.cpu_seconds() - before < _IDLE_SHARE * _LOOK_SECONDS:
                return

    def new_findings(self) -> list[str]:
        """Returns the long turns and the failed allocations that the masters have logged since the last call."""
        found = []
        for name, master in self.cluster.masters.items():
            with master.log_path.open("rb") as log:
                log.seek(self._read[name])
                lines = log.read().decode(errors="replace").splitlines()
                self._read[name] = log.tell()
            for line in lines:
                if _LONG_TURN in line or "MemoryError" in line:
                    found.append(f"{name}: {line.rpartition(_LONG_TURN)[2].strip()}")
        return found

    async def readings(self) -> dict[str, Reading]:
        """Scrapes each master."""
        found = {}
        for name, address in self.cluster.servers.items():
            headers = {"Authorization": f"Bearer {self.owner}"}
            url = f"https://{address}/metrics"
            async with self.http.get(url, headers=headers, server_hostname=CLUSTER_TLS_NAME) as response:
                text = await response.text()
            [term] = re.findall(r"^orchestra_raft_term\S* (\d+)", text, re.MULTILINE)
            turns = {clock: turns_of(text, metric) for clock, metric in CLOCKS.items()}
            found[name] = Reading(int(term), turns, peak_mb(self._pids[name]))
        return found


@asynccontextmanager
async def running_masters(folder: Path, memory_mb: int, logged_ms: int) -> AsyncIterator[Masters]:
    """Runs the cluster in a folder, with a Deployment and a Service on which the inputs can have an effect."""
    os.environ[THRESHOLD_VARIABLE] = str(logged_ms)
    # On a busy machine, the simulated nodes must not be taken for dead.
    flags = ["--node-eviction-grace=1h"]
    async with (
        LocalCluster(
            0, masters=3, data_dir=folder, port=0, etcd=True, keep=False, master_flags=flags
        ) as cluster,
        Client(cluster.server, deadline_seconds=REQUEST_SECONDS, retry_seconds=REQUEST_SECONDS) as client,
    ):
        for master in cluster.masters.values():
            resource.prlimit(master.pid, resource.RLIMIT_DATA, (memory_mb << 20, memory_mb << 20))
        owner = (await client.create_user("owner", [SUPERUSERS])).token
        # This user passes authorization, flow control and the checks of escalation, unlike the owner.
        token = (await client.create_user("fuzzer")).token
        await client.create(
            rbac.ClusterRoleBinding(
                metadata=meta.ObjectMeta(name="fuzzer"),
                roleRef=rbac.RoleRef(kind="ClusterRole", name="cluster-admin"),
                subjects=[rbac.Subject(kind="User", name="fuzzer")],
            )
        )
        await client.create(deployment("web", _PODS))
        await client.create(service("web"))
        os.environ[JOIN_VARIABLE] = (await client.create_join_token()).join_string
        authorities = await client.authorities()
        connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cadata=authorities.decode()))
        timeout = aiohttp.ClientTimeout(total=REQUEST_SECONDS)
        async with (
            simulated_agents(cluster.server, _NODES, folder) as agents,
            aiohttp.ClientSession(connector=connector, timeout=timeout, max_field_size=1 << 16) as http,
        ):
            async with asyncio.timeout(REQUEST_SECONDS):
                while (await agents.counts()).running < _PODS:  # noqa: ASYNC110 - they are other processes
                    await asyncio.sleep(_LOOK_SECONDS)
            yield Masters(cluster, Credentials(authorities, token=token), owner, http)

"""Queries per second of an agent's DNS, beside unbound with the same names. dnsperf makes the load."""

import asyncio
import random
import re
import statistics
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from ipaddress import ip_network
from pathlib import Path
from typing import NamedTuple

from orchestra.client import Client
from orchestra.hosts.local.addresses import free_port
from orchestra.objects.kinds import NODE
from orchestra.objects.pods.network import POD_NETWORK
from orchestra.pb import core
from scripts.benchmarks.figures import Figure
from scripts.benchmarks.pods import cluster_of
from scripts.benchmarks.processes import cpu_seconds
from scripts.harness.own_network import machine_network

SERVICES = (10, 1_000, 10_000)
ROUNDS = 3
SECONDS = 2
SUFFIX = "default.svc.cluster.local"
# With the root as a local zone, it asks no other server.
UNBOUND = """server:
interface: {address}@{port}
access-control: 0.0.0.0/0 allow
num-threads: 1
username: ""
chroot: ""
pidfile: ""
use-syslog: no
module-config: "iterator"
local-zone: "." static
"""


class Server(NamedTuple):
    address: str
    port: int
    pid: int


class Run(NamedTuple):
    """The result of one run of dnsperf."""

    per_s: float
    # The server's processor time for one query.
    cpu_us: float
    lost: int


async def _output(*command: object) -> str:
    process = await asyncio.create_subprocess_exec(*map(str, command), stdout=asyncio.subprocess.PIPE)
    output = (await process.communicate())[0].decode()
    if process.returncode:
        raise RuntimeError(f"{command[0]} exited with code {process.returncode}: {output[-500:]}")
    return output


async def _load(server: Server, queries: Path, *length: object, code: str = "NOERROR") -> Run:
    before = cpu_seconds(server.pid)
    output = await _output("dnsperf", "-s", server.address, "-p", server.port, "-d", queries, *length)
    used = cpu_seconds(server.pid) - before
    found = dict(re.findall(r"Queries (completed|lost|per second): +([\d.]+)", output))
    if f"{code} {found['completed']} " not in output:
        raise RuntimeError(f"not all replies were {code}: {output[-700:]}")
    return Run(float(found["per second"]), used * 1e6 / int(found["completed"]), int(found["lost"]))


@asynccontextmanager
async def run_unbound(
    folder: Path, address: str, port: int, records: dict[str, str]
) -> AsyncIterator[Server]:
    """Runs unbound with these addresses by name."""
    config = folder / "unbound.conf"
    data = "".join(f'local-data: "{name} 5 A {ip}"\n' for name, ip in records.items())
    config.write_text(UNBOUND.format(address=address, port=port) + data)
    process = await asyncio.create_subprocess_exec(
        "unbound", "-d", "-c", config, stderr=asyncio.subprocess.PIPE
    )
    try:
        await asyncio.wait_for(process.stderr.readuntil(b"start of service"), 60)
        yield Server(address, port, process.pid)
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()


async def _compare(agent: Server, records: dict[str, str]) -> Figure:
    """Asks for all names in random order. Then for names that do not exist, each once, so no kept reply helps."""
    with tempfile.TemporaryDirectory() as folder:
        known = Path(folder, "known")
        new = Path(folder, "new")
        known.write_text(
            "".join(f"{name} A\n" for name in random.Random(0).sample(list(records), len(records)))
        )
        new.write_text("".join(f"x{len(records)}-{number}.{SUFFIX} A\n" for number in range(20_000)))
        runs: dict[Server, list[Run]] = {}
        async with run_unbound(Path(folder), agent.address, free_port(), records) as unbound:
            for server in (agent, unbound):
                await _load(server, known, "-n", 2)
            for server in (agent, unbound) * ROUNDS:
                runs.setdefault(server, []).append(await _load(server, known, "-l", SECONDS))
        first = await _load(agent, new, "-n", 1, code="NXDOMAIN")
    ours, theirs = (Run(*map(statistics.median, zip(*each, strict=True))) for each in runs.values())
    notes = {
        "services": len(records),
        "ratio": round(ours.per_s / theirs.per_s, 2),
        "cpu_us": round(ours.cpu_us, 1),
        "unbound_cpu_us": round(theirs.cpu_us, 1),
        "lost": sum(run.lost for run in runs[agent]),
        "new_names_per_s": round(first.per_s),
    }
    return Figure("dns_per_s", ours.per_s, "1/s", anchor="unbound", anchor_value=theirs.per_s, notes=notes)


async def _create(client: Client, number: int) -> tuple[str, str]:
    service = core.Service(
        metadata={"name": f"s{number}", "namespace": "default"}, spec={"ports": [{"port": 80}]}
    )
    return f"s{number}.{SUFFIX}", (await client.create(service)).spec.clusterIP


async def _wait_until_idle(pid: int) -> None:
    """Waits until the agent has been idle for a second, which means that it has received all Services."""
    before = -1.0
    async with asyncio.timeout(120):
        now = cpu_seconds(pid)
        while now - before > 0.02:
            before = now
            await asyncio.sleep(1)
            now = cpu_seconds(pid)


async def dns_per_s() -> list[Figure]:
    """One figure for each number of Services."""
    with machine_network():
        for tools in ("network", "dns"):
            await _output(Path(__file__).parents[1] / "install", tools)
    figures = []
    records = {}
    async with cluster_of(1) as (cluster, client):
        pid = cluster.agents["n1"].pid
        await _wait_until_idle(pid)
        node = await client.get(NODE, "", "n1")
        if not any(each.type == POD_NETWORK and each.status == "True" for each in node.status.conditions):
            raise RuntimeError("only a node with a pod network serves DNS: run this as root")
        agent = Server(str(ip_network(node.spec.podCIDR)[1]), 53, pid)
        for count in SERVICES:
            while batch := range(len(records), count)[:50]:
                records.update(await asyncio.gather(*(_create(client, number) for number in batch)))
            await _wait_until_idle(pid)
            figures.append(await _compare(agent, records))
    return figures

"""etcd's own benchmark tool, against Orchestra's etcd API and etcd, and against the two gRPC engines."""

import asyncio
import re
import subprocess
from pathlib import Path
from statistics import median

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.engine import GRPCIO, HTTP2
from orchestra.aio.rpc.services import stub
from orchestra.pb import etcd_rpc_pb2 as rpc
from scripts.benchmarks import stores
from scripts.benchmarks.figures import Figure
from scripts.benchmarks.processes import cpu_seconds
from scripts.benchmarks.stores import Running
from scripts.benchmarks.tools import install
from scripts.installer.programs import TOOLS

CLIENTS = 32
VALUE_BYTES = 256
KEY = "bench"
# The stores take turns in short rounds, so that other load on the machine affects both.
ROUNDS = 7
SECONDS = 1.0
WARM_UP_CALLS = 1000
_KEYS = ("--key-size=16", f"--val-size={VALUE_BYTES}", "--key-space-size=10000")
# What the tool does.
WORKS = {
    "put": ["put", *_KEYS],
    # One put in each transaction, and ten.
    "txn": ["txn-put", *_KEYS],
    "txn_10": ["txn-put", *_KEYS, "--txn-ops=10"],
    "range": ["range", KEY],
    "keepalive": ["lease-keepalive"],
}
ROOT = Path(__file__).parents[2]
_RATE = re.compile(r"Requests/sec:\s*([0-9.]+)")


async def etcd_benchmark() -> list[Figure]:
    """Puts, transactions, reads of one key and keep-alives of leases, by CLIENTS clients with a connection each.

    With one member and with three, of which the leader is asked.
    """
    install("etcd-benchmark")
    figures = []
    for members in (1, 3):
        async with stores.orchestra(members) as ours, stores.etcd(members) as etcd:
            leaders = {await _leader(each): each for each in (ours, etcd)}
            for work in WORKS:
                figures.append(await _compare(f"etcd_benchmark_{work}", work, leaders, "etcd"))
                figures[-1].notes["members"] = members
    return figures


async def calls_per_s() -> list[Figure]:
    """Calls with a fixed answer, by CLIENTS clients: Orchestra's HTTP/2 engine beside grpcio."""
    install("etcd-benchmark")
    async with (
        stores.bare_server("fixed_server", HTTP2) as ours,
        stores.bare_server("fixed_server", GRPCIO) as theirs,
    ):
        servers = {each.addresses[0]: each for each in (ours, theirs)}
        return [await _compare("calls_per_s", "range", servers, "grpcio")]


async def _compare(name: str, work: str, servers: dict[str, Running], anchor: str) -> Figure:
    """Rate and processor time of one kind of call. servers: ours and the anchor, by the address to call."""
    rates = {address: [await _rate(address, work, WARM_UP_CALLS)] for address in servers}
    costs: dict[str, list[float]] = {address: [] for address in servers}
    for _ in range(ROUNDS):
        for address, running in servers.items():
            calls = int(rates[address][-1] * SECONDS)
            before = _cpu_seconds(running)
            rates[address].append(await _rate(address, work, calls))
            costs[address].append((_cpu_seconds(running) - before) / calls * 1e6)
    ours, theirs = (each[1:] for each in rates.values())
    our_cost, their_cost = (round(median(each)) for each in costs.values())
    notes: dict[str, float | int | str] = {
        f"to_{anchor}": round(median(a / b for a, b in zip(ours, theirs, strict=True)), 3),
        "cpu_us": our_cost,
        f"{anchor}_cpu_us": their_cost,
    }
    return Figure(name, median(ours), "call/s", None, anchor, median(theirs), notes)


def _cpu_seconds(running: Running) -> float:
    return sum(cpu_seconds(process.pid) for process in running.processes)


async def _leader(running: Running) -> str:
    """Its address, once it has the key that is read."""
    address = running.addresses[await running.leader()]
    async with open_channel(address) as channel:
        kv = stub(channel, rpc.DESCRIPTOR.services_by_name["KV"])
        await kv.Put(rpc.PutRequest(key=KEY.encode(), value=bytes(VALUE_BYTES)), timeout=10)
    return address


async def _rate(address: str, work: str, calls: int) -> float:
    """Calls per second of one run of the tool."""
    clients = f"--clients={CLIENTS}", f"--conns={CLIENTS}"
    process = await asyncio.create_subprocess_exec(
        TOOLS / "etcd-benchmark",
        "--endpoints",
        address,
        *clients,
        *WORKS[work],
        f"--total={calls}",
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )
    output = (await process.communicate())[0].decode()
    found = _RATE.search(output)
    if process.returncode or found is None or "Error distribution" in output:
        raise RuntimeError(f"etcd's benchmark tool failed: {output[-500:]}")
    return float(found[1])

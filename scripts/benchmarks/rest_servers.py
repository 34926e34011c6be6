"""The servers of the REST benchmark, a master and kube-apiserver with etcd, and the client that loads them."""

import asyncio
import base64
import contextlib
import json
import secrets
import subprocess
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from orchestra.client import Client
from orchestra.hosts.local.addresses import free_ports
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.security.auth.model import SUPERUSERS
from orchestra.security.pki.keys import load_private, new_key
from scripts.benchmarks import stores
from scripts.benchmarks.pods import cluster_of
from scripts.benchmarks.processes import cpu_seconds, proportional_mb
from scripts.benchmarks.tools import install
from scripts.installer.programs import TOOLS, search_path

JSON = "application/json"
PROTOBUF = "application/vnd.kubernetes.protobuf"
# The client puts a request's number in its place.
NUMBER = "#######"
START_SECONDS = 120.0


@dataclass(frozen=True, slots=True)
class Load:
    """Requests of one kind. `rest_load/main.go` explains the fields."""

    path: str
    method: str = "GET"
    body: bytes = b""
    content_type: str = JSON
    accept: str = JSON
    first: int = 0
    count: int = 1
    clients: int = 1
    names: int = 0
    watches: int = 0
    watch_path: str = ""


@dataclass(frozen=True, slots=True)
class Took:
    """What a load took. cpu_seconds: of the server's processes. ended: watches that the server ended."""

    seconds: float
    cpu_seconds: float
    client_cpu_seconds: float
    bytes: int
    events: int
    ended: int


@dataclass(frozen=True, slots=True)
class Server:
    """A Kubernetes API, the token of a member of system:masters, and the processes that serve it.

    restart: kills the first of the processes, and returns once it has been started again.
    """

    address: str
    token: str
    pids: list[int]
    restart: Callable[[], Awaitable[None]]

    def proportional_mb(self) -> float:
        """The memory of all its processes."""
        return sum(map(proportional_mb, self.pids))

    def kubeconfig(self) -> str:
        """A kubeconfig for Kubernetes' own programs."""
        # The benchmark has just started the server, on loopback.
        cluster = {"server": f"https://{self.address}", "insecure-skip-tls-verify": True}
        return json.dumps(
            {
                "current-context": "bench",
                "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "bench"}}],
                "clusters": [{"name": "bench", "cluster": cluster}],
                "users": [{"name": "bench", "user": {"token": self.token}}],
            }
        )

    async def run(self, load: Load) -> Took:
        """Sends the requests. Raises: RuntimeError if one fails."""
        fields = {name.replace("_", ""): getattr(load, name) for name in Load.__slots__}
        fields |= {"server": self.address, "token": self.token, "body": base64.b64encode(load.body).decode()}
        pipe = subprocess.PIPE
        client = await asyncio.create_subprocess_exec(
            TOOLS / "rest-load", stdin=pipe, stdout=pipe, stderr=pipe
        )
        assert client.stdin is not None
        assert client.stdout is not None
        client.stdin.write(json.dumps(fields).encode() + b"\n")
        await client.stdout.readline()
        before = sum(map(cpu_seconds, self.pids))
        client.stdin.close()
        output, errors = await client.communicate()
        if client.returncode:
            raise RuntimeError(f"a request to {self.address} failed: {errors.decode().strip()}")
        used = sum(map(cpu_seconds, self.pids)) - before
        said = json.loads(output)
        return Took(said["Seconds"], used, said["CPUSeconds"], said["Bytes"], said["Events"], said["Ended"])

    async def create(self, path: str, name: str) -> None:
        """Creates an object that needs nothing but a name."""
        await self.run(Load(path, "POST", json.dumps({"metadata": {"name": name}}).encode()))


async def server_of(cluster: LocalCluster, client: Client) -> Server:
    """The first master of a cluster."""
    install("rest-load")
    master = cluster.master
    assert master is not None
    pids = [master.pid]

    async def restart() -> None:
        cluster.kill(master)
        await cluster.restart(master)
        pids[0] = master.pid

    return Server(cluster.server, (await client.create_user("rest", [SUPERUSERS])).token, pids, restart)


@contextlib.asynccontextmanager
async def orchestra() -> AsyncIterator[Server]:
    """Runs one master. Like its peer it keeps no audit log; unlike it, it runs all controllers."""
    async with cluster_of(0, master_flags=["--audit-level=none"], keep=False) as (cluster, client):
        yield await server_of(cluster, client)


@contextlib.asynccontextmanager
async def kubernetes(*flags: str) -> AsyncIterator[Server]:
    """Runs kube-apiserver without limits of its callers, on one member of etcd 3.6 that syncs each write."""
    for name in ("kube-apiserver", "etcd-3.6", "rest-load"):
        install(name)
    async with stores.etcd(1, str(TOOLS / "etcd-3.6")) as etcd:
        with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as name:
            folder = Path(name)
            token = secrets.token_hex(16)
            (port,) = free_ports(1)
            (folder / "tokens").write_text(f"{token},bench,bench,{SUPERUSERS}\n")
            key = new_key()
            (folder / "key").write_bytes(key)
            (folder / "public").write_bytes(
                load_private(key).public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
            )
            command = [
                "kube-apiserver",
                f"--etcd-servers=http://{etcd.addresses[0]}",
                *("--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", f"--secure-port={port}"),
                *("--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/16"),
                *("--cert-dir=.", "--token-auth-file=tokens", "--authorization-mode=Node,RBAC"),
                *("--service-account-key-file=public", "--service-account-signing-key-file=key"),
                "--service-account-issuer=https://kubernetes.default.svc",
                "--enable-priority-and-fairness=false",
                *("--max-requests-inflight=0", "--max-mutating-requests-inflight=0"),
                *flags,
            ]

            async def start() -> asyncio.subprocess.Process:
                with (folder / "log").open("ab") as log:
                    return await asyncio.create_subprocess_exec(
                        *command, cwd=folder, env={"PATH": search_path()}, stdout=log, stderr=log
                    )

            async def restart() -> None:
                nonlocal process
                process.kill()
                await process.wait()
                process = await start()
                server.pids[0] = process.pid

            process = await start()
            try:
                server = Server(f"127.0.0.1:{port}", token, [process.pid, etcd.processes[0].pid], restart)
                await _until_ready(server, process, folder / "log")
                yield server
            finally:
                if process.returncode is None:
                    process.kill()
                await process.wait()


async def _until_ready(server: Server, process: asyncio.subprocess.Process, log: Path) -> None:
    async with asyncio.timeout(START_SECONDS):
        while process.returncode is None:
            with contextlib.suppress(RuntimeError):
                await server.run(Load("/readyz"))
                return
            await asyncio.sleep(0.5)
    raise RuntimeError(f"kube-apiserver has ended; its log ends with\n{log.read_text()[-2000:]}")

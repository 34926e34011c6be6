"""The masters and the agent of released data: where they are, and how each is started."""

import asyncio
from asyncio import StreamReader
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from tests.integration.features.sign_in.identity_provider import IdentityProvider, identity_provider
from tests.needs import require
from tests.released.site import ROOT, Site
from tests.released.stored import objects
from tests.serving_certificates import Made

MASTERS = {"m1": "127.84.0.1", "m2": "127.84.0.2", "m3": "127.84.0.3"}
SERVER = ",".join(f"{address}:7170" for address in MASTERS.values())
# Since 0.6.0 the recorded node is on a LAN, because a node on loopback runs no mesh.
NODE_ON_LAN = "192.168.84.11"
# The working directory of a recording.
RECORDED_IN = Path("/srv/cluster")
# The destination of the recorded notifications and heartbeat.
WEBHOOK = "http://127.0.0.1:8099"
# Accepts every request, and prints its path.
_WEBHOOK_SERVER = """
from http.server import BaseHTTPRequestHandler, HTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        print(self.path, flush=True)
        self.send_response(200)
        self.end_headers()

    do_GET = do_POST

HTTPServer(("127.0.0.1", 8099), Handler).serve_forever()
"""
_PEERS = ",".join(f"{name}={address}:7171" for name, address in MASTERS.items())


async def start_master(site: Site, name: str, code: Path = ROOT) -> None:
    address = MASTERS[name]
    await site.start(
        name, "master", "--name", name, "--listen", f"{address}:7170", "--etcd-listen", f"{address}:2379",
        "--data-dir", name, "--initial-cluster", _PEERS, code=code,
    )  # fmt: skip


async def until_masters_listen(site: Site, *names: str) -> None:
    """Waits until these masters accept connections on their API ports."""
    for name in names:
        await site.until_listening(MASTERS[name], 7170)


async def start_agent(site: Site, name: str, address: str, first_port: int, code: Path = ROOT) -> None:
    await site.start(
        name, "agent", "--name", name, "--master", SERVER, "--data-dir", name, "--address", address,
        "--port-range", f"{first_port}-{first_port + 99}", code=code,
    )  # fmt: skip


async def reset_agent(site: Site, name: str) -> None:
    """Ends the agent with its pods."""
    await site.stop(name)
    await site.printed("agent", "--name", name, "--data-dir", name, "--reset")


async def connect_lan(site: Site, laptop: Site) -> None:
    """Puts the cluster's site and a laptop on one LAN."""
    await site.connect(f"{NODE_ON_LAN}/24", laptop, "192.168.84.20/24")


def provider_of(site: Site, release: Path) -> AbstractAsyncContextManager[IdentityProvider]:
    """Runs the OpenID Connect provider that a release's sign-in settings name."""
    pem = (release / "provider-authority.pem").read_bytes()
    authority = Made(x509.load_pem_x509_certificate(pem), load_pem_private_key(pem, None))
    return identity_provider(site.directory, port=8443, authority=authority, prefix=site.within)


@asynccontextmanager
async def webhook(site: Site) -> AsyncIterator[StreamReader]:
    """Serves `WEBHOOK`, and yields the requested paths, one on each line."""
    server = await site.python(_WEBHOOK_SERVER)
    try:
        await site.until_listening("127.0.0.1", 8099)
        yield server.stdout
    finally:
        server.kill()
        await server.communicate()


@asynccontextmanager
async def etcd_of(site: Site) -> AsyncIterator[str]:
    """Runs a real etcd, and yields the masters' flag for it."""
    require("etcd")
    with site.log("etcd").open("ab") as log:
        server = await asyncio.create_subprocess_exec(*site.within, "etcd", cwd=site.directory, stderr=log)
    try:
        await site.until_listening("127.0.0.1", 2379)
        yield "--store=etcd://127.0.0.1:2379"
    finally:
        await site.stop_all()
        server.kill()
        await server.wait()


async def pods(site: Site) -> dict[str, list[tuple[str, int]]]:
    """Each pod's containers, with how often they were started."""
    found = objects(await site.printed("get", "pods", "-n", "shop", "-o", "yaml", "-s", SERVER))
    return {
        name: [(each["containerID"], each["restartCount"]) for each in pod["status"]["containerStatuses"]]
        for (_, _, name), pod in found.items()
    }

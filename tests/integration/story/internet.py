"""Stand-ins for the services that a home cluster uses, under their real names, on the test network's internet.

A test machine trusts their certificate authority as it would a public one, so no command needs a flag for them.
"""

import socket
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path

from scripts.harness.network import CENTRE, run_ip
from scripts.site_network.network import SiteNetwork
from tests.images import Registry, registry
from tests.integration.features.diagnosis.notifications.receiver import Receiver, receiving
from tests.integration.features.ingress import pebble
from tests.integration.features.sign_in.identity_provider import IdentityProvider, identity_provider
from tests.integration.installed_tools import program
from tests.serving_certificates import AUTHORITY, made
from tests.waiting import until_blocking

ADDRESS = "203.0.113.10"
DOCKER_HUB = "registry-1.docker.io"
LETS_ENCRYPT = "acme-v02.api.letsencrypt.org"
S3 = "s3.example.net"
WEBHOOK = "hooks.example.net"
PROVIDER = "id.example.net"
NAMES = (DOCKER_HUB, LETS_ENCRYPT, S3, WEBHOOK, PROVIDER)


@dataclass(frozen=True)
class Internet:
    docker_hub: Registry
    lets_encrypt: pebble.Pebble
    webhook: Receiver
    provider: IdentityProvider
    # A file with the certificates of the services' authority and of the stand-in for Let's Encrypt.
    authorities: Path


@contextmanager
def _s3() -> Iterator[str]:
    """Yields the address of an S3 server that has the bucket `backups`."""
    words = [program("s3"), "backups", "tester", "secret"]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        try:
            yield server.stdout.readline().split()[0].removeprefix("https://")
        finally:
            server.kill()


@contextmanager
def _front(folder: Path, certificate: bytes, servers: dict[str, str]) -> Iterator[None]:
    """Serves HTTPS at ADDRESS, and passes each request to the server of its host name."""
    (folder / "front.pem").write_bytes(certificate)
    (folder / "front.cfg").write_text(
        "defaults\n mode http\n timeout connect 1m\n timeout client 10m\n timeout server 10m\n"
        f"frontend https\n bind {ADDRESS}:443 ssl crt {folder}/front.pem\n"
        " http-request set-path /dir if { path /directory }\n"
        " use_backend %[req.hdr(host),host_only]\n"
        + "".join(f"backend {name}\n server only {server}\n" for name, server in servers.items())
    )
    with subprocess.Popen(["haproxy", "-db", "-f", folder / "front.cfg"]) as haproxy:
        try:
            until_blocking(lambda: socket.create_connection((ADDRESS, 443)), retry_on=OSError).close()
            yield
        finally:
            haproxy.kill()


@asynccontextmanager
async def internet_of(network: SiteNetwork, folder: Path) -> AsyncIterator[Internet]:
    """Runs the services. Only a thread that has entered CENTRE can push to the registry or manage Pebble."""
    folder.mkdir()
    authority = made("Test root", None, AUTHORITY)
    async with AsyncExitStack() as stack:
        with network.entered(CENTRE):
            run_ip([f"address add {ADDRESS}/32 dev lo"])
            hub = stack.enter_context(registry(folder))
            acme = await stack.enter_async_context(
                pebble.running(folder, int(time.time()), like_lets_encrypt=True)
            )
            webhook = await stack.enter_async_context(receiving())
            provider = await stack.enter_async_context(
                identity_provider(folder, host=PROVIDER, listen=ADDRESS, port=8443, authority=authority)
            )
            servers = {
                DOCKER_HUB: hub.address,
                LETS_ENCRYPT: f"127.0.0.1:{acme.port} ssl verify none",
                S3: f"{stack.enter_context(_s3())} ssl verify none",
                WEBHOOK: webhook.address,
            }
            stack.enter_context(_front(folder, made("front", authority, hosts=servers).with_key, servers))
            (folder / "roots.pem").write_text(authority.pem.decode() + acme.manage("/roots/0"))
        yield Internet(hub, acme, webhook, provider, folder / "roots.pem")

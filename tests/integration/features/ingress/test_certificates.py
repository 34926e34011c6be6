"""Certificates on a real cluster: Pebble validates through the real proxy, and real clients check the result."""

import asyncio
import io
import json
import socket
import ssl
import subprocess
import time

import pytest
import pytest_asyncio

from orchestra.cli.main import run
from orchestra.features.ingress.model.https import CERTIFICATE
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.kinds import SECRET
from tests.integration.clusters import PATIENT, PATIENT_COMMAND, cluster_of
from tests.integration.features.ingress.pebble import free_ports, running
from tests.needs import needs
from tests.unit.features.ingress.control.leader import ingress
from tests.waiting import until

pytestmark = [needs("haproxy", "curl"), pytest.mark.asyncio(loop_scope="module")]
WEB = "web.example.org"
ISSUED = "Issued certificate serial"


class Site:
    """Three masters, one node, and Pebble."""

    def __init__(self, pebble, cluster: LocalCluster, client, https_port: int) -> None:
        self.pebble, self.cluster, self.client, self.https_port = pebble, cluster, client, https_port

    async def ask_for(self, name: str, *hosts: str, issuer: str = "auto") -> None:
        made = ingress(
            name, *(f"{host}/ web" for host in hosts), tls={name: hosts}, force_ssl_redirect="true"
        )
        made.metadata.annotations[CERTIFICATE] = issuer
        await self.client.create(made)

    async def command(self, line: str, expected_code: int = 0) -> str:
        out = io.StringIO()
        code = await run([PATIENT_COMMAND, *line.split(), "--server", self.cluster.server], out=out, err=out)
        assert code == expected_code, out.getvalue()
        return out.getvalue()

    async def served(self, host: str, root: str, but: str = "") -> str:
        """The serial number of the proxy's certificate for a host, once strict Python accepts a new one."""
        context = ssl.create_default_context(cadata=root)
        context.verify_flags |= ssl.VERIFY_X509_STRICT

        def serial() -> str:
            with (
                socket.create_connection((self.pebble.address, self.https_port)) as plain,
                context.wrap_socket(plain, server_hostname=host) as tls,
            ):
                return tls.getpeercert()["serialNumber"]

        return await until(lambda: asyncio.to_thread(serial), lambda found: found != but, retry_on=(OSError,))

    async def kill_leader(self) -> None:
        old = await self.cluster.leader()
        self.cluster.kill_machine(old)
        await self.cluster.leader(but=old.name)
        await self.cluster.restart(old)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory: pytest.TempPathFactory):
    async with running(tmp_path_factory.mktemp("pebble"), int(time.time())) as pebble:
        (https_port,) = free_ports(1)
        flags = {
            "master_flags": [PATIENT, *pebble.flags],
            "agent_flags": [f"--proxy-ports=80={pebble.http_port},443={https_port}"],
        }
        async with cluster_of(1, masters=3, keep=False, **flags) as (cluster, client):
            pebble.address = cluster.address("n1")
            yield Site(pebble, cluster, client, https_port)


async def test_a_certificate_is_issued_and_renewed_through_changes_of_leader(site: Site) -> None:
    pebble, root = site.pebble, site.pebble.manage("/roots/0")
    await site.ask_for("web", WEB, "www.example.org")
    await until(lambda: pebble.said("Attempting to validate"))
    await site.kill_leader()
    first = await site.served(WEB, root)
    assert await site.served("www.example.org", root) == first
    assert pebble.said(ISSUED) == 1

    # As before a revocation, the authority wants the certificate replaced now.
    chain = (await site.client.get(SECRET, "default", "web")).data["tls.crt"].decode()
    window = {"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}}
    pebble.manage("/set-renewal-info/", {"Certificate": chain, "ARIResponse": json.dumps(window)})
    await site.kill_leader()
    await site.served(WEB, root, but=first)
    listed = await until(lambda: site.command("certificate list"), lambda text: " now " not in text)
    assert f"web ingress/web {WEB},www.example.org localhost:{pebble.port} in 89d" in " ".join(listed.split())
    assert (pebble.said(ISSUED), pebble.said("is a replacement of"), pebble.said("accounts in memory")) == (
        2,
        1,
        1,
    )


async def test_what_the_authority_refuses_is_said_in_its_words(site: Site) -> None:
    await site.ask_for("lost", "lost.example.org")
    await site.ask_for("blocked", "blocked.example.edu")
    said = ("lost.example.org has failed at localhost", "blocked.example.edu is a forbidden domain")
    await until(lambda: site.command("certificate list -A"), lambda text: all(each in text for each in said))
    assert "is tried again" in await site.command("certificate retry ingress/lost")
    for name in ("lost", "blocked"):
        await site.command(f"delete ingress {name}")


async def test_a_name_at_home_is_trusted_by_the_printed_root(site: Site, tmp_path) -> None:
    root = await site.command("certificate root")
    await site.ask_for("home", "web.home.arpa", "nas", issuer="cluster")
    await site.served("web.home.arpa", root)
    assert "nas permitted" in await site.command("certificate permit nas")
    (tmp_path / "root").write_text(new_root := await site.command("certificate root"))
    await site.served("nas", new_root)
    curl = ["curl", "-sS", "--noproxy", "*", "--cacert", tmp_path / "root", "https://nas/"]
    curl += ["--connect-to", f"::{site.pebble.address}:{site.https_port}"]
    await asyncio.to_thread(subprocess.run, curl, check=True, capture_output=True)

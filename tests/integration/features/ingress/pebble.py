"""Pebble, Let's Encrypt's test authority, on loopback. Its DNS leads every name to one address."""

import contextlib
import json
import socket
import ssl
import subprocess
import urllib.request
from collections.abc import AsyncIterator
from pathlib import Path

import dns.message
import dns.query
import dns.rrset
from dns.rdatatype import CNAME, TXT, A

from orchestra.features.ingress.control.certificates import local_ca
from orchestra.security.pki.keys import new_key
from scripts.site_network.name_server import dns_server
from tests.integration.installed_tools import program
from tests.waiting import until

BINDING = "ada", "c2VjcmV0LXNlY3JldC1zZWNyZXQtc2VjcmV0LXNlY3JldC0x"


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [
            stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)
        ]


class Pebble:
    """Every name has `address`, unless it begins with `lost`. `flags` make a master use this authority."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.address = folder, "127.0.0.1"
        # The port of the authoritative server on 127.0.0.1 that it asks for TXT records.
        self.name_server_port = 0
        self.port, self.management_port, self.http_port = free_ports(3)
        self.directory, self.ca_file = f"https://localhost:{self.port}/dir", str(folder / "ca.crt")
        self.flags = [
            f"--acme-directory={self.directory}",
            f"--acme-ca-file={self.ca_file}",
            f"--acme-eab-file={folder / 'binding'}",
            "--acme-email=ada@example.org",
        ]

    def resolve(self, reply: dns.message.Message) -> None:
        (question,) = reply.question
        name = question.name
        if question.rdtype == A and not str(name).startswith("lost"):
            reply.answer.append(dns.rrset.from_text(name, 0, "IN", A, self.address))
        while question.rdtype == TXT and name:
            query = dns.message.make_query(name, TXT)
            records = dns.query.udp(query, "127.0.0.1", timeout=60, port=self.name_server_port).answer
            reply.answer += records
            # Like any resolver, it follows a CNAME record into another zone.
            name = records[-1][0].target if records and records[-1].rdtype == CNAME else None

    def said(self, text: str) -> int:
        """How often its log has a text."""
        return (self.folder / "log").read_text().count(text)

    def manage(self, path: str, body: object = None) -> str:
        """Calls its management interface."""
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.ca_file))
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), https)
        data = None if body is None else json.dumps(body).encode()
        with opener.open(f"https://localhost:{self.management_port}{path}", data) as answer:
            return answer.read().decode()


@contextlib.asynccontextmanager
async def running(
    folder: Path,
    now: int,
    life_seconds: int = 90 * 86400,
    reuse_percent: int = 50,
    *,
    like_lets_encrypt: bool = False,
) -> AsyncIterator[Pebble]:
    """It refuses a fifth of all nonces, and takes only accounts with BINDING.

    reuse_percent: how often a new order gets an earlier valid authorization.
    like_lets_encrypt: it takes any account, and validates at port 80.
    """
    path = program("pebble-2.10")
    pebble, key, own_key = Pebble(folder), new_key(), new_key()
    config = {
        "listenAddress": f"127.0.0.1:{pebble.port}",
        "managementListenAddress": f"127.0.0.1:{pebble.management_port}",
        "certificate": "tls.crt",
        "privateKey": "tls.key",
        "httpPort": 80 if like_lets_encrypt else pebble.http_port,
        "keyAlgorithm": "ecdsa",
        "externalAccountBindingRequired": not like_lets_encrypt,
        "externalAccountMACKeys": dict([BINDING]),
        # Pebble crashes on an order for a parent of a blocked name, so this is not below example.org.
        "domainBlocklist": ["blocked.example.edu"],
        "profiles": {"default": {"validityPeriod": life_seconds}},
    }
    for name, content in {
        "ca.crt": local_ca.root_certificate(key, ["localhost"]),
        "tls.crt": local_ca.site_certificate(["localhost"], own_key, key, now),
        "tls.key": own_key,
        "binding": ":".join(BINDING).encode(),
        "config": json.dumps({"pebble": config}).encode(),
    }.items():
        (folder / name).write_bytes(content)
    words = [path, "-strict", "-config=config"]
    variables = {
        "PEBBLE_VA_NOSLEEP": "1",
        "PEBBLE_WFE_NONCEREJECT": "20",
        "PEBBLE_AUTHZREUSE": str(reuse_percent),
    }
    with (
        dns_server("127.0.0.1", 0, pebble.resolve, tcp=True) as dns_port,
        (folder / "log").open("w") as log,
        subprocess.Popen(  # noqa: ASYNC220
            [*words, f"-dnsserver=127.0.0.1:{dns_port}"], cwd=folder, env=variables, stdout=log, stderr=log
        ) as process,
    ):
        try:
            await until(lambda: pebble.manage("/roots/0"), retry_on=(OSError,))
            yield pebble
        finally:
            process.kill()

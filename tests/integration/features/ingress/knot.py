"""Knot DNS on loopback, as an authoritative server that accepts dynamic updates with a TSIG key."""

import contextlib
import subprocess
import tempfile
from collections.abc import AsyncIterator, Mapping
from pathlib import Path

import dns.message
import dns.query

from tests.waiting import until

SECRET = "a25vdC1zZWNyZXQta25vdC1zZWNyZXQta25vdC1zZWM="
BIND_KEY = f'key "acme" {{\n\talgorithm hmac-sha256;\n\tsecret "{SECRET}";\n}};\n'
_CONFIG = """
server:
  listen: {address}@{port}
  rundir: {folder}
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
database:
  storage: {folder}
key:
  - id: acme
    algorithm: hmac-sha256
    secret: {secret}
acl:
  - id: challenges
    key: acme
    action: update
    update-type: TXT
template:
  - id: default
    storage: {folder}
    acl: challenges
zone:
"""


def records(port: int, name: str, type: str = "TXT", address: str = "127.0.0.1") -> list[str]:
    answer = dns.query.tcp(dns.message.make_query(name, type), address, timeout=60, port=port).answer
    return sorted(str(each).strip('"') for rrset in answer if rrset.rdtype.name == type for each in rrset)


@contextlib.asynccontextmanager
async def serving(port: int, zones: Mapping[str, str], address: str = "127.0.0.1") -> AsyncIterator[None]:
    """`zones` has each zone's records, except for its SOA record, as lines of a zone file."""
    # The path of Knot's control socket must be short.
    with tempfile.TemporaryDirectory() as folder:
        config = _CONFIG.format(address=address, port=port, folder=folder, secret=SECRET)
        for name, lines in zones.items():
            config += f"  - domain: {name}\n"
            Path(folder, f"{name}.zone").write_text(f"$TTL 60\n@ SOA ns admin 1 60 60 60 60\n{lines}\n")
        Path(folder, "conf").write_text(config)
        with subprocess.Popen(["knotd", "-c", f"{folder}/conf"]) as process:  # noqa: ASYNC220
            try:
                await until(
                    lambda: all(records(port, name, "SOA", address) for name in zones), retry_on=(OSError,)
                )
                yield
            finally:
                process.kill()

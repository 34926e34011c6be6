"""`orchestra up -f examples/guestbook.yaml`, as typed."""

import asyncio
import json
import shutil
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from urllib.parse import SplitResult, urlsplit

import aiohttp
import pytest

from orchestra.hosts.local.addresses import free_port
from scripts.harness.load import Caller
from tests.integration.clusters import PATIENT
from tests.integration.examples import EXAMPLES
from tests.integration.netns_cluster import ORCHESTRA
from tests.integration.network import as_nobody
from tests.needs import needs, needs_pod_network
from tests.waiting import until_heard

pytestmark = [needs_pod_network, needs("haproxy")]

# Node ports at which not every node accepts TCP connections.
OTHERS = {
    "datagrams": {"ports": [{"port": 7000, "protocol": "UDP"}]},
    "nearby": {"ports": [{"port": 7001, "targetPort": "redis"}], "externalTrafficPolicy": "Local"},
}


@asynccontextmanager
async def up(folder: Path, *through: str) -> AsyncIterator[dict[str, list[SplitResult]]]:
    """Runs the manifests of a folder. Yields the addresses that it prints, by Service."""
    process = await asyncio.create_subprocess_exec(
        *through, sys.executable, "-P", "-c", ORCHESTRA, "up", "--agents=2", f"--port={free_port()}",
        PATIENT, "-f", ".", cwd=folder, stdout=asyncio.subprocess.PIPE,
    )  # fmt: skip
    assert process.stdout is not None
    try:
        lines = (await until_heard(process.stdout, b"until Ctrl-C")).decode().splitlines()
        said = "\n".join(lines)
        assert ("Cluster IPs and DNS do not work" in said) == ("public images" in said) == bool(through)
        assert ("without root, the nodes share this machine's ports" in said) == bool(through)
        found = [line.split() for line in lines if " answers at " in line]
        # The other Services do not speak HTTP.
        (named,) = [urlsplit(line.split()[-1]) for line in lines if "localhost" in line]
        assert named.netloc == "guestbook.localhost" + ":8080" * bool(through)
        async with aiohttp.request(
            "GET", f"http://127.0.0.1:{named.port or 80}", headers={"Host": named.netloc}
        ) as page:
            assert "<h1>Guestbook</h1>" in await page.text()
        yield {words[0]: [urlsplit(url) for url in words[3:]] for words in found}
    finally:
        if process.returncode is None:
            process.send_signal(signal.SIGINT)
        await process.communicate()
    assert process.returncode == 0


@pytest.mark.parametrize("user", ["root", "nobody"])
async def test_it_prints_where_each_service_answers(tmp_path: Path, user: str) -> None:
    tmp_path.chmod(0o755)
    shutil.copy(EXAMPLES / "guestbook.yaml", tmp_path)
    for name in ("asyncio", "yaml", "orchestra"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('a file of the current folder has run')")
    for name, own in OTHERS.items():
        spec = {"type": "NodePort", "selector": {"app": "guestbook-store"}, **own}
        manifest = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}
        (tmp_path / f"{name}.json").write_text(json.dumps(manifest))
    async with up(tmp_path, *(() if user == "root" else (sys.executable, as_nobody.__file__))) as printed:
        assert {name: [url.scheme for url in urls] for name, urls in printed.items()} == {
            "guestbook": ["http", "http"],
            "datagrams": ["udp", "udp"],
            "nearby": ["http"],
            **({"guestbook-store": ["tcp"]} if user == "root" else {}),
        }
        for url in printed["guestbook"]:
            assert "<h1>Guestbook</h1>" in await Caller(url.hostname, url.port).ask()

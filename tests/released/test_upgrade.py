"""A released cluster becomes one of today's version, process by process, while its pods run and are asked."""

import subprocess
import sys
from pathlib import Path

from tests.needs import needs_root
from tests.released.conftest import RELEASED
from tests.released.group import MASTERS, SERVER, pods, reset_agent, start_agent, start_master
from tests.released.site import ROOT, Site
from tests.waiting import until

COMMITS = {"0.3.0": "cc5876a1", "0.4.0": "59b1a1ee"}
pytestmark = needs_root
FIRST, SECOND = "127.84.0.11", "127.84.0.12"
# A template whose pods' request follows from their limit.
LIMITED = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: limited, namespace: shop}
spec:
  replicas: 0
  selector: {matchLabels: {app: limited}}
  template:
    metadata: {labels: {app: limited}}
    spec:
      containers:
      - name: main
        command: [sleep, "1000"]
        resources: {limits: {cpu: 100m}}
"""
# A pod and a Service that come when the masters are today's, and the agent of n1 is still the released one.
LATE = """
apiVersion: v1
kind: Pod
metadata: {name: late, labels: {app: late}}
spec:
  nodeName: n1
  terminationGracePeriodSeconds: 1
  containers:
  - name: web
    command: [python3, -m, http.server, "$(PORT)", --bind, "$(HOST)"]
    ports: [{name: http, containerPort: 8080}]
---
apiVersion: v1
kind: Service
metadata: {name: late}
spec: {type: NodePort, selector: {app: late}, ports: [{port: 80, targetPort: http, nodePort: 31099}]}
"""
ASKS_ONCE = "import sys, urllib.request; urllib.request.urlopen(sys.argv[1], timeout=10).read()"
# Writes and reads through any master until a file is there, and fails as ASKS does. Only a write that is
# under way may lose its answer, once for each master: a stopping one waits for it for a second and no longer.
WRITES = """
import asyncio, sys
from pathlib import Path
from orchestra.base.errors import Unavailable
from orchestra.client import Client

WRITTEN = "configmaps", "default", "written"

async def main(count=0, lost=0):
    async with Client(sys.argv[1], retry_seconds=60, deadline_seconds=60) as client:
        while not Path(sys.argv[2]).exists():
            count += 1
            try:
                await client.patch(*WRITTEN, {"data": {"count": str(count)}})
            except Unavailable:
                if (lost := lost + 1) > 3:
                    raise
            else:
                assert (await client.get(*WRITTEN)).data["count"] == str(count)
            await asyncio.sleep(0.05)
    print(count)

asyncio.run(main())
"""
# Asks until a file is there; fails with the first request that does, else says how many there were.
ASKS = """
import sys, time, urllib.request
from pathlib import Path
urls, end = sys.argv[1].split(), Path(sys.argv[2])
count = 0
while not end.exists():
    urllib.request.urlopen(urls[count % len(urls)], timeout=10).read()
    count += 1
    time.sleep(0.01)
print(count)
"""


def old_code(version: str, to: Path) -> Path:
    """The released version's source, with its messages generated for this virtual environment."""
    commit = COMMITS[version]
    found = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=False)
    assert found.returncode == 0, (
        f"commit {commit}, which {version} was released from, is not in this clone: "
        f"run `git fetch --unshallow` ({found.stderr.decode().strip()})"
    )
    to.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x", "-C", to], input=found.stdout, check=True)
    protos = sorted(str(path) for path in (to / "protos").rglob("*.proto"))
    out = f"-I{to / 'protos'}", f"--python_out={to}", f"--grpc_python_out={to}"
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *out, *protos], check=True)
    return to


async def until_answered(site: Site, url: str) -> None:
    """Waits until a node port answers."""

    async def errors() -> bytes:
        return (await (await site.python(ASKS_ONCE, url)).communicate())[1]

    await until(errors, lambda text: not text, what=f"an answer from {url}")


async def test_pods_and_requests_go_on(release: Path, tmp_path: Path) -> None:
    old = old_code(release.name, tmp_path / "old")
    manifest = str(RELEASED / "0.3.0" / "many.yaml")
    async with Site(tmp_path) as site:
        for name in MASTERS:
            await start_master(site, name, old)
        await site.until_done("member", "list", "-s", SERVER, code=old)
        await site.until_done("get", "all", "-s", SERVER)
        assert "too old to serve custom kinds" in (await site.run("get", "wg.example.com", "-s", SERVER))[2]
        # A node of each version under masters of the old one.
        await start_agent(site, "n1", FIRST, 21000, old)
        await start_agent(site, "n2", SECOND, 22000)
        try:
            for node in ("n1", "n2"):
                await site.until_done("wait", f"node/{node}", "--for=condition=Ready", "-s", SERVER, code=old)
            await site.printed("apply", "-f", manifest, "-s", SERVER)
            status = "rollout", "status", "-n", "shop", "deploy/front", "-s", SERVER
            await site.printed(*status, code=old)
            before = await pods(site)
            assert len(before) == 4
            end = tmp_path / "end"
            for address in (FIRST, SECOND):
                await until_answered(site, f"http://{address}:31080/")
            # An agent of 0.3.0 serves its node ports itself, so they are closed while it restarts.
            first_end = tmp_path / "first-end" if release.name == "0.3.0" else end
            asking_first = await site.python(ASKS, f"http://{FIRST}:31080/", str(first_end))
            asking_second = await site.python(ASKS, f"http://{SECOND}:31080/", str(end))
            await site.printed("create", "configmap", "written", "-s", SERVER)
            writing = await site.python(WRITES, SERVER, str(end))
            for number, name in enumerate(MASTERS):
                await site.stop(name)
                # Two of three, of one version or of both, go on.
                for code in (old, ROOT):
                    label = f"upgraded={number}{'old' if code is old else 'new'}"
                    words = "label", "configmap/settings", "-n", "shop", label, "--overwrite", "-s", SERVER
                    await site.printed(*words, code=code)
                await start_master(site, name)
                address = f"{MASTERS[name]}:7170"
                said = await site.until_done(
                    "get", "cm/settings", "-n", "shop", "--show-labels", "-s", address
                )
                assert f"upgraded={number}new" in said
                if number == 0:
                    # A master of today takes it, and a released one leads.
                    (tmp_path / "limited.yaml").write_text(LIMITED)
                    await site.printed("apply", "-f", "limited.yaml", "-s", address)
            (tmp_path / "late.yaml").write_text(LATE)
            await site.printed("apply", "-f", "late.yaml", "-s", SERVER)
            for address in (FIRST, SECOND):
                await until_answered(site, f"http://{address}:31099/")
            exec_ = "exec", "-n", "shop", "-s", SERVER
            # The released agent under today's masters, and then today's in its place.
            for upgraded in (False, True):
                if upgraded:
                    if first_end != end:
                        first_end.touch()
                        await asking_first.wait()
                    await site.stop("n1")
                    await start_agent(site, "n1", FIRST, 21000)
                    ready = "wait", "node/n1", "--for=condition=Ready", "-s", SERVER
                    await site.until_done(*ready)
                for name in before:
                    if name != "once":
                        assert await site.until_done(*exec_, name, "--", "echo", "here") == "here\n"
            sets = await site.printed("get", "rs", "-n", "shop", "-o", "name", "-s", SERVER)
            assert sets.count("/limited-") == 1
            end.touch()
            for traffic in (asking_first, asking_second, writing):
                answered, wrong = await traffic.communicate()
                assert not wrong, wrong.decode()
                assert int(answered) > 10
            assert await pods(site) == before
            # Containers are started and ended by a spawner that began as the released one.
            await site.printed("rollout", "restart", "-n", "shop", "deploy/front", "-s", SERVER)
            await site.printed(*status)
            # A rollout is complete while the last of the old pods is still ending.
            replaced = {name for name in before if name.startswith("front")}
            await until(lambda: pods(site), replaced.isdisjoint, what="the old pods to go")
        finally:
            for node in ("n1", "n2"):
                await reset_agent(site, node)

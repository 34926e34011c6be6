"""A cluster of the last release becomes one of today's version, process by process, while its pods run and are asked."""

from pathlib import Path

from tests.needs import needs_root, require
from tests.released.group import (
    MASTERS,
    SERVER,
    pods,
    reset_agent,
    start_agent,
    start_master,
    until_masters_listen,
)
from tests.released.site import ROOT, Site
from tests.released.versions import RELEASED, old_code
from tests.waiting import until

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
# A custom kind, and an Ingress, for which each node runs the proxy.
CUSTOM_KIND_AND_INGRESS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {kind: Widget, plural: widgets}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, properties: {size: {type: integer}}}}
---
{apiVersion: example.com/v1, kind: Widget, metadata: {name: first}, size: 3}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: front, namespace: shop}
spec: {defaultBackend: {service: {name: front, port: {name: http}}}}
"""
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
# It uses a plain socket, which takes a fraction of urllib's CPU time.
ASKS = """
import os, socket, sys, time
end, address, *ports = sys.argv[1:]
count = 0
while not os.path.exists(end):
    port = int(ports[count % len(ports)])
    with socket.create_connection((address, port), timeout=10) as connection:
        connection.sendall(b"GET / HTTP/1.1\\r\\nHost: front\\r\\nConnection: close\\r\\n\\r\\n")
        answer = connection.makefile("rb").read()
    assert answer[8:13] == b" 200 " and b"</html>" in answer, (port, answer)
    count += 1
    time.sleep(0.01)
print(count)
"""


async def until_requests_are_counted(site: Site) -> None:
    """Waits until `top` shows the Ingress, with no node missing."""

    def is_right(ended: tuple[int, str, str]) -> bool:
        _, out, err = ended
        return "front" in out and "are missing" not in err

    await until(lambda: site.run("top", "ingress", "-n", "shop", "-s", SERVER), is_right)


async def test_pods_and_requests_go_on(tmp_path: Path) -> None:
    require("curl", "haproxy")
    old = old_code()
    manifest = str(RELEASED / "0.3.0" / "many.yaml")
    async with Site(tmp_path) as site:
        for name in MASTERS:
            await start_master(site, name, old)
        await until_masters_listen(site, *MASTERS)
        await site.until_done("member", "list", "-s", SERVER, code=old)
        await site.until_done("get", "all", "-s", SERVER)
        # A node of each version under masters of the old one.
        await start_agent(site, "n1", FIRST, 21000, old)
        await start_agent(site, "n2", SECOND, 22000)
        try:
            ready = "wait", "node/n1", "node/n2", "--for=condition=Ready", "-s", SERVER
            await site.until_done(*ready, code=old)
            await site.printed("apply", "-f", manifest, "-s", SERVER)
            ports = ["31080", "80"]
            (tmp_path / "newer.yaml").write_text(CUSTOM_KIND_AND_INGRESS)
            await site.until_done("apply", "-f", "newer.yaml", "-s", SERVER, code=old)
            status = "rollout", "status", "-n", "shop", "deploy/front", "-s", SERVER
            await site.printed(*status, code=old)
            before = await pods(site)
            assert len(before) == 4
            end = tmp_path / "end"
            for address in (FIRST, SECOND):
                for port in ports:
                    await site.until_answered(f"http://{address}:{port}/")
            asking_first = await site.python(ASKS, str(end), FIRST, *ports)
            asking_second = await site.python(ASKS, str(end), SECOND, *ports)
            await site.printed("create", "configmap", "written", "-s", SERVER)
            writing = await site.python(WRITES, SERVER, str(end))
            # The changelog's step for commands of 0.7.0.
            admin = "user", "create", "admin", "--groups", "system:masters", "-s", SERVER
            (tmp_path / "admin.yaml").write_text(await site.printed(*admin, code=old))
            site.old_config = tmp_path / "admin.yaml"
            for number, name in enumerate(MASTERS):
                await site.stop(name)
                # Two of three, of one version or of both, go on.
                for code in (old, ROOT):
                    label = f"upgraded={number}{'old' if code is old else 'new'}"
                    words = "label", "configmap/settings", "-n", "shop", label, "--overwrite", "-s", SERVER
                    await site.printed(*words, code=code)
                await start_master(site, name)
                await until_masters_listen(site, name)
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
                await site.until_answered(f"http://{address}:31099/")
            exec_ = "exec", "-n", "shop", "-s", SERVER
            # The released agent under today's masters, and then today's in its place.
            for upgraded in (False, True):
                if upgraded:
                    await site.stop("n1")
                    await start_agent(site, "n1", FIRST, 21000)
                    await site.until_done(*ready)
                for name in before:
                    if name != "once":
                        assert await site.until_done(*exec_, name, "--", "echo", "here") == "here\n"
                await until_requests_are_counted(site)
            sets = await site.printed("get", "rs", "-n", "shop", "-o", "name", "-s", SERVER)
            assert sets.count("/limited-") == 1
            widget = "widget/first", "-o", "jsonpath={.size}", "-s", SERVER
            assert await site.printed("label", *widget, "upgraded=yes") == "3"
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

"""The last release launches a fleet over SSH. Today's code upgrades it under load, and rolls it back again."""

import asyncio
import re
import shlex
import sys
from collections import Counter

import pytest

from orchestra import __version__
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.source import running_source
from orchestra.store.mvcc.store_format import LAST_RELEASE_FORMAT, STORE_FORMAT, format_of
from orchestra.store.replication.backups.backup import store_in_backup
from scripts.harness.load import Load
from tests.integration.fleet.laptop import INVENTORY, PODS, ROLLED_OUT, Laptop, assert_bare
from tests.integration.fleet.machines import Machines
from tests.integration.fleet.wheels import write_wheel
from tests.needs import needs, needs_pod_network
from tests.released.versions import LAST_RELEASE, old_code
from tests.waiting import until

pytestmark = [needs_pod_network, needs("haproxy", "curl"), pytest.mark.timeout(1800)]

# The StatefulSet's pod calls the Service by its name, and records each status on its volume.
INGRESS_AND_CALLER = """
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {defaultBackend: {service: {name: web, port: {name: http}}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: caller}
spec:
  selector: {matchLabels: {app: caller}}
  template:
    metadata: {labels: {app: caller}}
    spec:
      terminationGracePeriodSeconds: 1
      # The last release answers names in its agent, whose restart may outlast two attempts on a busy machine.
      dnsConfig: {options: [{name: attempts, value: "5"}]}
      containers:
      - name: caller
        command:
        - sh
        - -c
        - while sleep 0.5; do curl -sS -m 30 -o /dev/null -w '%{http_code}\\n' http://web/; done >>/data/calls 2>&1
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}}
"""
# Adds keys to a ConfigMap until the file `end` exists. It prints each acknowledged key, or else "unanswered".
WRITER = """
import asyncio, itertools, os
from orchestra.base.errors import Unavailable
from orchestra.client import Client

async def main():
    async with Client(retry_seconds=60, deadline_seconds=60) as client:
        for number in itertools.takewhile(lambda _: not os.path.exists("end"), itertools.count()):
            try:
                await client.patch("configmaps", "default", "written", {"data": {f"key{number}": ""}})
                print(f"key{number}", end=" ")
            except Unavailable:
                print("unanswered", end=" ")
            await asyncio.sleep(0.5)

asyncio.run(main())
"""
CALLS = "orchestra exec caller-0 -- cat /data/calls"
CALLER_RUNS = "orchestra rollout status statefulset/caller --timeout=5m"


def last_releases_wheel(folder):
    code = old_code()
    files = {
        path.relative_to(parent).as_posix(): path.read_bytes()
        for parent, package in ((code, "orchestra"), (code / "agents", "orchestra_agent"))
        for path in (parent / package).rglob("*")
        if path.is_file() and "__pycache__" not in path.parts
    }
    # The hosts get this environment's libraries, which lack the optional one for CEL.
    lock = "orchestra/locked/libraries.txt"
    files[lock] = re.sub(rb"cel-expr-python==.*\n", b"", files[lock])
    # It needs one library that today's code does not.
    requirements = (*running_source().requirements, "dnslib")
    return write_wheel(folder, "orchestra-cluster", f"{LAST_RELEASE}.dev0", files, requirements)


@pytest.mark.parametrize(
    "machine_count",
    [pytest.param(3, id="masters"), pytest.param(4, id="masters-and-worker", marks=pytest.mark.exhaustive)],
)
async def test_pods_requests_and_writes_go_on(tmp_path, machine_count):
    code = old_code()
    with Machines(tmp_path, machine_count) as machines:
        laptop = Laptop(tmp_path, machines)

        async def type_with_release(line):
            return await laptop.type(f"export PYTHONPATH={shlex.quote(f'{code}:{code}/agents')}; {line}")

        async def stored_format():
            await type_with_release("orchestra snapshot save now.snapshot")
            return format_of(store_in_backup(laptop.home / "now.snapshot"), "the fleet's store")

        wheel = last_releases_wheel(laptop.home)
        (laptop.home / "fleet.yaml").write_text(INVENTORY % ", ".join(machines.names))
        (laptop.home / "more.yaml").write_text(INGRESS_AND_CALLER)
        (laptop.home / "writer.py").write_text(WRITER)
        await type_with_release(f"orchestra fleet up -f fleet.yaml --release {wheel.name}")
        await type_with_release("orchestra create configmap written")
        await type_with_release(f"orchestra apply -f examples/web.yaml && {ROLLED_OUT}")
        await type_with_release(f"orchestra apply -f more.yaml && {CALLER_RUNS}")
        assert await laptop.releases() == dict.fromkeys(machines.names, LAST_RELEASE)
        targets = [(machines.address(name), port) for name in machines.names for port in (80, 30080)]
        for address, port in targets:
            await laptop.type(f"curl -fsS --retry 120 --retry-delay 1 --retry-all-errors {address}:{port}")
        pods = await laptop.type(PODS)

        async with Load(targets, 2, 0.05) as load, Load(targets, 2, 0.05, keep_alive=True, tally=load.tally):
            writing = asyncio.create_task(type_with_release("python writer.py"))
            try:
                assert await stored_format() == 0
                said = await laptop.type("orchestra fleet upgrade")
                await until(stored_format, lambda found: found == STORE_FORMAT)
                assert await laptop.type(PODS) == pods
                await laptop.type(f"orchestra fleet upgrade --to {wheel.name} --settle 0s")
                assert await laptop.releases() == dict.fromkeys(machines.names, LAST_RELEASE)
                # A master that sees the last release lead lowers the number, but it may be rolled back first.
                assert await stored_format() in (LAST_RELEASE_FORMAT, STORE_FORMAT)
            finally:
                (laptop.home / "end").touch()
                writes = Counter((await writing).split())
            assert await laptop.type(PODS) == pods
            # The last release's controllers work on the migrated store, and the next upgrade keeps their pods.
            await type_with_release(f"orchestra rollout restart deployment/web && {ROLLED_OUT}")
            pods = await until(lambda: laptop.type(PODS), lambda now: now.count("\n") == pods.count("\n"))
            await laptop.type("orchestra fleet upgrade --settle 0s")
            await until(stored_format, lambda found: found == STORE_FORMAT)
            assert await laptop.type(PODS) == pods

        assert said.count(f"runs {__version__}") == len(machines.names)
        calls = await laptop.type(CALLS)
        sys.stdout.write(
            f"{load.tally.asked} requests, {len(calls.split())} calls, {writes.total()} writes\n"
        )
        assert load.tally.failures == []
        assert load.tally.asked > 1000
        for name in machines.names:
            assert "cannot unpack" not in machines.run(name, "cat /var/log/orchestra-agent.log")
        assert set(calls.splitlines()) == {"200"}
        # A write may lose its response when its master stops, which each of the three does twice.
        assert writes.pop("unanswered", 0) <= 6
        assert len(writes) > 20
        stored = await type_with_release("orchestra get configmap written -o json")
        assert [key for key in writes if f'"{key}"' not in stored] == []

        # A rollback that was interrupted between the switch and the master's restart.
        first = machines.names[0]
        swap = "old=$(readlink previous); ln -sfn $(readlink current) previous; ln -sfn $old current"
        machines.run(first, f"cd {releases.ROOT}; {swap}; basename $old >fallback")
        assert f"runs {__version__}" in await laptop.type("orchestra fleet upgrade")

        await laptop.type(f"orchestra rollout restart statefulset/caller && {CALLER_RUNS}")
        assert (await laptop.type(CALLS)).startswith(calls)
        await laptop.type("orchestra fleet reset --yes --delete-data")
        assert_bare(machines)

"""Stores with the forms of earlier releases, and migrations that are interrupted."""

import asyncio
import json
import random
from collections.abc import AsyncIterator

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.encoding import encode_for_storage
from orchestra.migrations.store.runner import migrate
from orchestra.objects.codec import to_manifest
from orchestra.objects.generic.defaults import with_defaults
from orchestra.objects.kinds import kind_of
from orchestra.objects.network.ranges import ranges_of
from orchestra.objects.ownership.last_applied import LAST_APPLIED
from orchestra.objects.pods.admission.default_tolerations import DEFAULT_UNREACHABLE
from orchestra.pb import core
from orchestra.store.mvcc.model import Put, Range, Txn
from orchestra.store.mvcc.snapshot import restore, snapshot
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.unit.store import samples

HEALTH_PORT = 31_000


def objects_of(store) -> ObjectStore:
    return ObjectStore(store, clock=ManualClock(), rng=random.Random(1))


async def choose_ranges():
    return ranges_of(samples.default_cidr())


async def put(store, obj, manifest=None):
    """Stores an object past admission, as if `manifest` had been applied."""
    obj = with_defaults(obj)
    obj.metadata.uid = obj.metadata.name
    obj.metadata.generation = 1
    if manifest is not None:
        obj.metadata.annotations[LAST_APPLIED] = json.dumps(to_manifest(manifest, fill_required=False))
    key = kind_of(obj).key(obj.metadata.namespace, obj.metadata.name).encode()
    await store.txn(Txn(success=[Put(key, encode_for_storage(obj))]))


def limited_deployment(cpu):
    made = samples.deployment("limited")
    made.spec.template.spec.containers[0].resources.limits["cpu"].string = cpu
    return made


def resizable_pod():
    made = samples.pod("resizable")
    made.spec.containers[0].resizePolicy.add(resourceName="memory", restartPolicy="RestartContainer")
    return made


async def add_old_forms(store) -> None:
    """Adds an object for each migration to the namespace default."""
    await put(store, samples.node("old"))
    await put(store, samples.service_with("odd", clusterIP="x", clusterIPs=["x", "10.96.7.7", "10.96.7.8"]))
    local = {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "healthCheckNodePort": HEALTH_PORT}
    await put(store, samples.service_with("checked", **local))
    deployment = limited_deployment("1")
    deployment.spec.template.spec.containers[0].resources.requests["cpu"].string = "1"
    await put(store, deployment, limited_deployment("1"))
    pod = resizable_pod()
    pod.spec.containers[0].resizePolicy.add(resourceName="cpu", restartPolicy="NotRequired")
    await put(store, pod, resizable_pod())
    pod = samples.pod("patient")
    pod.spec.tolerations.append(DEFAULT_UNREACHABLE)
    pod.status.conditions.add(type="PodRestartInPlace", status="True")
    pod.status.conditions.add(type="Ready", status="True")
    await put(store, pod)
    secret = core.Secret(metadata=samples.metadata("token"))
    secret.metadata.annotations["orchestra.dev/token"] = "old"
    await put(store, secret)


async def contents(store) -> dict[bytes, bytes]:
    return {kv.key: kv.value for kv in (await store.range(Range(b"\0", b"\0"))).kvs}


class Killed(Exception):
    pass


class DyingStore(MemoryStore):
    """A copy of a store whose user dies with its write number `writes`, and never learns the result."""

    def __init__(self, original: MemoryStore, writes: float = float("inf")) -> None:
        super().__init__(machine=restore(snapshot(original.machine)))
        self.writes_left = writes

    async def txn(self, request):
        # Lets the writes of other tasks come in between.
        await asyncio.sleep(0)
        if not self.writes_left:
            raise Killed
        result = await super().txn(request)
        self.writes_left -= 1
        if not self.writes_left:
            raise Killed
        return result


async def killed_at_each_write(original: MemoryStore, wrap=lambda store: store) -> AsyncIterator[DyingStore]:
    """Yields a copy of a store for each write of its migration: killed there, and then migrated again."""
    for writes in range(1, 1000):
        store = DyingStore(original, writes)
        try:
            await migrate(objects_of(wrap(store)), choose_ranges)
        except Killed:
            store.writes_left = float("inf")
            await migrate(objects_of(wrap(store)), choose_ranges)
            yield store
        else:
            return
    raise AssertionError("the migration does not end")

"""Creates the workload, and counts its ready pods by the status of its Deployments."""

import asyncio
import contextlib
import json
from collections import Counter
from collections.abc import AsyncIterator, Sequence

from orchestra.aio.waiting import first_of
from scripts.benchmarks.scale.api import Api, CallFailed
from scripts.benchmarks.scale.progress import count_up
from scripts.benchmarks.scale.workload import Application, Manifest

# The namespace of the objects with which the benchmark measures. Its pods do not count.
PROBES = "probes"
# Like Kubernetes' load test, the benchmark paces itself. This many waiting pods keep a control plane busy.
PODS_AHEAD = 10_000
_CREATORS = 8
_SAMPLE = 500
_PAUSE_SECONDS = 0.05


class ReadyPods:
    """The number of ready pods. One event of a Deployment stands for several of pods."""

    def __init__(self) -> None:
        self.total = 0
        self._by_deployment: dict[str, int] = {}

    async def follow(self, api: Api) -> None:
        """Keeps the number current, until it is cancelled."""
        async for each in api.deployments():
            uid = each.metadata.uid
            ready = each.status.readyReplicas
            self.total += ready - self._by_deployment.get(uid, 0)
            self._by_deployment[uid] = ready

    async def reach(self, pods: int) -> None:
        """Waits until so many are ready. Raises: Stalled."""

        async def count() -> int:
            return self.total

        await count_up("pods are ready", count, pods)


@contextlib.asynccontextmanager
async def ready_pods(api: Api) -> AsyncIterator[ReadyPods]:
    """Counts ready pods during the block."""
    ready = ReadyPods()
    async with asyncio.TaskGroup() as tasks:
        following = tasks.create_task(ready.follow(api))
        yield ready
        following.cancel()


def condition(node: Manifest, type_: str) -> Manifest:
    """A node's condition, or an empty one."""
    return next((each for each in node["status"].get("conditions", ()) if each["type"] == type_), {})


async def nodes_take_pods(api: Api, count: int) -> None:
    """Waits until so many nodes are ready and without a taint. Raises: Stalled."""

    async def usable() -> int:
        found = [
            condition(node, "Ready").get("status") == "True" and not node["spec"].get("taints")
            async for node in api.items("/api/v1/nodes")
        ]
        return sum(found)

    await count_up("nodes are ready", usable, count, costly=True)


async def none_is_pending(api: Api, pods: int) -> None:
    """Waits until all pods have been reported. A workload's status may lag behind. Raises: Stalled."""

    async def reported() -> int:
        found = await api.insist("GET", "/api/v1/pods?fieldSelector=status.phase=Pending")
        return pods - len(json.loads(found)["items"])

    await count_up("pods are not pending", reported, pods, costly=True)


async def what_is_wrong(api: Api) -> str:
    """Describes the nodes, pods and warnings of a cluster that does not advance."""

    async def sample(path: str, fields: str) -> list[Manifest]:
        return list(
            json.loads(await api.call("GET", f"{path}?limit={_SAMPLE}&fieldSelector={fields}"))["items"]
        )

    try:
        nodes = Counter([condition(node, "Ready").get("status") async for node in api.items("/api/v1/nodes")])
        waiting = await sample("/api/v1/pods", "status.phase!=Running")
        warnings = Counter(each["reason"] for each in await sample("/api/v1/events", "type=Warning"))
    except CallFailed as error:
        return f"the cluster does not say why: {error}"
    pods = Counter(
        f"{pod['status']['phase']} {'on a' if pod['spec'].get('nodeName') else 'without'} node"
        for pod in waiting
    )
    return f"nodes by Ready: {dict(nodes)}; of up to {_SAMPLE} pods that do not run: {dict(pods)}; warnings: {dict(warnings)}"


async def make_namespaces(api: Api, applications: Sequence[Application]) -> None:
    """Creates the namespaces, and waits for the ServiceAccounts without which they take no pods."""
    names = {PROBES, *(each.namespace for each in applications)}
    for name in sorted(names):
        await api.insist("POST", "/api/v1/namespaces", {"metadata": {"name": name}})

    async def accounts() -> int:
        found = json.loads(
            await api.insist("GET", "/api/v1/serviceaccounts?fieldSelector=metadata.name=default")
        )
        return len(names & {each["metadata"]["namespace"] for each in found["items"]})

    await count_up("namespaces have their ServiceAccount", accounts, len(names))


async def fill(api: Api, applications: Sequence[Application], ready: ReadyPods) -> None:
    """Creates the applications, and returns when all their pods are ready. Raises: Stalled, CallFailed."""
    waiting = iter(applications)
    ordered = 0

    async def create() -> None:
        nonlocal ordered
        for each in waiting:
            while ordered - ready.total > PODS_AHEAD:  # noqa: ASYNC110 - a look costs less than an event per pod
                await asyncio.sleep(_PAUSE_SECONDS)
            ordered += each.replicas
            if each.has_service:
                await api.insist("POST", f"/api/v1/namespaces/{each.namespace}/services", each.service())
            await api.insist(
                "POST", f"/apis/apps/v1/namespaces/{each.namespace}/deployments", each.deployment()
            )
        await asyncio.Event().wait()

    await first_of(
        ready.reach(sum(each.replicas for each in applications)), *(create() for _ in range(_CREATORS))
    )


async def endpoints_are_complete(api: Api, applications: Sequence[Application]) -> None:
    """Waits until the EndpointSlices have a distinct, ready address for each pod behind a Service.

    Raises: Stalled.
    """

    async def addresses() -> int:
        found = {
            endpoint["addresses"][0]
            async for each in api.items("/apis/discovery.k8s.io/v1/endpointslices")
            if each["metadata"]["namespace"] != "default"
            for endpoint in each.get("endpoints") or ()
            if endpoint["conditions"].get("ready")
        }
        return len(found)

    wanted = sum(each.replicas for each in applications if each.has_service)
    await count_up("endpoints have an address of their own", addresses, wanted, costly=True)

"""The Deployment of a trial, and the checks of its pods and their processes."""

import asyncio
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from orchestra.base.errors import ApiError, Expired
from orchestra.client import Client
from orchestra.linux.rtnetlink import Rtnetlink
from orchestra.objects.kinds import DEPLOYMENT, NODE, POD
from orchestra.objects.manifests import load_documents
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import apps
from orchestra.testing import AsyncCluster
from orchestra_agent.network.addressing.layout import POD_DEVICE_PREFIX
from scripts.chaos_scenarios.heartbeats import Heartbeats
from scripts.chaos_scenarios.waiting import retry

REPLICAS: Final = 4
_UID: Final = b"CHAOS_POD_UID="
_MANIFEST: Final = f"""
apiVersion: apps/v1
kind: Deployment
metadata: {{name: sleepers, namespace: default}}
spec:
  replicas: {REPLICAS}
  selector: {{matchLabels: {{app: sleepers}}}}
  strategy: {{rollingUpdate: {{maxSurge: 1, maxUnavailable: 1}}}}
  template:
    metadata: {{labels: {{app: sleepers}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: sleeper
          command: [sh]
          env:
            - {{name: VERSION, value: "1"}}
            - name: CHAOS_POD_UID
              valueFrom: {{fieldRef: {{fieldPath: metadata.uid}}}}
          resources: {{requests: {{cpu: 10m, memory: 8Mi}}}}
"""


async def deploy(client: Client, heartbeats: Heartbeats) -> None:
    """Creates the Deployment. Raises: ApiError, TimeoutError."""
    (document,) = load_documents(_MANIFEST.encode(), "chaos").objects
    assert isinstance(document.obj, apps.Deployment)
    heartbeats.add_to(document.obj.spec.template)
    await retry(lambda: client.apply(document.obj))


async def upgrade(client: Client, version: int) -> None:
    """Starts a rolling upgrade. Raises: ApiError."""
    change = {"containers": [{"name": "sleeper", "env": [{"name": "VERSION", "value": str(version)}]}]}
    patch = {"spec": {"template": {"spec": change}}}
    await retry(lambda: client.patch(DEPLOYMENT, "default", "sleepers", patch))


async def ready_pods(client: Client, seconds: float, *, allows_spares: bool = False) -> dict[str, str]:
    """Waits until the rollout is complete. Returns the pods' nodes by uid.

    allows_spares: whether the temporary replicas of a flapping node may remain.
    Raises: TimeoutError, with the present state.
    """
    state = "no master has answered"
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        try:
            deployment = await client.get(DEPLOYMENT, "default", "sleepers", timeout=2.0)
            pods = (await client.list(POD, "default", labels="app=sleepers", timeout=2.0)).items
            nodes = (await client.list(NODE, timeout=2.0)).items
        except (ApiError, Expired) as error:
            state = str(error)
        else:
            has_count = len(pods) >= REPLICAS if allows_spares else len(pods) == REPLICAS
            if has_count and _settled(deployment, pods) and all(map(is_ready, nodes)):
                return {pod.metadata.uid: pod.spec.nodeName for pod in pods}
            state = ", ".join(map(_describe, pods)) + f"; {deployment.status}".replace("\n", " ")
        await asyncio.sleep(0.1)
    raise TimeoutError(f"not {REPLICAS} ready pods after {seconds:g} s: {state}")


def _settled(deployment: Any, pods: list[Any]) -> bool:
    status = deployment.status
    return (
        status.observedGeneration >= deployment.metadata.generation
        and status.updatedReplicas == status.replicas == status.availableReplicas == REPLICAS
        and all(is_ready(pod) and not pod.metadata.HasField("deletionTimestamp") for pod in pods)
    )


def _describe(pod: Any) -> str:
    deleting = " deleting" if pod.metadata.HasField("deletionTimestamp") else ""
    ready = "ready" if is_ready(pod) else "not ready"
    return f"{pod.metadata.name} {pod.status.phase} {ready}{deleting} on {pod.spec.nodeName}"


async def check_processes(cluster: AsyncCluster, pods: Mapping[str, str], seconds: float) -> list[str]:
    """Compares the containers' processes on all agents with the pods, for up to `seconds`.

    pods: nodes by uid. Returns the differences.
    """
    end = time.monotonic() + seconds
    while True:
        wrong = await asyncio.to_thread(_wrong, cluster, pods)
        if not wrong or time.monotonic() > end:
            return wrong
        await asyncio.sleep(0.1)


async def check_addresses(client: Client, cluster: AsyncCluster, seconds: float) -> list[str]:
    """Each node has a link for each of its pods' addresses, and no other. Waits up to `seconds` for that."""
    end = time.monotonic() + seconds
    while True:
        wrong = []
        found = (await retry(lambda: client.list(POD, "default"))).items
        if len({pod.status.podIP for pod in found}) < len(found):
            wrong.append(f"two pods have one address: {sorted(pod.status.podIP for pod in found)}")
        for name in [node.metadata.name for node in (await retry(lambda: client.list(NODE))).items]:
            with cluster.machine(name).network(), Rtnetlink() as kernel:
                routed = {route.link: str(route.to[0]) for route in kernel.routes()}
                links = [
                    routed.get(each.ifindex, each.name)
                    for each in kernel.links()
                    if each.name.startswith(POD_DEVICE_PREFIX)
                ]
            wanted = [pod.status.podIP for pod in found if pod.spec.nodeName == name]
            if sorted(links) != sorted(wanted):
                wrong.append(f"{name} has links to {links}, and pods at {wanted}")
        if not wrong or time.monotonic() > end:
            return wrong
        await asyncio.sleep(0.1)


def _wrong(cluster: AsyncCluster, pods: Mapping[str, str]) -> list[str]:
    wrong = []
    running = set()
    for node in cluster.nodes:
        for pid in cluster.machine(node).pids():
            uid = _pod_of(pid)
            if pods.get(uid) == node:
                running.add(uid)
            elif uid:
                wrong.append(f"process {pid} on {node} belongs to pod {uid}, which does not exist")
    wrong += [f"pod {uid} has no process on {node}" for uid, node in pods.items() if uid not in running]
    return wrong


def _pod_of(pid: int) -> str:
    """The uid of a process's pod; "" for a process that is gone, or has not called exec yet."""
    try:
        variables = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    except OSError:
        return ""
    return next((each.removeprefix(_UID).decode() for each in variables if each.startswith(_UID)), "")

"""How soon an autoscaler answers a step in load, and what its measurements cost an agent."""

import asyncio
import time
from pathlib import Path
from typing import Any

from orchestra.client import Client
from orchestra.client.waiting.readiness import wait_for_object
from orchestra.client.waiting.watches import watch_object_until, watch_objects_until
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.readiness import wait_for_node_ports
from orchestra.objects.kinds import DEPLOYMENT, HORIZONTAL_POD_AUTOSCALER, REPLICA_SET
from orchestra.pb import apps
from orchestra.pb import autoscaling_v2_pb2 as autoscaling
from scripts.benchmarks.figures import Figure, latency, percentile
from scripts.benchmarks.idle import SETTLE_SECONDS, own_processes
from scripts.benchmarks.pods import cluster_of, sleepers
from scripts.benchmarks.processes import cpu_seconds, proportional_mb
from scripts.harness.load import Caller
from scripts.harness.services import TARGET_PORT, service
from scripts.harness.tour import WAIT_SECONDS

ROUNDS = 20
ANCHOR_ROUNDS = 5
FOLLOWED_PODS = 100
# Two steady reports fall into it.
WATCHED_SECONDS = 30


def _busy(name: str) -> apps.Deployment:
    made = apps.Deployment(metadata={"name": name, "namespace": "default"})
    made.spec.replicas = 1
    made.spec.selector.matchLabels["app"] = made.spec.template.metadata.labels["app"] = name
    made.spec.template.spec.terminationGracePeriodSeconds = 0
    program = Path(__file__).with_name("busy_server.py").read_text()
    container = made.spec.template.spec.containers.add(name="web", command=["python3", "-Ic", program])
    container.env.add(name="POD").valueFrom.fieldRef.fieldPath = "metadata.name"
    container.ports.add(containerPort=TARGET_PORT)
    container.readinessProbe.handler.tcpSocket.port.intVal = TARGET_PORT
    container.readinessProbe.periodSeconds = 1
    return made


def autoscaler(kind: str, name: str, least: int, most: int) -> autoscaling.HorizontalPodAutoscaler:
    """An autoscaler that keeps the pods of a workload at 20 millicores each."""
    made = autoscaling.HorizontalPodAutoscaler(metadata={"name": name, "namespace": "default"})
    target = made.spec.scaleTargetRef
    target.apiVersion = "apps/v1"
    target.kind = kind
    target.name = name
    made.spec.minReplicas = least
    made.spec.maxReplicas = most
    cpu = made.spec.metrics.add(type="Resource").resource
    cpu.name = "cpu"
    cpu.target.type = "AverageValue"
    cpu.target.averageValue.string = "20m"
    return made


async def measured(client: Client, name: str) -> Any | None:
    """Waits until an autoscaler has measurements of its pods, and returns it."""

    def is_active(found: Any | None) -> bool:
        conditions = found.status.conditions if found else ()
        return any(each.type == "ScalingActive" and each.status == "True" for each in conditions)

    return await watch_object_until(client, HORIZONTAL_POD_AUTOSCALER, "default", name, is_active)


async def application(cluster: LocalCluster, client: Client, name: str) -> Caller:
    """Runs a Deployment of one pod that works for each request, and returns a caller of its Service."""
    await wait_for_object(client, await client.create(_busy(name)), lambda line: None)
    made = await client.create(service(name, app=name, type="NodePort"))
    return Caller(*(await wait_for_node_ports(cluster, made))[0])


async def until_another_pod_answers(caller: Caller) -> None:
    """Sends one request after another, which keeps a pod busy. Raises: the error of a failed request."""
    pods: set[str] = set()
    while len(pods) < 2:
        pods.add(await caller.ask())


async def scale_up_ms() -> list[Figure]:
    """From the first request of a steady stream to an idle pod until the first answer of a second pod.

    Each round has an application of its own, because a step that comes again and again is no sharp rise. The
    anchor is a change of `spec.replicas` by hand, under the same load.
    """
    by_load = []
    by_hand = []
    async with cluster_of(2) as (cluster, client):
        callers = [await application(cluster, client, f"web-{n}") for n in range(ROUNDS + ANCHOR_ROUNDS)]
        for number in range(ROUNDS):
            await client.create(autoscaler("Deployment", f"web-{number}", 1, 2))
        for number, caller in enumerate(callers):
            name = f"web-{number}"
            is_anchor = number >= ROUNDS
            async with asyncio.timeout(WAIT_SECONDS):
                if not is_anchor:
                    await measured(client, name)
                # The last round has ended in step with the agents' samples, which come twice a second.
                await asyncio.sleep(0.5 * number / ROUNDS)
                began = time.perf_counter()
                if is_anchor:
                    scale = await client.get_scale(DEPLOYMENT, "default", name)
                    scale.spec.replicas = 2
                    await client.update_scale(DEPLOYMENT, scale)
                await until_another_pod_answers(caller)
            (by_hand if is_anchor else by_load).append((time.perf_counter() - began) * 1000)
    return [
        latency("scale_up_ms", by_load, anchor="scaled_by_hand_ms", anchor_value=percentile(by_hand, 0.5))
    ]


async def _cost(pids: list[int]) -> tuple[float, float]:
    """The percent of a core and the MB that processes use, once they have settled."""
    await asyncio.sleep(SETTLE_SECONDS)
    before = sum(map(cpu_seconds, pids))
    await asyncio.sleep(WATCHED_SECONDS)
    return (sum(map(cpu_seconds, pids)) - before) / WATCHED_SECONDS * 100, sum(map(proportional_mb, pids))


async def agent_measuring_cpu_pct() -> list[Figure]:
    """Processor time of an agent and its helpers while an autoscaler follows its idle pods, and before that."""
    async with cluster_of(1) as (cluster, client):
        await client.create(sleepers("idle", FOLLOWED_PODS))
        await watch_objects_until(
            client,
            REPLICA_SET,
            "default",
            lambda sets: any(each.status.readyReplicas == FOLLOWED_PODS for each in sets.values()),
            WAIT_SECONDS,
        )
        # The spawner keeps a preforked process for so long after the last start.
        await asyncio.sleep(SETTLE_SECONDS)
        pids = own_processes(cluster, "n1")
        idle, idle_mb = await _cost(pids)
        await client.create(autoscaler("ReplicaSet", "idle", FOLLOWED_PODS, FOLLOWED_PODS))
        async with asyncio.timeout(WAIT_SECONDS):
            await measured(client, "idle")
        used, used_mb = await _cost(pids)
    notes = {"pods": FOLLOWED_PODS, "more_mb": round(used_mb - idle_mb, 1)}
    return [Figure("agent_measuring_cpu_pct", used, "%", anchor="unfollowed", anchor_value=idle, notes=notes)]

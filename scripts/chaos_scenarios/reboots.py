"""Machines that reboot while clients send requests to the others."""

import asyncio
from typing import Final

from orchestra.objects.kinds import DEPLOYMENT, POD, SERVICE
from orchestra.objects.manifests import load_documents
from orchestra.objects.pods.readiness import is_ready
from scripts.chaos_scenarios.trial import Scenario, Trial
from scripts.chaos_scenarios.waiting import POLL_SECONDS, READY_SECONDS, retry
from scripts.harness.load import Load

_NODE_PORT: Final = 30_080
_CLIENTS: Final = 4
_MANIFESTS: Final = f"""
apiVersion: apps/v1
kind: Deployment
metadata: {{name: asked, namespace: default}}
spec:
  replicas: 4
  selector: {{matchLabels: {{app: asked}}}}
  template:
    metadata: {{labels: {{app: asked}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          command: [sh, -c, 'exec python3 -m http.server "$PORT" --bind "$HOST"']
          ports: [{{name: http, containerPort: 80}}]
          readinessProbe: {{tcpSocket: {{port: http}}, periodSeconds: 1}}
---
apiVersion: v1
kind: Service
metadata: {{name: asked, namespace: default}}
spec:
  type: NodePort
  selector: {{app: asked}}
  ports: [{{port: 80, targetPort: http, nodePort: {_NODE_PORT}}}]
"""


async def deploy_web_servers(trial: Trial) -> None:
    """Deploys a web server on every node, and waits until its pods are ready."""
    async with trial.client() as client:
        for document in load_documents(_MANIFESTS.encode(), "chaos").objects:
            await retry(lambda obj=document.obj: client.apply(obj))  # type: ignore[misc]
        async with asyncio.timeout(READY_SECONDS):
            while True:
                found = (await retry(lambda: client.list(POD, "default", labels="app=asked"))).items
                nodes = {pod.spec.nodeName for pod in found if is_ready(pod)}
                if len(found) == 4 and all(map(is_ready, found)) and len(nodes) == len(trial.cluster.nodes):
                    return
                await asyncio.sleep(POLL_SECONDS)


async def remove_web_servers(trial: Trial) -> None:
    async with trial.client() as client:
        for kind in (SERVICE, DEPLOYMENT):
            await retry(lambda kind=kind: client.delete(kind, "default", "asked"))  # type: ignore[misc]


async def reboot(trial: Trial) -> None:
    """Stops an agent whose pods keep running, then cuts its machine's power for some seconds."""
    cluster = trial.cluster
    await deploy_web_servers(trial)
    for _ in trial.rounds():
        name = trial.rng.choice(cluster.nodes)
        # Unlike `cluster.probe`, these clients are outside of the cluster, and use the node ports.
        others = [(cluster.machine(other).address, _NODE_PORT) for other in cluster.nodes if other != name]
        async with Load(others, _CLIENTS, pause_seconds=0.02) as load:
            await trial.pause(0.5, 1.0)
            await cluster.terminate(name)
            await trial.pause(0.0, 0.5)
            await cluster.power_off(name)
            trial.fault(f"{name} is rebooted")
            await trial.pause(3.0, 6.0)
            await cluster.heal(wait=False)
            await trial.wait_for_pods()
        tally = load.tally
        trial.findings.seen.append(f"{tally.answers.total()} answers")
        # Each client may lose the one request that the machine was answering.
        if len(tally.failures) > _CLIENTS or not tally.answers:
            failed = f"{len(tally.failures)} of {tally.asked} requests failed when {name} was rebooted"
            trial.findings.violations.append(f"{failed}: {sorted(set(tally.failures))[:5]}")
    await remove_web_servers(trial)


SCENARIOS = (
    Scenario(
        "machine-rebooted",
        "an agent is stopped in order, then its machine loses power",
        reboot,
        same_pods=False,
    ),
)

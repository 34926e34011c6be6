"""A node's HAProxy is frozen. It must not be reported as serving, and must be replaced."""

import asyncio
import contextlib
import os
import signal
from functools import partial
from pathlib import Path
from typing import Final

from orchestra.client import Client
from orchestra.hosts.local.process import descendants
from orchestra.objects.kinds import INGRESS, POD
from orchestra.objects.manifests import load_documents
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.static_pods import PROXY, proxy_name
from scripts.chaos_scenarios.heartbeats import now
from scripts.chaos_scenarios.reboots import deploy_web_servers, remove_web_servers
from scripts.chaos_scenarios.trial import Scenario, Trial
from scripts.chaos_scenarios.waiting import READY_SECONDS, retry
from scripts.harness.load import Caller

# A change may wait 10 s for HAProxy. Then two failed probes of 2 s make it unready, and five end it.
_READY_SECONDS_MAX: Final = 20.0
_REPLACED_SECONDS: Final = 35.0
_POLL_SECONDS: Final = 0.25
# A new timeout needs a reload, and so HAProxy's master process.
_INGRESS: Final = """
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: asked
  namespace: default
  annotations: {{nginx.ingress.kubernetes.io/proxy-read-timeout: "{seconds}"}}
spec:
  rules:
    - host: {host}
      http: {{paths: [{{path: /, pathType: Prefix, backend: {{service: {{name: asked, port: {{number: 80}}}}}}}}]}}
"""


async def _route(client: Client, number: int) -> str:
    """Gives the Ingress a new host name, and returns that."""
    host = f"round-{number}.example"
    (document,) = load_documents(_INGRESS.format(host=host, seconds=100 + number).encode(), "chaos").objects
    await retry(lambda: client.apply(document.obj))
    return host


async def _serves(trial: Trial, node: str, host: str) -> bool:
    try:
        async with asyncio.timeout(1):
            await Caller(trial.cluster.machine(node).address, 80, name=host).ask()
    except (OSError, ValueError):
        return False
    return True


def _haproxy_pids(trial: Trial, node: str) -> dict[str, list[int]]:
    """Returns the ids of HAProxy's master process and of its workers."""
    found = set()
    for pid in trial.cluster.machine(node).pids():
        # The process may have ended.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if Path(f"/proc/{pid}/comm").read_text() == "haproxy\n":
                found.add(pid)
    workers = found.intersection(child for pid in found for child in descendants(pid))
    return {"master": sorted(found - workers), "workers": sorted(workers)}


async def _wait_until_served(trial: Trial, client: Client, node: str, host: str) -> tuple[float, float]:
    """Returns the seconds until the node serves the host, and for how many its proxy's pod was still Ready."""
    began = now()
    ready_seconds = None
    get_pod = partial(client.get, POD, "kube-system", proxy_name(PROXY, node))
    while not await _serves(trial, node, host):
        if now() > began + READY_SECONDS:
            raise TimeoutError(f"{node} has not served {host} for {READY_SECONDS:g} s")
        if ready_seconds is None and not is_ready(await retry(get_pod)):
            ready_seconds = now() - began
        await asyncio.sleep(_POLL_SECONDS)
    return now() - began, now() - began if ready_seconds is None else ready_seconds


async def freeze_proxy(trial: Trial) -> None:
    """SIGSTOP for HAProxy's workers, its master, or both. In every other round, the routes then change."""
    node = trial.cluster.nodes[0]
    await deploy_web_servers(trial)
    async with trial.client() as client:
        host = await _route(client, 0)
        async with asyncio.timeout(READY_SECONDS):
            while not await _serves(trial, node, host):  # noqa: ASYNC110
                await asyncio.sleep(_POLL_SECONDS)
        for number in trial.rounds():
            roles = (["master", "workers"], ["master"], ["workers"])[number % 3]
            pids = _haproxy_pids(trial, node)
            for pid in (pid for role in roles for pid in pids[role]):
                os.kill(pid, signal.SIGSTOP)
            fault = f"SIGSTOP for the {' and '.join(roles)} of HAProxy"
            trial.fault(fault)
            # A frozen master alone disturbs no request, but only the next reload.
            if number % 2 or roles == ["master"]:
                host = await _route(client, number + 1)
            seconds, ready_seconds = await _wait_until_served(trial, client, node, host)
            result = f"after {fault}, its pod was Ready for {ready_seconds:.0f} s, and served after {seconds:.0f} s"
            trial.note(result)
            if ready_seconds > _READY_SECONDS_MAX or seconds > _REPLACED_SECONDS:
                trial.findings.violations.append(result)
            if set(pids["master"]) & set(_haproxy_pids(trial, node)["master"]):
                trial.findings.violations.append(f"after {fault}, it was not replaced")
            await trial.pause(2.0, 3.0)
        await retry(lambda: client.delete(INGRESS, "default", "asked"))
    await remove_web_servers(trial)


SCENARIOS = (
    Scenario("proxy-frozen", "SIGSTOP for a node's HAProxy", freeze_proxy, pods_only=True, rounds=4),
)

"""Waits until a test cluster's nodes and applications are ready."""

import asyncio
import time
from collections.abc import Collection, Mapping
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.client import Client
from orchestra.client.waiting.readiness import wait_for_object
from orchestra.client.waiting.unready import unready_reason
from orchestra.features.chaos.engine.applications import DAEMON_SET, Inventory, applications_of
from orchestra.features.chaos.engine.survey import read_inventory
from orchestra.features.chaos.engine.weaknesses import services_of
from orchestra.objects.kinds import DAEMON_SET as DAEMON_SET_KIND
from orchestra.objects.kinds import JOB, ApiObject, kind_of
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.testing.errors import ClusterError

_POLL_SECONDS: Final = 0.1


def unready_applications(inventory: Inventory, silent_nodes: Collection[str]) -> Mapping[str, str]:
    """Returns why each application lacks ready pods, by its key.

    The masters take seconds to notice a silent node, so its pods do not count even if they look ready.
    """
    found = {}
    for application in applications_of(inventory):
        stranded = [pod for pod in application.pods if pod.spec.nodeName in silent_nodes]
        others = [pod for pod in application.pods if pod.spec.nodeName not in silent_nodes]
        desired = application.desired
        if application.kind == DAEMON_SET:
            desired = min(desired, len(others)) if stranded else desired
        ready = sum(map(is_ready, others))
        if ready < desired or any(map(is_ready, stranded)):
            reasons = [f"{pod.metadata.name} is on the lost node {pod.spec.nodeName}" for pod in stranded]
            reasons += [f"{pod.metadata.name}: {unready_reason(pod)}" for pod in others if not is_ready(pod)]
            found[application.key] = "; ".join([f"{ready} of {desired} pods are ready", *reasons[:3]])
    return found


async def wait_for_applications(
    client: Client, namespace: str, silent_nodes: Collection[str], seconds: float
) -> None:
    """Waits until workloads are rolled out, Jobs are complete, and Services have endpoints.

    Raises: ClusterError.
    """
    deadline = time.monotonic() + seconds
    while True:
        inventory = await read_inventory(client, namespace)
        unready = unready_applications(inventory, silent_nodes)
        if not unready:
            break
        if time.monotonic() > deadline:
            lines = [f"not ready after {seconds:g} s:", *(f"{key}: {why}" for key, why in unready.items())]
            raise ClusterError("\n  ".join(lines))
        await asyncio.sleep(_POLL_SECONDS)
    # A DaemonSet's rollout never completes while a node is lost.
    objects: list[ApiObject] = [
        each for each in inventory.workloads if not (silent_nodes and kind_of(each) is DAEMON_SET_KIND)
    ]
    # A Compose service without `restart` is a Job that keeps running.
    jobs = (await client.list(JOB, namespace, labels=f"!{SERVICE_LABEL}")).items
    objects += [job for job in jobs if not job.metadata.ownerReferences]
    for application in applications_of(inventory):
        objects += services_of(application, inventory)
    try:
        for obj in objects:
            if not obj.metadata.ownerReferences:
                remaining = max(1, round(deadline - time.monotonic()))
                await wait_for_object(client, obj, lambda _: None, seconds=remaining)
    except OrchestraError as error:
        raise ClusterError(str(error)) from None

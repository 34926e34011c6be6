"""A controller that gives each Deployment with the label `protect` a disruption budget.

python controller.py
orchestra label deployment web protect=yes
orchestra get poddisruptionbudgets
"""

import asyncio
import contextlib

from orchestra.base.errors import ApiError
from orchestra.client import Client
from orchestra.objects.kinds import DEPLOYMENT
from orchestra.pb import apps, meta, policy

NAMESPACE = "default"
RESYNC_SECONDS = 30
RETRY_SECONDS = 2


def budget_for(deployment: apps.Deployment) -> policy.PodDisruptionBudget:
    name = deployment.metadata.name
    # The cluster deletes an object together with its owner.
    owner = meta.OwnerReference(
        apiVersion="apps/v1", kind="Deployment", name=name, uid=deployment.metadata.uid
    )
    budget = policy.PodDisruptionBudget(
        metadata=meta.ObjectMeta(name=name, namespace=NAMESPACE, ownerReferences=[owner]),
        spec=policy.PodDisruptionBudgetSpec(selector=deployment.spec.selector),
    )
    budget.spec.maxUnavailable.intVal = 1
    return budget


async def reconcile(client: Client, deployment: apps.Deployment) -> None:
    name = deployment.metadata.name
    if "protect" in deployment.metadata.labels:
        await client.server_apply(budget_for(deployment))
        print(f"{name} is protected", flush=True)
        return
    for budget in await client.list("pdb", NAMESPACE, fields=f"metadata.name={name}"):
        if any(owner.uid == deployment.metadata.uid for owner in budget.metadata.ownerReferences):
            await client.delete("pdb", NAMESPACE, name, uid=budget.metadata.uid)
            print(f"{name} is no longer protected", flush=True)


async def try_to_reconcile(client: Client, deployment: apps.Deployment) -> None:
    try:
        await reconcile(client, deployment)
    except ApiError as error:
        print(f"{deployment.metadata.name}: {error}", flush=True)


async def list_and_watch(client: Client) -> None:
    """Reconciles all Deployments, and then those that change within RESYNC_SECONDS."""
    deployments = await client.list(DEPLOYMENT, NAMESPACE)
    for deployment in deployments:
        await try_to_reconcile(client, deployment)
    with contextlib.suppress(TimeoutError):
        async with (
            asyncio.timeout(RESYNC_SECONDS),
            client.watch(DEPLOYMENT, NAMESPACE, revision=deployments.revision) as events,
        ):
            async for event in events:
                if event.obj and event.type != "DELETED":
                    await try_to_reconcile(client, event.obj)


async def main() -> None:
    async with Client(field_manager="budget-controller") as client:
        # Starting over retries what has failed, and restores a budget that someone has deleted.
        while True:
            try:
                await list_and_watch(client)
            except ApiError as error:
                # For example, no master is reachable, or the watch's revision has expired.
                print(f"cannot watch Deployments: {error}", flush=True)
                await asyncio.sleep(RETRY_SECONDS)


asyncio.run(main())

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


async def reconcile(client: Client, deployment: apps.Deployment, *, is_protected: bool) -> None:
    name = deployment.metadata.name
    if is_protected:
        await client.server_apply(budget_for(deployment))
        print(f"{name} is protected", flush=True)
        return
    for budget in await client.list("pdb", NAMESPACE, fields=f"metadata.name={name}"):
        if any(owner.uid == deployment.metadata.uid for owner in budget.metadata.ownerReferences):
            await client.delete("pdb", NAMESPACE, name, uid=budget.metadata.uid)
            print(f"{name} is no longer protected", flush=True)


async def follow(client: Client) -> None:
    # A watch begins with all existing objects, and survives a change of master.
    async with client.watch(DEPLOYMENT, NAMESPACE) as events:
        async for event in events:
            if event.obj and event.type != "DELETED":
                try:
                    await reconcile(client, event.obj, is_protected="protect" in event.obj.metadata.labels)
                except ApiError as error:
                    print(f"{event.obj.metadata.name}: {error}", flush=True)


async def main() -> None:
    async with Client(field_manager="budget-controller") as client:
        # Starting over retries what has failed, and restores a budget that someone has deleted.
        while True:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(follow(client), RESYNC_SECONDS)


asyncio.run(main())

"""The main steps of `orchestra up`, once it has started the processes of a cluster on this machine.

They deploy the user's manifests, and keep the cluster running until the user stops it.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TYPE_CHECKING, TypeAlias, cast

from orchestra.aio.waiting import first_of
from orchestra.client.waiting.readiness import Show, wait_for_object
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.readiness import serving_nodes, wait_for_node_ports
from orchestra.hosts.local.records import ClusterRecord
from orchestra.objects.kinds import JOB, SERVICE, ApiObject, kind_of

if TYPE_CHECKING:
    from orchestra.client import Client
    from orchestra.objects.manifests import ManifestObject
    from orchestra.pb import batch, core

Step: TypeAlias = Callable[[], Awaitable[None]]


async def keep_running(
    cluster: LocalCluster, stop: asyncio.Event, bring_up: Step, maintain: Step | None
) -> None:
    """Runs `bring_up` and afterwards `maintain`. Returns once `stop` is set, which cancels either.

    `bring_up` deploys the manifests. `maintain` is the work of `up` while the cluster runs: for example,
    `up --watch` redeploys when source files change. This function also returns if `maintain` does.

    Raises: the error of a step; OrchestraError if too few masters are left running.
    """
    bringing_up = asyncio.ensure_future(bring_up())
    await first_of(stop.wait(), asyncio.shield(bringing_up))
    if not bringing_up.done():
        bringing_up.cancel()
        await asyncio.wait([bringing_up])
        return
    bringing_up.result()
    await first_of(stop.wait(), cluster.failed.wait(), *([maintain()] if maintain else []))
    if cluster.failed.is_set():
        raise cluster.start_error()


async def deploy(
    client: "Client",
    cluster: ClusterRecord,
    objects: Sequence[ApiObject],
    manifests: "Mapping[int, ManifestObject]",
    show: Show,
    say: Show,
    seconds: float = 0,
) -> "list[core.Service]":
    """Applies the objects, and waits until each is ready and the Services' node ports accept connections.

    `show` receives a progress line, which the next one replaces. `say` receives lines that stay on the
    screen. `seconds` limits the wait for each object, and 0 selects the default. Returns the Services among
    the objects, as the cluster has stored them. `manifests` has the source of each object, by its id().
    """
    services = []
    for obj in objects:
        applied, outcome = await client.apply(obj, manifest=manifests[id(obj)].data)
        say(f"{kind_of(applied).singular}/{applied.metadata.name} {outcome}")
        if kind_of(applied) is SERVICE:
            services.append(cast("core.Service", applied))
    await wait_until_served(client, cluster, objects, show, say, seconds)
    return services


async def wait_until_served(
    client: "Client",
    cluster: ClusterRecord,
    objects: Sequence[ApiObject],
    show: Show,
    say: Show,
    seconds: float,
) -> None:
    """Does the waiting of `deploy`, for objects that are applied already."""
    # This import is slow, so it is deferred until now, when the cluster's processes have been started.
    from orchestra.client.waiting.jobs import wait_for_job

    # Services come last. If pods fail, the error from waiting for their workload says why.
    for obj in sorted(objects, key=lambda obj: kind_of(obj) is SERVICE):
        if kind_of(obj) is JOB:
            await wait_for_job(client, cast("batch.Job", obj), show, say)
        else:
            await wait_for_object(client, obj, show, say, seconds=seconds)
        if kind_of(obj) is SERVICE and cast("core.Service", obj).spec.selector:
            stored = await client.get(SERVICE, obj.metadata.namespace, obj.metadata.name)
            # All nodes serve the node ports. With externalTrafficPolicy Local, only those with endpoints do.
            node_names = await serving_nodes(client, cluster, stored)
            await wait_for_node_ports(cluster, stored, node_names)

"""Waits until nodes, objects and node ports of a local cluster are ready. For `up`, `apply --wait` and
the benchmarks.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, TypeAlias

from orchestra.aio.backoff import Backoff
from orchestra.aio.waiting import first_of
from orchestra.base.errors import DeadlineExceeded, Expired, OrchestraError, Unavailable
from orchestra.base.log import get_logger
from orchestra.cli.pulls import Pulls
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.kinds import (
    ENDPOINT_SLICE,
    JOB,
    NODE,
    POD,
    SERVICE,
    ApiObject,
    Kind,
    kind_of,
)
from orchestra.objects.pods.network import POD_NETWORK
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.rollouts import keeps_pods, progress_of

if TYPE_CHECKING:
    from orchestra.client import Client

log = get_logger("up")
Show: TypeAlias = Callable[[str], None]

READY_SECONDS = 60.0
ROLLOUT_SECONDS = 120.0


async def wait_for_nodes(client: "Client", cluster: LocalCluster, show: Show) -> None:
    """Waits until the nodes of all agents are Ready. Raises: OrchestraError after READY_SECONDS."""
    wanted = len(cluster.agents)

    def ready(nodes: Mapping[str, ApiObject]) -> bool:
        count = sum(is_ready(node) for node in nodes.values())
        show(f"{count} of {wanted} nodes are Ready")
        return count >= wanted

    show("waiting for the master" if len(cluster.masters) == 1 else "waiting for the masters")
    try:
        await first_of(follow(client, NODE, "", ready, READY_SECONDS), cluster.failed.wait())
        if cluster.failed.is_set():
            raise cluster.start_error()
    except TimeoutError:
        logs = "\n".join(f"{name}: {master.log_tail()}" for name, master in cluster.masters.items())
        raise OrchestraError(
            f"the nodes are not Ready after {READY_SECONDS:g} s; the masters' logs end with\n{logs}"
        ) from None


async def wait_for_object(
    client: "Client", obj: ApiObject, show: Show, say: Show | None = None, *, seconds: float = 0
) -> None:
    """Waits until replicas are available, a pod is ready, a Job is complete, or a Service answers.

    say: for lines that stay.
    Raises: OrchestraError after `seconds`, by default ROLLOUT_SECONDS, in which no pull has advanced.
    """
    seconds = seconds or ROLLOUT_SECONDS
    kind = kind_of(obj)
    namespace, name = obj.metadata.namespace, obj.metadata.name
    label = f"{kind.singular}/{name}"

    def done(objects: Mapping[str, ApiObject]) -> bool:
        now = objects.get(f"{namespace}/{name}")
        if now is None:
            return False
        have, want, complete = progress_of(now)
        show(f"{label}: {have} of {want} available")
        return complete

    def pod_ready(objects: Mapping[str, ApiObject]) -> bool:
        now = objects.get(f"{namespace}/{name}")
        show(f"{label}: {now.status.phase if now is not None else 'waiting'}")
        return now is not None and (is_ready(now) or now.status.phase in FINISHED)

    def answered(slices: Mapping[str, ApiObject]) -> bool:
        show(f"{label}: waiting for a ready endpoint")
        return any(
            each.metadata.labels.get("kubernetes.io/service-name") == name
            and any(endpoint.conditions.ready for endpoint in each.endpoints)
            for each in slices.values()
        )

    async def until(watched: Kind, enough: Callable[[Mapping[str, ApiObject]], bool]) -> None:
        def extend() -> None:
            if not limit.expired():
                limit.reschedule(asyncio.get_running_loop().time() + seconds)

        async with asyncio.timeout(seconds) as limit:
            # Of all pods, because this object's may not be ready before others run.
            pulls = Pulls(show, say or show, extend).watch(client, namespace)
            await first_of(follow(client, watched, namespace, enough, None), pulls)

    try:
        if keeps_pods(kind):
            await until(kind, done)
        elif kind is JOB:
            await until(kind, lambda found: _is_job_done(found.get(f"{namespace}/{name}")))
        elif kind is POD:
            await until(kind, pod_ready)
        elif kind is SERVICE and obj.spec.selector:
            await until(ENDPOINT_SLICE, answered)
    except TimeoutError:
        from orchestra.cli.unready import unready_reasons

        lines = [
            f"{label} is not ready after {seconds:g} s",
            *await unready_reasons(client, obj),
        ]
        raise OrchestraError("\n".join(lines)) from None


def _is_job_done(job: ApiObject | None) -> bool:
    """Whether there is no more to wait for. Raises: OrchestraError if the Job has failed."""
    from orchestra.cli.unready import outcome_of

    if job is not None and jobs.true_condition(job.status, jobs.FAILED):
        raise OrchestraError(outcome_of(job))
    return job is not None and (job.spec.suspend or jobs.end_of(job) is not None)


async def pod_network_obstacle(client: "Client") -> str:
    """Why a node has no pod network, "" if all have one. A node knows that before its first pod starts."""
    conditions = (each for node in (await client.list(NODE)).items for each in node.status.conditions)
    return next(
        (each.message for each in conditions if each.type == POD_NETWORK and each.status != "True"), ""
    )


async def serving_nodes(client: "Client", cluster: LocalCluster, service: ApiObject) -> list[str]:
    """The nodes that answer on a Service's node ports."""
    if service.spec.externalTrafficPolicy != "Local":
        return list(cluster.agents)
    labels = f"kubernetes.io/service-name={service.metadata.name}"
    slices = (await client.list(ENDPOINT_SLICE, service.metadata.namespace, labels=labels)).items
    having = {
        endpoint.nodeName for each in slices for endpoint in each.endpoints if endpoint.conditions.ready
    }
    return [name for name in cluster.agents if name in having]


async def wait_for_node_ports(
    cluster: LocalCluster, service: ApiObject, nodes: Sequence[str] | None = None
) -> list[tuple[str, int]]:
    """Waits until nodes, by default all, accept connections on a Service's TCP node ports; returns those.

    Agents receive an EndpointSlice slightly later than this client.
    Raises: OrchestraError after ROLLOUT_SECONDS.
    """
    targets = [
        (cluster.address(agent), port.nodePort)
        for port in service.spec.ports
        if port.nodePort and port.protocol == "TCP"
        for agent in (cluster.agents if nodes is None else nodes)
    ]
    try:
        async with asyncio.timeout(ROLLOUT_SECONDS):
            for host, port in targets:
                await _until_connected(host, port)
    except TimeoutError:
        raise OrchestraError(
            f"service/{service.metadata.name} does not answer on every node after {ROLLOUT_SECONDS:g} s"
        ) from None
    return targets


async def _until_connected(host: str, port: int) -> None:
    backoff = Backoff(5, 200)
    while True:
        try:
            _, writer = await asyncio.open_connection(host, port)
        except OSError:
            await asyncio.sleep(backoff.next_ms() / 1000)
        else:
            writer.close()
            return


async def follow(
    client: "Client",
    kind: Kind,
    namespace: str,
    enough: Callable[[Mapping[str, ApiObject]], bool],
    seconds: float | None,
) -> None:
    """Watches a kind until `enough` returns true for all its objects, by `namespace/name`.

    Raises: TimeoutError.
    """
    backoff = Backoff(20, 500)
    async with asyncio.timeout(seconds):
        while True:
            objects: dict[str, ApiObject] = {}
            try:
                async for event in client.watch(kind, namespace, bookmarks=True):
                    if event.obj is None:
                        # A bookmark: all events of a revision were received.
                        if enough(objects):
                            return
                        continue
                    key = f"{event.obj.metadata.namespace}/{event.obj.metadata.name}"
                    if event.type == "DELETED":
                        objects.pop(key, None)
                    else:
                        objects[key] = event.obj
            except (Unavailable, DeadlineExceeded, Expired) as error:
                log.debug("restarting a watch", kind=kind.kind, error=error)
            await asyncio.sleep(backoff.next_ms() / 1000)

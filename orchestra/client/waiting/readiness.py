"""Waits until an applied object is ready, for `up`, `apply --wait` and the benchmarks."""

import asyncio
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, TypeAlias, cast

from orchestra.aio.waiting import first_of
from orchestra.base.errors import OrchestraError
from orchestra.client.waiting.pulls import Pulls
from orchestra.client.waiting.watches import follow
from orchestra.objects.kinds import (
    ENDPOINT_SLICE,
    JOB,
    NODE,
    POD,
    SERVICE,
    ApiObject,
    Kind,
    ObjectT,
    kind_of,
)
from orchestra.objects.pods.network import POD_NETWORK
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.rollouts import keeps_pods, progress_of
from orchestra.objects.workloads.scale_to_zero import wakes

if TYPE_CHECKING:
    from orchestra.client.client import Client
    from orchestra.objects.kinds.families import ScalableObject
    from orchestra.pb import apps, batch, core, discovery

Show: TypeAlias = Callable[[str], None]
ROLLOUT_SECONDS = 120.0


async def wait_for_object(
    client: "Client", obj: ApiObject, show: Show, say: Show | None = None, *, seconds: float = 0
) -> None:
    """Waits until replicas are available, a pod is ready, a Job is complete, or a Service answers.

    `show` gets lines of progress, and `say` gets lines that should stay. It raises OrchestraError after
    `seconds`, by default ROLLOUT_SECONDS, in which no pull has advanced.
    """
    seconds = seconds or ROLLOUT_SECONDS
    kind = kind_of(obj)
    namespace = obj.metadata.namespace
    name = obj.metadata.name
    label = f"{kind.singular}/{name}"

    def done(objects: "Mapping[str, ScalableObject | apps.DaemonSet]") -> bool:
        now = objects.get(f"{namespace}/{name}")
        if now is None:
            return False
        have, want, complete = progress_of(now)
        show(f"{label}: {have} of {want} available")
        return complete

    def pod_ready(objects: "Mapping[str, core.Pod]") -> bool:
        now = objects.get(f"{namespace}/{name}")
        show(f"{label}: {now.status.phase if now is not None else 'waiting'}")
        return now is not None and (is_ready(now) or now.status.phase in FINISHED)

    def answered(slices: "Mapping[str, discovery.EndpointSlice]") -> bool:
        show(f"{label}: waiting for a ready endpoint")
        return any(
            each.metadata.labels.get("kubernetes.io/service-name") == name
            # A Service whose pods sleep answers too.
            and (any(it.conditions.ready for it in each.endpoints) or (wakes([each]) and not each.endpoints))
            for each in slices.values()
        )

    async def until(watched: "Kind[ObjectT]", enough: "Callable[[Mapping[str, ObjectT]], bool]") -> None:
        def extend() -> None:
            if not limit.expired():
                limit.reschedule(asyncio.get_running_loop().time() + seconds)

        async with asyncio.timeout(seconds) as limit:
            # Of all pods, because this object's may not be ready before others run.
            pulls = Pulls(show, say or show, extend).watch(client, namespace)
            await first_of(follow(client, watched, namespace, enough, None), pulls)

    try:
        if keeps_pods(kind):
            await until(cast("Kind[ScalableObject | apps.DaemonSet]", kind), done)
        elif kind is JOB:
            await until(JOB, lambda found: _is_job_done(found.get(f"{namespace}/{name}")))
        elif kind is POD:
            await until(POD, pod_ready)
        elif kind is SERVICE and cast("core.Service", obj).spec.selector:
            await until(ENDPOINT_SLICE, answered)
    except TimeoutError:
        from orchestra.client.waiting.unready import unready_reasons

        lines = [
            f"{label} is not ready after {seconds:g} s",
            *await unready_reasons(client, obj),
        ]
        raise OrchestraError("\n".join(lines)) from None


def _is_job_done(job: "batch.Job | None") -> bool:
    """Returns whether the Job is suspended or complete. It raises OrchestraError if the Job has failed."""
    from orchestra.client.waiting.unready import outcome_of

    if job is not None and jobs.true_condition(job.status, jobs.FAILED):
        raise OrchestraError(outcome_of(job))
    return job is not None and (job.spec.suspend or jobs.end_of(job) is not None)


async def pod_network_obstacle(client: "Client") -> str:
    """Returns why a node has no pod network, or "" if all have one.

    A node knows this before its first pod starts.
    """
    conditions = (each for node in (await client.list(NODE)).items for each in node.status.conditions)
    return next(
        (each.message for each in conditions if each.type == POD_NETWORK and each.status != "True"), ""
    )

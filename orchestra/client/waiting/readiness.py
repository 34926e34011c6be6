"""Waits until an applied object is ready."""

import asyncio
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, TypeAlias, cast

from orchestra.aio.waiting import first_of
from orchestra.base.errors import OrchestraError
from orchestra.client.waiting.pulls import PullReporter
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.objects.kinds import ENDPOINT_SLICE, JOB, NODE, POD, SERVICE, ApiObject, Kind, ObjectT, kind_of
from orchestra.objects.pods.network import POD_NETWORK
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.rollouts import keeps_pods_running, progress_of
from orchestra.objects.workloads.scale_to_zero import service_may_sleep

if TYPE_CHECKING:
    from orchestra.client.client import Client
    from orchestra.objects.kinds.families import ScalableObject
    from orchestra.pb import apps, batch, core, discovery

# A callback that displays one line to the user.
Show: TypeAlias = Callable[[str], None]
ROLLOUT_SECONDS = 120.0


async def wait_for_object(
    client: "Client", obj: ApiObject, show: Show, say: Show | None = None, *, seconds: float = 0
) -> None:
    """Waits until replicas are available, a pod is ready, a Job is complete, or a Service has an endpoint.

    It returns at once for other kinds, and for a Service without a selector. `show` gets transient progress
    lines, and `say` gets messages that should stay on the screen.

    Raises: OrchestraError after `seconds`, by default ROLLOUT_SECONDS. The timeout starts again whenever an
    image pull in the object's namespace receives more bytes.
    """
    seconds = seconds or ROLLOUT_SECONDS
    kind = kind_of(obj)
    namespace = obj.metadata.namespace
    name = obj.metadata.name
    label = f"{kind.singular}/{name}"

    def is_rolled_out(objects: "Mapping[str, ScalableObject | apps.DaemonSet]") -> bool:
        current = objects.get(f"{namespace}/{name}")
        if current is None:
            return False
        available, desired, is_complete = progress_of(current)
        show(f"{label}: {available} of {desired} available")
        return is_complete

    def is_pod_ready(objects: "Mapping[str, core.Pod]") -> bool:
        pod = objects.get(f"{namespace}/{name}")
        show(f"{label}: {pod.status.phase if pod is not None else 'waiting'}")
        return pod is not None and (is_ready(pod) or pod.status.phase in FINISHED)

    def is_service_ready(slices: "Mapping[str, discovery.EndpointSlice]") -> bool:
        show(f"{label}: waiting for a ready endpoint")
        # A Service whose workload can scale to zero is ready even without endpoints.
        return any(
            each.metadata.labels.get("kubernetes.io/service-name") == name
            and (
                any(it.conditions.ready for it in each.endpoints)
                or (service_may_sleep([each]) and not each.endpoints)
            )
            for each in slices.values()
        )

    async def wait_until(
        watched: "Kind[ObjectT]", is_done: "Callable[[Mapping[str, ObjectT]], bool]"
    ) -> None:
        def extend_timeout() -> None:
            if not limit.expired():
                limit.reschedule(asyncio.get_running_loop().time() + seconds)

        async with asyncio.timeout(seconds) as limit:
            # Watch the image pulls of all pods in the namespace: a web server, say, may not get ready while
            # the image of its database is still being pulled.
            reporter = PullReporter(show=show, failed=say or show, advanced=extend_timeout)
            pulls = reporter.watch(client, namespace)
            await first_of(watch_objects_until(client, watched, namespace, is_done, seconds=None), pulls)

    try:
        if keeps_pods_running(kind):
            await wait_until(cast("Kind[ScalableObject | apps.DaemonSet]", kind), is_rolled_out)
        elif kind is JOB:
            await wait_until(JOB, lambda found: _is_job_done(found.get(f"{namespace}/{name}")))
        elif kind is POD:
            await wait_until(POD, is_pod_ready)
        elif kind is SERVICE and cast("core.Service", obj).spec.selector:
            await wait_until(ENDPOINT_SLICE, is_service_ready)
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
    return job is not None and (job.spec.suspend or jobs.finished_condition(job) is not None)


async def pod_network_obstacle(client: "Client") -> str:
    """Returns why some node cannot give pods their own IP addresses, or "" if all nodes can.

    Each node reports this in a node condition of the type PodNetwork, which only Orchestra has.
    """
    conditions = (each for node in (await client.list(NODE)).items for each in node.status.conditions)
    return next(
        (each.message for each in conditions if each.type == POD_NETWORK and each.status != "True"), ""
    )

"""Waits for a Job's pods to start, for `orchestra logs job/NAME`, and for a Job to end, for `orchestra
up`.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from orchestra.aio.waiting import first_of
from orchestra.base.errors import OrchestraError
from orchestra.client.selecting import pods_of
from orchestra.client.waiting.unready import outcome_of, unready_reasons
from orchestra.client.waiting.watches import watch_object_until, watch_objects_until
from orchestra.objects.kinds import JOB, POD, ObjectT
from orchestra.objects.workloads import jobs
from orchestra.pb import batch, core

if TYPE_CHECKING:
    from orchestra.client.client import Client

# How long `logs` waits for a first pod, as kubectl does.
_START_SECONDS = 20.0
# How long `up` waits for a Job to end. A short Job, such as a database migration, typically ends in this
# time. A longer Job keeps running after `up` has stopped waiting.
_END_SECONDS = 10.0


class NoJob(OrchestraError):
    """A CronJob has no Job."""


def _starts_no_pods(job: batch.Job | None) -> bool:
    """Whether a Job starts no more pods: it is deleted, suspended, or finished."""
    return job is None or job.spec.suspend or not jobs.may_run_pods(job)


def _has_run(pod: core.Pod) -> bool:
    """Whether a pod has left the phase Pending, or one of its init containers has started."""
    return pod.status.phase != "Pending" or any(
        each.restartCount or not each.state.HasField("waiting") for each in pod.status.initContainerStatuses
    )


def _newest_first(objects: Sequence[ObjectT]) -> list[ObjectT]:
    return sorted(objects, key=lambda obj: -obj.metadata.creationTimestamp.seconds)


async def pods_with_logs(client: "Client", job: batch.Job) -> list[core.Pod]:
    """Returns the Job's pods: first those that have run, then the others, each group newest first.

    If none has run and the Job may start one, it first waits up to _START_SECONDS for that.
    """
    namespace = job.metadata.namespace
    uid = job.metadata.uid

    def started(pods: Mapping[str, core.Pod]) -> bool:
        return any(
            _has_run(pod) and any(owner.uid == uid for owner in pod.metadata.ownerReferences)
            for pod in pods.values()
        )

    pods = await pods_of(client, job)
    if not _starts_no_pods(job) and not any(map(_has_run, pods)):
        # After a timeout, the caller's request for the log fails with the reason why the pod is waiting.
        with suppress(TimeoutError):
            await first_of(
                watch_objects_until(client, POD, namespace, started, _START_SECONDS),
                watch_object_until(client, JOB, namespace, job.metadata.name, _starts_no_pods),
            )
        pods = await pods_of(client, job)
    return sorted(_newest_first(pods), key=lambda pod: not _has_run(pod))


async def newest_job(client: "Client", cron: batch.CronJob) -> batch.Job:
    """Returns the last Job of a CronJob, and raises NoJob if there is none."""
    for job in _newest_first((await client.list(JOB, cron.metadata.namespace)).items):
        if any(owner.uid == cron.metadata.uid for owner in job.metadata.ownerReferences):
            return job
    name = cron.metadata.name
    raise NoJob(f"cronjob/{name} has no job: orchestra create job NAME --from=cronjob/{name} starts one")


async def wait_for_job(
    client: "Client", job: batch.Job, show: Callable[[str], None], say: Callable[[str], None]
) -> None:
    """Waits up to _END_SECONDS for a Job to end, and reports its outcome or why it is unfinished.

    `show` updates a transient progress line, and `say` prints a permanent message.
    A failed Job raises no error, because `orchestra up` would then exit and shut down its local cluster.
    """
    namespace = job.metadata.namespace
    name = job.metadata.name

    def is_finished(found: Mapping[str, batch.Job]) -> bool:
        nonlocal job
        job = found.get(f"{namespace}/{name}", job)
        show(f"job/{name}: {job.status.succeeded} of {job.spec.completions or 1} complete")
        return _starts_no_pods(found.get(f"{namespace}/{name}"))

    try:
        await watch_objects_until(client, JOB, namespace, is_finished, _END_SECONDS)
    except TimeoutError:
        say("\n".join([f"job/{name} has not finished yet", *await unready_reasons(client, job)]))
    if message := outcome_of(job):
        say(message)

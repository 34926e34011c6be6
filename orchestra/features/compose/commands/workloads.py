"""Examines, applies and deletes the workloads of a Compose project.

Stopping a container keeps its pod: see `control/stopping.py`. But a store may hold a *stopped* workload,
which has no pod until `resume`: a Deployment or a StatefulSet has zero replicas, a Job is suspended, and a
DaemonSet selects no node.
"""

import asyncio
import contextlib
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from orchestra.base.errors import Forbidden, NotFound, OrchestraError, PreconditionFailed
from orchestra.client.waiting.watches import wait_until_deleted
from orchestra.features.compose.commands.control.watching import pods_when
from orchestra.features.compose.commands.projects import DeployedProject, Workload
from orchestra.features.compose.conversion.stopping import resume_patch
from orchestra.features.compose.requests import JOB_LABELS
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD, ApiObject, kind_of
from orchestra.objects.pods import start_order
from orchestra.objects.pods.isolation import COMPOSE_FIELD_MANAGER
from orchestra.objects.pods.phases import FINISHED, STOPPED_CONTAINERS
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.problems import deleted_claims
from orchestra.objects.workloads import jobs
from orchestra.pb import apps, batch, core

if TYPE_CHECKING:
    from orchestra.client import Client

# How long a deletion may take beyond the pods' grace period.
_DELETION_SECONDS: Final = 60


def is_finished(workload: Workload) -> bool:
    """Whether a workload is a Job that has succeeded or failed."""
    return isinstance(workload, batch.Job) and jobs.finished_condition(workload) is not None


def has_succeeded(workload: Workload) -> bool:
    """Whether a workload is a Job whose pods have all exited with 0."""
    return isinstance(workload, batch.Job) and jobs.true_condition(workload.status, jobs.COMPLETE) is not None


def is_unobserved(workload: Workload) -> bool:
    """Whether a workload is a DaemonSet whose controller has yet to say how many pods it wants."""
    return (
        isinstance(workload, apps.DaemonSet)
        and workload.status.observedGeneration < workload.metadata.generation
    )


def is_current(pod: core.Pod, workload: Workload) -> bool:
    """Whether a pod has the workload's present template, and is not being deleted."""
    key = start_order.CONFIG_HASH_LABEL
    has_template = pod.metadata.labels.get(key) == workload.spec.template.metadata.labels.get(key)
    return has_template and not pod.metadata.HasField("deletionTimestamp")


def wanted_pods(workload: Workload) -> int:
    """Returns how many pods a workload is to have, running or finished."""
    if isinstance(workload, batch.Job):
        return 0 if workload.spec.suspend else workload.spec.completions
    if isinstance(workload, apps.DaemonSet):
        return workload.status.desiredNumberScheduled
    return workload.spec.replicas


async def check_keeps_data(deployed: DeployedProject, objects: Sequence[ApiObject]) -> None:
    """Raises OrchestraError if stopping these objects' pods would erase a claim that is not among them."""
    client = deployed.client
    uids = {obj.metadata.uid for obj in objects}
    deleted = {
        each.metadata.name: each
        for each in (await client.list(PERSISTENT_VOLUME_CLAIM, deployed.namespace)).items
        if each.metadata.HasField("deletionTimestamp")
        and each.spec.volumeName
        and each.metadata.uid not in uids
    }
    if not deleted:
        return
    for pod in _remaining_pods(await deployed.pods(), objects):
        for claim in (deleted[name] for name in deleted_claims.held_claims(pod) if name in deleted):
            # A user who may not read the volume cannot rule the erasure out.
            with contextlib.suppress(Forbidden):
                try:
                    volume = await client.get(PERSISTENT_VOLUME, "", claim.spec.volumeName)
                except NotFound:
                    continue
                if not deleted_claims.is_doomed(claim, volume):
                    continue
            raise OrchestraError(str(deleted_claims.problem_of(claim, pod)))


async def resume(deployed: DeployedProject, workload: Workload, *, keeps_replicas: bool = False) -> None:
    """Starts a stopped workload. With `keeps_replicas`, the caller has set their number. Raises: ApiError."""
    patch = resume_patch(workload, keeps_replicas=keeps_replicas)
    await deployed.client.patch(kind_of(workload), deployed.namespace, workload.metadata.name, patch, "merge")


def as_new_job(job: batch.Job) -> batch.Job:
    """Returns a stored Job without its status, and without what the API server has generated for it."""
    from orchestra.objects.own_names.problems import drop_ineffective

    new = batch.Job(spec=job.spec)
    new.metadata.name = job.metadata.name
    new.metadata.namespace = job.metadata.namespace
    new.metadata.labels.update(job.metadata.labels)
    new.metadata.annotations.update(job.metadata.annotations)
    new.metadata.annotations.pop(STOPPED_CONTAINERS, None)
    new.spec.ClearField("selector")
    for label in JOB_LABELS:
        new.spec.template.metadata.labels.pop(label, None)
    drop_ineffective(new)
    return new


async def apply_object(client: "Client", obj: ApiObject) -> ApiObject:
    """Creates or updates one of a project's objects. The files win over changes that were made by hand."""
    return await client.server_apply(obj, force=True, field_manager=COMPOSE_FIELD_MANAGER)


async def create_namespace(client: "Client", objects: Sequence[ApiObject]) -> None:
    """Applies the Namespace among a project's objects, which only a new project has."""
    for obj in objects:
        if isinstance(obj, core.Namespace):
            await apply_object(client, obj)


async def delete(deployed: DeployedProject, objects: Sequence[ApiObject], grace_seconds: int | None) -> None:
    """Deletes objects, and waits until they and their pods are gone. Raises: OrchestraError."""
    await wait_until_gone(deployed, await delete_with_pods(deployed, objects, grace_seconds))


async def delete_with_pods(
    deployed: DeployedProject, objects: Sequence[ApiObject], grace_seconds: int | None
) -> list[ApiObject]:
    """Deletes objects, and waits only for their pods. Returns the objects that may still exist."""

    async def delete_one(obj: ApiObject) -> bool:
        metadata = obj.metadata
        try:
            _, is_gone = await deployed.client.delete(
                kind_of(obj),
                metadata.namespace,
                metadata.name,
                # The object then stays until its pods are gone, so an interrupted command can be repeated.
                propagation="Foreground" if template_of(obj) is not None else "Background",
                uid=metadata.uid,
            )
        except (NotFound, PreconditionFailed):
            return True
        return is_gone

    await _extend_grace_periods(deployed, objects, grace_seconds)
    are_gone = await asyncio.gather(*map(delete_one, objects))
    remaining = [obj for obj, is_gone in zip(objects, are_gone, strict=True) if not is_gone]
    await _wait_until_pods_end(deployed, remaining, grace_seconds)
    return remaining


async def wait_until_gone(deployed: DeployedProject, objects: Sequence[ApiObject]) -> None:
    """Waits until deleted objects are gone. Raises: OrchestraError."""

    async def wait_for(obj: ApiObject) -> None:
        try:
            async with asyncio.timeout(_DELETION_SECONDS):
                await wait_until_deleted(deployed.client, obj)
        except TimeoutError:
            name = f"{kind_of(obj).singular}/{obj.metadata.name}"
            raise OrchestraError(
                f"{name} is still being deleted after {_DELETION_SECONDS} s: see "
                f"`orchestra describe {name} -n {deployed.namespace}`"
            ) from None

    await asyncio.gather(*map(wait_for, objects))


def _remaining_pods(pods: Iterable[core.Pod], owners: Sequence[ApiObject]) -> list[core.Pod]:
    """Returns these pods, and those of these workloads, except for finished ones that nobody has deleted."""
    labels = {obj.metadata.labels.get(SERVICE_LABEL) for obj in owners if template_of(obj) is not None}
    uids = {obj.metadata.uid for obj in owners if isinstance(obj, core.Pod)}
    return [
        pod
        for pod in pods
        if (pod.metadata.labels.get(SERVICE_LABEL, "") in labels or pod.metadata.uid in uids)
        and (pod.status.phase not in FINISHED or pod.metadata.HasField("deletionTimestamp"))
    ]


async def _delete_pod(deployed: DeployedProject, pod: core.Pod, grace_seconds: int) -> None:
    metadata = pod.metadata
    with contextlib.suppress(NotFound, PreconditionFailed):
        # With 0, the API would drop the pod without waiting for its processes.
        await deployed.client.delete(
            POD, metadata.namespace, metadata.name, grace_seconds=max(1, grace_seconds), uid=metadata.uid
        )


async def _extend_grace_periods(
    deployed: DeployedProject, owners: Sequence[ApiObject], grace_seconds: int | None
) -> None:
    """Deletes the pods that write to volumes, if they are to get more time than their own grace period.

    Only a pod's first deletion can extend that period, so it has to precede the controller's. The replacement
    of an exclusive pod waits at its scheduling gate, so it never starts. That of another pod would.
    """
    if grace_seconds is None:
        return
    for pod in _remaining_pods(await deployed.pods(), owners):
        is_exclusive = pod.metadata.annotations.get(start_order.EXCLUSIVE) == "true"
        if is_exclusive and grace_seconds > pod.spec.terminationGracePeriodSeconds:
            await _delete_pod(deployed, pod, grace_seconds)


async def _wait_until_pods_end(
    deployed: DeployedProject, owners: Sequence[ApiObject], grace_seconds: int | None
) -> None:
    """Waits until these pods, and those of these workloads, are gone. Finished ones may stay undeleted."""
    templates = [obj if isinstance(obj, core.Pod) else template_of(obj) for obj in owners]
    graces = [each.spec.terminationGracePeriodSeconds for each in templates if each is not None]
    if not graces:
        return
    seconds = max(grace_seconds or 0, *graces) + _DELETION_SECONDS
    # The uids of the pods whose grace period has been shortened to `grace_seconds`.
    shortened: set[str] = set()

    def to_shorten(pods: Sequence[core.Pod]) -> list[core.Pod]:
        terminating = (
            pod for pod in _remaining_pods(pods, owners) if pod.metadata.HasField("deletionTimestamp")
        )
        return [pod for pod in terminating if grace_seconds is not None and pod.metadata.uid not in shortened]

    while True:
        pods = await pods_when(
            deployed, lambda pods: bool(to_shorten(pods)) or not _remaining_pods(pods, owners), seconds
        )
        if not (due := to_shorten(pods)):
            break
        shortened.update(pod.metadata.uid for pod in due)
        await asyncio.gather(*(_delete_pod(deployed, pod, grace_seconds or 0) for pod in due))
    for pod in _remaining_pods(pods, owners):
        raise OrchestraError(
            f"the pod {pod.metadata.name} has not stopped after {seconds} s. Its node "
            f"{pod.spec.nodeName} may be unreachable: see `orchestra get nodes`"
        )

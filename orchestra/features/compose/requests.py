"""The merge patches that stop and start the containers of a deployed Compose project.

A stopped container keeps its pod, whose annotation holds it. Its workload lists it too, so that a replacement
pod is held as well, and the Services with its published ports are suspended. The functions do no I/O.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.features.compose.containers import ONE_OFF_LABEL, ServiceContainer, list_containers
from orchestra.features.compose.conversion.labels import CONTAINERS, containers_of
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.network.published_ports import RESUMED_AT, SUSPENDED, is_suspended, publishes_ports
from orchestra.objects.pods import start_order
from orchestra.objects.pods.lifecycle import requests
from orchestra.objects.pods.lifecycle.succession import format_predecessors
from orchestra.objects.pods.phases import (
    FINISHED,
    PREDECESSORS,
    RESTART_REQUESTED,
    START_QUEUED,
    STATE_PREFIX,
    STOPPED,
    STOPPED_CONTAINERS,
    requested_state,
)
from orchestra.objects.pods.start_order import PROJECT_LABEL, SERVICE_LABEL
from orchestra.pb import batch, core

# The labels that the API server adds to a Job's template, and that belong to that one Job.
JOB_LABELS: Final = (
    "controller-uid",
    "job-name",
    "batch.kubernetes.io/controller-uid",
    "batch.kubernetes.io/job-name",
)


class Patch(NamedTuple):
    obj: ApiObject
    body: Mapping[str, object]


def annotation_patch(obj: ApiObject, annotations: Mapping[str, str | None]) -> list[Patch]:
    """Returns a patch that sets these annotations, or none if the object has them. None removes one."""
    changed = {key: value for key, value in annotations.items() if obj.metadata.annotations.get(key) != value}
    return [Patch(obj, {"metadata": {"annotations": changed}})] if changed else []


def container_patches(
    containers: Iterable[ServiceContainer], prefixes: Mapping[str, str | None], timeout: int | None = None
) -> list[Patch]:
    """Returns one patch for each pod that is not finished. It cancels the containers' queued starts.

    prefixes: the value for each annotation, by the part of its key before the container's name.
    timeout: the grace period in seconds for stops and restarts, or None for the pod's own.
    """
    by_pod: dict[str, list[ServiceContainer]] = {}
    for each in containers:
        if each.pod.status.phase not in FINISHED:
            by_pod.setdefault(each.pod.metadata.uid, []).append(each)
    patches = []
    for members in by_pod.values():
        pod = members[0].pod
        names = [each.spec.name for each in members]
        annotations = {prefix + name: value for prefix, value in prefixes.items() for name in names}
        queued = requests.listed_containers(pod.metadata.annotations, START_QUEUED)
        annotations[START_QUEUED] = ",".join(each for each in queued if each not in names) or None
        annotations[requests.STOP_TIMEOUT] = None if timeout is None else str(timeout)
        patches += annotation_patch(pod, annotations)
    return patches


def container_names(workload: ApiObject, services: Collection[str]) -> list[str]:
    """Returns the names of a workload's containers that run these services, or of all."""
    origins = containers_of(template_of(workload) or core.PodTemplateSpec())
    return [name for name, origin in origins.items() if not services or origin.service in services]


def stopped_containers(workload: ApiObject) -> list[str]:
    return requests.listed_containers(workload.metadata.annotations, STOPPED_CONTAINERS)


def _of_same_service(obj: ApiObject, workload: ApiObject) -> bool:
    labels = obj.metadata.labels
    is_same = all(
        labels.get(key) == workload.metadata.labels.get(key) for key in (PROJECT_LABEL, SERVICE_LABEL)
    )
    return is_same and obj.metadata.namespace == workload.metadata.namespace


def _published(workload: ApiObject, objects: Iterable[ApiObject]) -> list[core.Service]:
    services = (obj for obj in objects if isinstance(obj, core.Service) and publishes_ports(obj))
    return [each for each in services if _of_same_service(each, workload)]


def hold_patches(workload: ApiObject, names: Iterable[str]) -> list[Patch]:
    """Returns the patch after which these containers do not start in a workload's new pods."""
    stopped = sorted({*stopped_containers(workload), *names})
    return annotation_patch(workload, {STOPPED_CONTAINERS: ",".join(stopped)})


def release_patches(workload: ApiObject, names: Collection[str]) -> list[Patch]:
    """Undoes `hold_patches`."""
    if not stopped_containers(workload):
        return []
    stopped = [each for each in stopped_containers(workload) if each not in names]
    return annotation_patch(workload, {STOPPED_CONTAINERS: ",".join(stopped)})


def suspension_patches(
    workload: ApiObject, names: Iterable[str], existing: Iterable[ApiObject]
) -> list[Patch]:
    """Returns the patches that free a workload's published ports, if stopping `names` leaves none running."""
    if not {*stopped_containers(workload), *names}.issuperset(container_names(workload, ())):
        return []
    services = _published(workload, existing)
    return [patch for each in services for patch in annotation_patch(each, {SUSPENDED: "true"})]


def start_patches(
    workload: ApiObject,
    names: Collection[str],
    existing: Sequence[ApiObject],
    awaited: Collection[str],
    now_ns: int,
) -> list[Patch]:
    """Returns the patches that publish a workload's ports again, and start these containers in its pods.

    Pods of another template are left stopped, because they are about to be replaced.
    awaited: the names of the workloads for which the containers wait, if they depend on them.
    """
    patches = []
    for service in filter(is_suspended, _published(workload, existing)):
        patches += annotation_patch(service, {SUSPENDED: None, RESUMED_AT: str(now_ns)})
    template = template_of(workload) or core.PodTemplateSpec()
    text = template.metadata.annotations.get(start_order.DEPENDS_ON, "[]")
    dependencies = [each for each in start_order.parse_dependencies(text) if each.name in awaited]
    key = start_order.CONFIG_HASH_LABEL
    for pod in existing:
        if (
            isinstance(pod, core.Pod)
            and _of_same_service(pod, workload)
            and pod.metadata.labels.get(key) == template.metadata.labels.get(key)
            and pod.status.phase not in FINISHED
            and not pod.metadata.HasField("deletionTimestamp")
        ):
            patches += annotation_patch(pod, _start_annotations(pod, names, dependencies, now_ns))
    return patches


def _start_annotations(
    pod: core.Pod, names: Collection[str], dependencies: Sequence[start_order.Dependency], now_ns: int
) -> dict[str, str | None]:
    annotations: dict[str, str | None] = {}
    queued = set(requests.listed_containers(pod.metadata.annotations, START_QUEUED))
    for container in list_containers([pod]):
        name = container.spec.name
        if name not in names:
            continue
        if requested_state(pod, name) == STOPPED and dependencies:
            queued.add(name)
            annotations[start_order.DEPENDS_ON] = start_order.format_dependencies(dependencies)
        else:
            queued.discard(name)
            annotations[STATE_PREFIX + name] = None
        has_ended = container.state == "exited" and container.status.state.HasField("terminated")
        if has_ended and container.spec in pod.spec.containers:
            annotations[f"{RESTART_REQUESTED}.{name}"] = str(now_ns)
    return annotations | {START_QUEUED: ",".join(sorted(queued)) or None}


def as_created(objects: Sequence[ApiObject], held: Mapping[str, Collection[str]]) -> list[ApiObject]:
    """Returns a project's objects with stopped containers, whose names `held` has by SERVICE_LABEL."""
    result = []
    workloads = {obj.metadata.labels[SERVICE_LABEL]: obj for obj in objects if template_of(obj) is not None}
    for obj in objects:
        label = obj.metadata.labels.get(SERVICE_LABEL, "")
        names = held.get(label, ())
        annotations = {}
        if names and template_of(obj) is not None:
            annotations = {STOPPED_CONTAINERS: ",".join(sorted(names))}
        elif names and suspension_patches(workloads[label], names, [obj]):
            annotations = {SUSPENDED: "true"}
        result.append(with_annotations(obj, annotations) if annotations else obj)
    return result


def with_annotations(obj: ApiObject, annotations: Mapping[str, str]) -> ApiObject:
    copy = copy_of(obj)
    copy.metadata.annotations.update(annotations)
    return copy


class Succession(NamedTuple):
    """How a finished Job is run again with the files of its pods."""

    # Send these before the Job is deleted. They detach its pods from it, and hide them from `ps`.
    patches: list[Patch]
    # The annotations to add to the new Job.
    annotations: dict[str, str]


def plan_succession(job: batch.Job, existing: Iterable[ApiObject]) -> Succession:
    pods = [
        pod
        for pod in existing
        if isinstance(pod, core.Pod)
        and any(each.uid == job.metadata.uid for each in pod.metadata.ownerReferences)
        and pod.status.phase in FINISHED
        and any(each.containerID for each in pod.status.containerStatuses)
    ]
    # Earlier pods were interrupted, and replaced.
    pods = sorted(pods, key=lambda pod: -pod.metadata.creationTimestamp.seconds)[: job.spec.completions]
    metadata = {
        "ownerReferences": None,
        "labels": dict.fromkeys(JOB_LABELS),
        "annotations": {CONTAINERS: None},
    }
    return Succession(
        [Patch(pod, {"metadata": metadata}) for pod in pods],
        {PREDECESSORS: format_predecessors(pods)} if pods else {},
    )


def is_predecessor(pod: core.Pod) -> bool:
    """Whether a project's pod has been detached by `plan_succession`."""
    metadata = pod.metadata
    is_detached = not metadata.ownerReferences and ONE_OFF_LABEL not in metadata.labels
    return is_detached and CONTAINERS not in metadata.annotations and pod.status.phase in FINISHED

"""Plans which stored objects of a Compose project are deleted, by an update and by `down`.

No plan deletes a claim that holds data, except that of `down --volumes`. An *orphan* is an object of a
service that the project's files do not define any more.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from typing import Final, NamedTuple

from orchestra.features.compose.conversion.binds import is_on_every_machine
from orchestra.features.compose.conversion.claims import is_deletable_volume
from orchestra.features.compose.conversion.context import object_key
from orchestra.features.compose.conversion.data.folders import program_of
from orchestra.features.compose.conversion.docker_api.details import details_of
from orchestra.features.compose.conversion.labels import (
    DATA_LABEL,
    config_hash_of,
    containers_of,
    label_value,
)
from orchestra.features.compose.conversion.result import Conversion
from orchestra.features.compose.project import Project
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods import references, start_order
from orchestra.objects.pods.isolation import COMPOSE_FIELD_MANAGER
from orchestra.objects.pods.start_order import NAMESPACE_LABEL, PROJECT_LABEL, SERVICE_LABEL
from orchestra.objects.volumes import links
from orchestra.objects.volumes.host_paths import writable_targets
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.replica_claims import anonymous_volume_of, replica_claims_of
from orchestra.pb import apps, batch, core, storage

_EXPOSE_MANAGERS: Final = ("kubectl-expose", "orchestra-expose")


@dataclass(frozen=True, slots=True)
class UpdatePlan:
    """What to delete when a converted project is applied."""

    # Delete these first, and wait until they and their pods are gone. Then apply the project's objects.
    delete_before: Sequence[ApiObject]
    # Delete these afterwards. A ConfigMap or a Secret is listed only once no workload or pod uses it, so
    # plan again after the rollout, or leave it to the next update.
    delete_after: Sequence[ApiObject]
    # The services of orphans, sorted. Their objects are deleted only with `remove_orphans`.
    orphans: Sequence[str]
    # Messages that say why the project must not be applied.
    conflicts: Sequence[str]


@dataclass(frozen=True, slots=True)
class DownPlan:
    """What `down` deletes and keeps."""

    # Delete each stage, and wait until it and its pods are gone. A service stops before those that it needs.
    stages: Sequence[Sequence[ApiObject]]
    # The claims that stay.
    kept_claims: Sequence[storage.PersistentVolumeClaim]
    # By the name of a claim, the claims of other namespaces that share its files, as NAMESPACE/NAME.
    shared_claims: Mapping[str, Sequence[str]] = field(default_factory=dict)


class _Write(NamedTuple):
    """A container's writable mount of a claim or of a node's path."""

    # What is written to: "the claim NAME" or the node's path, followed by the subPath.
    data: str
    mount_path: str
    # The image's name without its tag.
    repository: str


def plan_update(
    conversion: Conversion,
    existing: Iterable[ApiObject],
    *,
    services: Collection[str] = (),
    remove_orphans: bool = False,
    rerun_completed: bool = False,
    recreate: bool = False,
) -> UpdatePlan:
    """Plans the update of a project from its stored objects, which are those of `Target.existing`.

    services: only `conversion.objects_for(services)` is applied. Empty means all.
    rerun_completed: one-off services that have succeeded run again, as with `docker compose up`. Failed ones
        always do.
    recreate: all pods are replaced, even unchanged ones.
    """
    existing = list(existing)
    applied = conversion.objects_for(services) if services else conversion.objects
    desired = {object_key(obj): obj for obj in applied}
    defined = {service.label for service in conversion.services.values()}
    selected = {conversion.services[name].label for name in services} or defined
    # A service that has moved into another's pod leaves objects with its own label behind.
    selected |= {label_value(name) for name, each in conversion.services.items() if each.label in selected}
    known = {label_value(name) for name in (*conversion.services, *conversion.disabled_services)}
    new_writes = {obj.metadata.labels[SERVICE_LABEL]: _writes_of(obj) for obj in applied if template_of(obj)}

    before: list[ApiObject] = []
    after: list[ApiObject] = []
    orphans: set[str] = set()
    conflicts: list[str] = []
    for obj in _objects_of(conversion.project, conversion.namespace, existing):
        label = obj.metadata.labels.get(SERVICE_LABEL, "")
        new = desired.get(object_key(obj))
        is_workload = template_of(obj) is not None
        if label and label not in known and new is None:
            orphans.update(_services_of(obj))
            if remove_orphans:
                # This goes first, since it may hold the data or the ports of a renamed service.
                before.append(obj)
            else:
                conflicts += _orphan_conflicts(obj, new_writes)
        elif new is not None:
            must_stop = is_workload and (recreate or _hands_over_data(obj, new, new_writes))
            if must_stop or _cannot_update(obj, new) or _must_rerun(obj, rerun_completed):
                before.append(obj)
        elif label in selected:
            # An obsolete Service may hold a port that a new one publishes.
            (before if is_workload or isinstance(obj, core.Service) else after).append(obj)
        elif not label and DATA_LABEL not in obj.metadata.labels and not services:
            after.append(obj)

    conflicts += _unsaved_conflicts(conversion, applied, existing, recreate=recreate)
    deleted = {object_key(obj) for obj in before}
    users = [*applied, *(obj for obj in existing if object_key(obj) not in deleted)]
    in_use = {name for obj in users for name in used_objects(obj)}
    after = [obj for obj in after if (object_key(obj)[0], obj.metadata.name) not in in_use]
    return UpdatePlan(before, after, sorted(orphans), conflicts)


def plan_down(
    project_name: str,
    namespace: str,
    existing: Iterable[ApiObject],
    *,
    services: Collection[str] = (),
    volumes: bool = False,
    project: Project | None = None,
    spared: Collection[str] = (),
) -> DownPlan:
    """Plans the removal of a project, or of some of its services. It needs none of the project's files.

    With `volumes`, the claims of named and anonymous volumes are deleted too, unless a remaining workload or
    pod uses them. If the caller has the files, it passes them as `project`. As in Compose, a named volume is
    then kept if they declare it as external, or do not declare it. The namespace always stays, because
    deleting it would delete whatever else is in it.

    spared: the values of SERVICE_LABEL that stay. So do then the objects that all services share.
    """
    existing = list(existing)
    objects = list(_objects_of(project_name, namespace, existing))
    labels = {label_value(name) for name in services}
    labels |= {
        obj.metadata.labels[SERVICE_LABEL] for obj in objects if set(services) & set(_services_of(obj))
    }

    def is_selected(obj: ApiObject) -> bool:
        is_own = obj.metadata.labels.get(PROJECT_LABEL) == label_value(project_name)
        label = obj.metadata.labels.get(SERVICE_LABEL, "")
        if spared and DATA_LABEL not in obj.metadata.labels and label in ("", *spared):
            return False
        return is_own and (not services or label in labels)

    workloads = [obj for obj in objects if template_of(obj) is not None and is_selected(obj)]
    released = {name for obj in workloads for name in used_objects(obj)}
    removed_services = {name for obj in workloads for name in _services_of(obj)}
    # A workload does not name the claims of former replicas, or of replicas added by `orchestra scale`.
    for obj in objects:
        volume = anonymous_volume_of(obj)
        if volume and volume.service in removed_services:
            released.add(("PersistentVolumeClaim", obj.metadata.name))
    in_use = {
        name for obj in existing if not is_selected(obj) for name in used_objects(obj, follow_claims=False)
    }
    shared = {
        obj.spec.claimRef.name: links.sharing_claims(obj)
        for obj in existing
        if isinstance(obj, storage.PersistentVolume) and links.sharing_claims(obj)
    }
    in_use |= {("PersistentVolumeClaim", name) for name in shared}
    only_read = _claims_only_read(workloads)
    others: list[ApiObject] = []
    kept: list[storage.PersistentVolumeClaim] = []
    for obj in objects:
        key = (object_key(obj)[0], obj.metadata.name)
        is_data = DATA_LABEL in obj.metadata.labels
        is_removed = is_selected(obj) or (is_data and key in released)
        is_deletable = not is_data or (volumes and is_deletable_volume(obj, project))
        # An update replaces an NFS volume, so it has no DATA_LABEL. Backups need it all the same.
        claim = _nfs_claim_of(obj)
        if claim and claim not in only_read:
            is_data = True
            is_deletable = volumes
        if is_removed and is_deletable and key not in in_use:
            if template_of(obj) is None:
                others.append(obj)
        elif isinstance(obj, storage.PersistentVolumeClaim) and is_data:
            kept.append(obj)
    stages = [*_stop_order(workloads), others]
    return DownPlan([stage for stage in stages if stage], kept, shared)


def _nfs_claim_of(obj: ApiObject) -> str:
    """Returns the claim's name for either object of a project's NFS volume, and otherwise ""."""
    if isinstance(obj, storage.PersistentVolume) and obj.spec.persistentVolumeSource.HasField("nfs"):
        return obj.spec.claimRef.name
    is_nfs_claim = isinstance(obj, storage.PersistentVolumeClaim) and DATA_LABEL not in obj.metadata.labels
    return obj.metadata.name if is_nfs_claim else ""


def _claims_only_read(workloads: Iterable[ApiObject]) -> set[str]:
    """Backups leave these out, which they could no longer tell once the workloads are gone."""
    read: set[str] = set()
    written: set[str] = set()
    for spec in filter(None, map(_pod_spec, workloads)):
        for volume in spec.volumes:
            name = volume.volumeSource.persistentVolumeClaim.claimName
            (written if writable_targets(spec, volume.name) else read).add(name)
    return read - written


def _objects_of(project_name: str, namespace: str, existing: Iterable[ApiObject]) -> Iterator[ApiObject]:
    """Yields a project's objects, without those that controllers or `expose` have made of them."""
    seen = set()
    for obj in existing:
        metadata = obj.metadata
        if (
            metadata.labels.get(PROJECT_LABEL) == label_value(project_name)
            and metadata.labels.get(NAMESPACE_LABEL, metadata.namespace) == namespace
            and not metadata.ownerReferences
            and not _is_made_by_expose(obj)
            and not isinstance(obj, core.Pod)
            and object_key(obj) not in seen
        ):
            seen.add(object_key(obj))
            yield obj


def _is_made_by_expose(obj: ApiObject) -> bool:
    """Whether a Service has the project's labels only because `expose` has copied them from a workload."""
    managers = {entry.manager for entry in obj.metadata.managedFields}
    return COMPOSE_FIELD_MANAGER not in managers and not managers.isdisjoint(_EXPOSE_MANAGERS)


def _services_of(obj: ApiObject) -> list[str]:
    """Returns the Compose services of a workload, or [] for another object."""
    template = template_of(obj)
    return [] if template is None else [origin.service for origin in containers_of(template).values()]


def _pod_spec(obj: ApiObject) -> core.PodSpec | None:
    pod = obj if isinstance(obj, core.Pod) else template_of(obj)
    return None if pod is None else pod.spec


def used_objects(obj: ApiObject, *, follow_claims: bool = True) -> Iterator[tuple[str, str]]:
    """Yields the kind and name of each object that a workload or a pod uses, or the volume of a claim."""
    if isinstance(obj, storage.PersistentVolumeClaim) and follow_claims:
        yield "PersistentVolume", obj.spec.volumeName
    pod = obj if isinstance(obj, core.Pod) else template_of(obj)
    if pod is None:
        return
    spec = pod.spec
    for kind, name in references.volume_and_env_references(core.Pod(spec=spec)):
        yield "Secret" if kind == references.SECRET else "ConfigMap", name
    for volume in spec.volumes:
        yield "PersistentVolumeClaim", volume.volumeSource.persistentVolumeClaim.claimName
    for others in replica_claims_of(obj.metadata).values():
        yield from (("PersistentVolumeClaim", name) for name in others)
    yield "Secret", details_of(pod).secret


def _writes_of(workload: ApiObject) -> set[_Write]:
    spec = _pod_spec(workload)
    if spec is None:
        return set()
    data: dict[str, str] = {}
    for volume in spec.volumes:
        source = volume.volumeSource
        if source.HasField("persistentVolumeClaim"):
            data[volume.name] = f"the claim {source.persistentVolumeClaim.claimName}"
        elif source.HasField("hostPath") and not is_on_every_machine(source.hostPath.path):
            data[volume.name] = source.hostPath.path
    return {
        _Write(
            f"{data[mount.name]}/{mount.subPath}".rstrip("/"),
            mount.mountPath,
            program_of(container.image),
        )
        for container in (*spec.initContainers, *spec.containers)
        for mount in container.volumeMounts
        if mount.name in data and not mount.readOnly
    }


def _orphan_conflicts(orphan: ApiObject, new_writes: dict[str, set[_Write]]) -> list[str]:
    """Finds a service that would open the data of a running orphan, as it does after it was renamed.

    Services share volumes on purpose too. So this looks for the same program, or the same mount path.
    """
    if isinstance(orphan, batch.Job) and jobs.finished_condition(orphan) is not None:
        return []
    if isinstance(orphan, apps.Deployment | apps.StatefulSet) and not (
        orphan.spec.replicas or orphan.status.replicas
    ):
        return []
    messages = {
        f"the service {orphan.metadata.labels[SERVICE_LABEL]} is not in the file any more, but still "
        "runs and "
        f"writes to {old.data}, which {label} would open too: use --remove-orphans to stop it first"
        for old in _writes_of(orphan)
        for label, writes in new_writes.items()
        for new in writes
        if old.data == new.data and (old.mount_path == new.mount_path or old.repository == new.repository)
    }
    return sorted(messages)


def _unsaved_conflicts(
    conversion: Conversion, applied: Iterable[ApiObject], existing: Iterable[ApiObject], *, recreate: bool
) -> list[str]:
    """Finds the services whose pods would be replaced although they have unsaved volumes."""
    stored = {object_key(obj): config_hash_of(obj) for obj in existing}
    replaced = {
        obj.metadata.labels[SERVICE_LABEL]
        for obj in applied
        if template_of(obj) and (recreate or config_hash_of(obj) != stored.get(object_key(obj)))
    }
    return [
        f"the update would erase {path} of the service {name}, because new pods cannot mount that volume "
        f"again. Save what you need with `orchestra compose cp {name}:{path} FOLDER`. Then run "
        f"`orchestra compose up -d --renew-anon-volumes {name}`. Unless the service is global, the volume "
        "survives later updates"
        for name, service in conversion.services.items()
        if service.label in replaced
        for path in service.unsaved_volumes
    ]


def _hands_over_data(old: ApiObject, new: ApiObject, new_writes: dict[str, set[_Write]]) -> bool:
    """Whether a workload gives up data that another service writes to, which must wait for its old pod."""
    label = new.metadata.labels[SERVICE_LABEL]
    given_up = {write.data for write in _writes_of(old)} - {write.data for write in new_writes[label]}
    has_lost_member = not set(_services_of(old)) <= set(_services_of(new))
    if has_lost_member:
        given_up = {write.data for write in _writes_of(old)}
    return any(
        write.data in given_up for other, writes in new_writes.items() if other != label for write in writes
    )


def _cannot_update(old: ApiObject, new: ApiObject) -> bool:
    """Whether an update would change an immutable field, or the object is being deleted."""
    if DATA_LABEL in old.metadata.labels:
        return False
    if old.metadata.HasField("deletionTimestamp"):
        return True
    if isinstance(old, core.Service) and isinstance(new, core.Service):
        was_headless = old.spec.clusterIP == "None"
        return (
            was_headless != (new.spec.clusterIP == "None")
            or old.spec.loadBalancerClass != new.spec.loadBalancerClass
        )
    if isinstance(old, batch.Job) and isinstance(new, batch.Job):
        # The hash covers the Job's whole spec, including its number of pods.
        return config_hash_of(old) != config_hash_of(new)
    # The selector of a workload has this label. It changes when `my_db` is renamed to `my-db`.
    has_other_label = old.metadata.labels.get(SERVICE_LABEL) != new.metadata.labels.get(SERVICE_LABEL)
    return has_other_label and template_of(old) is not None


def _must_rerun(obj: ApiObject, rerun_completed: bool) -> bool:
    if not isinstance(obj, batch.Job):
        return False
    has_failed = jobs.true_condition(obj.status, jobs.FAILED, jobs.FAILURE_TARGET) is not None
    return has_failed or (rerun_completed and jobs.finished_condition(obj) is not None)


def _stop_order(workloads: Sequence[ApiObject]) -> list[list[ApiObject]]:
    """Returns the workloads in stages, each before those that it depends on."""
    by_name = {(object_key(obj)[0], obj.metadata.name): obj for obj in workloads}
    sorter: TopologicalSorter[tuple[str, str]] = TopologicalSorter(dict.fromkeys(by_name, ()))
    try:
        for name, workload in by_name.items():
            template = template_of(workload) or core.PodTemplateSpec()
            text = template.metadata.annotations.get(start_order.DEPENDS_ON, "[]")
            for dependency in start_order.parse_dependencies(text):
                if (dependency.kind, dependency.name) in by_name:
                    sorter.add((dependency.kind, dependency.name), name)
        sorter.prepare()
    except (ValueError, CycleError):
        # Somebody has edited the annotations. That must not keep the project from being removed.
        return [list(workloads)]
    stages = []
    while sorter.is_active():
        ready = sorted(sorter.get_ready())
        stages.append([by_name[name] for name in ready])
        sorter.done(*ready)
    return stages

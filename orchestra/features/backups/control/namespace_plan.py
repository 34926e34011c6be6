"""Decides which objects of a backup's namespace are created again, in which order, and with which fields.

They go into a running cluster, which may be another one. The functions are pure.
"""

import copy
from collections.abc import Collection, Iterator, Mapping, Sequence
from enum import IntEnum, auto
from ipaddress import IPv4Network, IPv6Network, ip_address
from typing import Final, NamedTuple

from orchestra.features.backups.control import namespace_copy
from orchestra.features.backups.control.stored_objects import SavedObject
from orchestra.objects import devices, kinds, volumes
from orchestra.objects.exposure.scopes import SCOPE_ANNOTATION, ScopeRecord
from orchestra.objects.generic.exposed import can_expose, keys_of
from orchestra.objects.kinds import Kind
from orchestra.objects.kinds.served import ParsedObject
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.service_accounts import ACCOUNT_UID, TOKEN_TYPE
from orchestra.objects.pods.static_pods import MIRROR
from orchestra.objects.volumes import snapshots
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.controller_revisions import template_in
from orchestra.pb import apps, batch, core, meta, networking, rbac, storage
from orchestra.security.pki.service_account_tokens import unverified_secret_binding

# The value of the annotation `volumes.RESTORING` on an object that has yet to get its ownerReferences or its
# status. It lets the same command continue an interrupted restore.
AWAITS_OWNERS: Final = "owners"


class Stage(IntEnum):
    """When the objects of a kind are created."""

    # The kind describes the running cluster.
    NEVER = auto()
    BEFORE_DATA = auto()
    # A LimitRange must apply to the new pods, but might refuse claims that are older than itself.
    LIMITS = auto()
    # A workload adopts its revisions. If it came first, it would begin a new history.
    HISTORY = auto()
    # The kind starts pods, as custom resources may too.
    WORKLOADS = auto()
    # A ResourceQuota refuses new objects until its usage has been counted.
    QUOTAS = auto()


STAGES: Final[Mapping[Kind, Stage]] = {
    kinds.CSI_STORAGE_CAPACITY: Stage.NEVER,
    kinds.EVENT: Stage.NEVER,
    kinds.LEASE: Stage.NEVER,
    kinds.POD_CERTIFICATE_REQUEST: Stage.NEVER,
    kinds.CONFIG_MAP: Stage.BEFORE_DATA,
    kinds.ENDPOINT_SLICE: Stage.BEFORE_DATA,
    kinds.ENDPOINTS: Stage.BEFORE_DATA,
    kinds.INGRESS: Stage.BEFORE_DATA,
    kinds.NETWORK_POLICY: Stage.BEFORE_DATA,
    kinds.PERSISTENT_VOLUME_CLAIM: Stage.BEFORE_DATA,
    kinds.POD_DISRUPTION_BUDGET: Stage.BEFORE_DATA,
    kinds.POD_TEMPLATE: Stage.BEFORE_DATA,
    kinds.RESOURCE_CLAIM: Stage.BEFORE_DATA,
    kinds.RESOURCE_CLAIM_TEMPLATE: Stage.BEFORE_DATA,
    kinds.ROLE: Stage.BEFORE_DATA,
    kinds.ROLE_BINDING: Stage.BEFORE_DATA,
    kinds.SECRET: Stage.BEFORE_DATA,
    kinds.SERVICE: Stage.BEFORE_DATA,
    kinds.SERVICE_ACCOUNT: Stage.BEFORE_DATA,
    kinds.LIMIT_RANGE: Stage.LIMITS,
    kinds.CONTROLLER_REVISION: Stage.HISTORY,
    kinds.REPLICA_SET: Stage.HISTORY,
    kinds.CRON_JOB: Stage.WORKLOADS,
    kinds.DAEMON_SET: Stage.WORKLOADS,
    kinds.DEPLOYMENT: Stage.WORKLOADS,
    kinds.HORIZONTAL_POD_AUTOSCALER: Stage.WORKLOADS,
    kinds.JOB: Stage.WORKLOADS,
    kinds.POD: Stage.WORKLOADS,
    kinds.REPLICATION_CONTROLLER: Stage.WORKLOADS,
    kinds.STATEFUL_SET: Stage.WORKLOADS,
    kinds.RESOURCE_QUOTA: Stage.QUOTAS,
}
# An object of these kinds is left out if it has a controller, which creates it again.
_RECREATED: Final = (kinds.POD, kinds.ENDPOINT_SLICE, kinds.RESOURCE_CLAIM)
# The prefixes of the annotations that record a claim's binding.
_BINDING_ANNOTATIONS: Final = ("pv.kubernetes.io/", "volume.kubernetes.io/", *volumes.PROVISIONER_ANNOTATIONS)
# These belong to a status that is not restored.
_STATUS_FINALIZERS: Final = (jobs.TRACKING_FINALIZER, devices.FINALIZER)


class Target(NamedTuple):
    """Where a namespace is restored."""

    namespace: str
    # Whether the saved namespace exists in the cluster too, under its own, different name.
    is_beside_original: bool = False
    nodes: Collection[str] = ()
    service_networks: Sequence[IPv4Network | IPv6Network] = ()
    # The host paths of which the restored pods get their own copies.
    copied_paths: Sequence[str] = ()
    # The scope of exposure that the backup's objects have unless they record another.
    default_scope: str = ""


class PlannedObject(NamedTuple):
    """An object to create."""

    kind: Kind
    # The object without ownerReferences, with which the garbage collector would delete it before its owners
    # exist.
    obj: SavedObject
    saved: SavedObject
    # Its ownerReferences in the backup. Only owners that are restored too are listed.
    owners: list[meta.OwnerReference]

    @property
    def old_uid(self) -> str:
        """Its uid in the backup."""
        return self.saved.metadata.uid

    @property
    def title(self) -> str:
        """The object's name in messages."""
        return title_of(self.kind, self.obj.metadata.name)

    @property
    def waits_for_data(self) -> bool:
        """Whether the object is created only after all claims have their data."""
        return _stage_of(self.kind) > Stage.BEFORE_DATA

    @property
    def is_history(self) -> bool:
        """Whether the object is a revision or a finished Job of its controller."""
        return _is_history(self.kind, self.saved)

    @property
    def can_be_overwritten(self) -> bool:
        """Whether an existing object can be updated. Most fields of some kinds are immutable."""
        is_token = isinstance(self.obj, core.Secret) and self.obj.type == TOKEN_TYPE
        is_immutable = self.kind in (kinds.POD, kinds.JOB, kinds.PERSISTENT_VOLUME_CLAIM)
        return not (is_token or is_immutable or self.is_history)


class NamespacePlan(NamedTuple):
    """The objects to create, in order, and how the result will differ from the backup."""

    objects: list[PlannedObject]
    warnings: list[str]


def title_of(kind: Kind, name: str) -> str:
    """Names an object in messages, as in `deployment.apps/web`."""
    return f"{kind.singular}.{kind.group}".removesuffix(".") + f"/{name}"


def plan_namespace(saved: Sequence[tuple[Kind, SavedObject]], target: Target) -> NamespacePlan:
    """Plans the restore of a namespace that had the objects `saved`."""
    # Services with a selector get their Endpoints from a controller.
    selecting = {obj.metadata.name for _, obj in saved if isinstance(obj, core.Service) and obj.spec.selector}
    wanted = []
    warnings = []
    for kind, old in saved:
        if not _is_restored(kind, old) or (kind is kinds.ENDPOINTS and old.metadata.name in selecting):
            continue
        each = PlannedObject(kind, without_assigned_fields(old, target.namespace), old, [])
        _keep_placement(each, target)
        _keep_exposure(each, target)
        is_wanted, warning = _make_harmless(each, target)
        if is_wanted:
            wanted.append(each)
        if warning and not each.is_history and warning not in warnings:
            warnings.append(warning)
    uids = {each.old_uid for each in wanted}
    for each in wanted:
        each.owners.extend(owner for owner in each.saved.metadata.ownerReferences if owner.uid in uids)
    planned = [each for each in wanted if each.owners or not each.is_history]
    # An operator should find the objects that it owns, and not create new ones with new passwords.
    return NamespacePlan(sorted(planned, key=lambda each: (_stage_of(each.kind), not each.owners)), warnings)


def _stage_of(kind: Kind) -> Stage:
    return STAGES[kind] if kind.is_built_in else Stage.WORKLOADS


def _is_history(kind: Kind, obj: SavedObject) -> bool:
    has_controller = any(each.controller for each in obj.metadata.ownerReferences)
    return has_controller and (kind is kinds.JOB or _stage_of(kind) is Stage.HISTORY)


def _is_restored(kind: Kind, obj: SavedObject) -> bool:
    metadata = obj.metadata
    controllers = [each.kind for each in metadata.ownerReferences if each.controller]
    is_recreated = controllers and kind in _RECREATED
    if _stage_of(kind) is Stage.NEVER or metadata.HasField("deletionTimestamp") or is_recreated:
        return False
    if kind in (kinds.SERVICE, kinds.ENDPOINTS, kinds.ENDPOINT_SLICE):
        return (metadata.namespace, metadata.name) != ("default", "kubernetes")
    if isinstance(obj, core.Pod):
        return obj.status.phase not in FINISHED and MIRROR not in metadata.annotations
    if isinstance(obj, batch.Job) and controllers:
        # An operator would repeat a Job that it misses. A CronJob would catch up from its newest Job's time.
        return jobs.finished_condition(obj) is not None and kinds.CRON_JOB.kind not in controllers
    if kind is kinds.PERSISTENT_VOLUME_CLAIM:
        # The claim of an ephemeral volume ends with its pod.
        return kinds.POD.kind not in controllers
    # Each cluster publishes its own certificate authority in this ConfigMap.
    return (kind, metadata.name) != (kinds.CONFIG_MAP, "kube-root-ca.crt")


def _keep_placement(planned: PlannedObject, target: Target) -> None:
    """Removes cluster IPs that the target cannot give, and a pod's node unless the user has chosen it."""
    obj = planned.obj
    if isinstance(obj, core.Service) and obj.spec.clusterIP not in ("", "None"):
        addresses = map(ip_address, obj.spec.clusterIPs or [obj.spec.clusterIP])
        is_in_range = all(any(each in network for network in target.service_networks) for each in addresses)
        if target.is_beside_original or not is_in_range:
            clear_cluster_ips(obj)
    elif isinstance(obj, core.Pod):
        is_chosen = any(b'"f:nodeName"' in each.fieldsV1.Raw for each in planned.saved.metadata.managedFields)
        if not is_chosen or obj.spec.nodeName not in target.nodes:
            obj.spec.ClearField("nodeName")


def _keep_exposure(planned: PlannedObject, target: Target) -> None:
    """Spells out the scope of an object's ports and host names, which admission then does not widen."""
    obj = planned.obj
    if target.default_scope and can_expose(planned.kind) and (isinstance(obj, ParsedObject) or keys_of(obj)):
        annotations = obj.metadata.annotations
        record = ScopeRecord.parse(annotations.get(SCOPE_ANNOTATION, ""))
        annotations[SCOPE_ANNOTATION] = str(record.spelled_out(target.default_scope))


def _make_harmless(planned: PlannedObject, target: Target) -> tuple[bool, str]:
    """Changes an object that would do harm as it is. Returns whether to create it, and a warning or ""."""
    obj = planned.obj
    saved = planned.saved
    title = planned.title
    original = saved.metadata.namespace
    if (planned.kind.group, planned.kind.kind) == (snapshots.GROUP, snapshots.SNAPSHOT):
        return False, f"{title} is left out, because it would be a new snapshot under an old name"
    release = namespace_copy.helm_release_of(saved)
    if release and original != target.namespace:
        return False, (
            f'the history of Helm release "{release}" is left out, because Helm would change namespace '
            f'"{original}" with it: `helm upgrade --install` adopts the restored objects'
        )
    if not target.is_beside_original or (isinstance(saved, batch.Job) and not jobs.may_run_pods(saved)):
        return True, ""
    if isinstance(obj, apps.ControllerRevision):
        template = template_in(obj) or core.PodTemplateSpec()
        # A rollback would bring back the original's path, even if the workload gets a copy of that folder.
        return not namespace_copy.shared_path(core.Pod(spec=template.spec), ()), ""
    if isinstance(obj, core.Service) and obj.spec.externalIPs:
        obj.spec.ClearField("externalIPs")
        if obj.spec.type == "ClusterIP":
            obj.spec.ClearField("externalTrafficPolicy")
        return True, f'{title} gets no externalIPs, because they belong to namespace "{original}"'
    if path := namespace_copy.shared_path(obj, target.copied_paths):
        state = namespace_copy.stop(obj)
        why = f'it would write to {path}, as namespace "{original}" does'
        return bool(state), f"{title} is {state or 'left out'}, because {why}"
    return True, ""


def without_assigned_fields(saved: SavedObject, namespace: str) -> SavedObject:
    """Returns a copy of an object that a cluster can create. `namespace` is "" for a cluster-scoped one."""
    old = saved.metadata
    metadata = meta.ObjectMeta(
        name=old.name,
        generateName=old.generateName or None,
        namespace=namespace,
        labels=old.labels,
        annotations=old.annotations,
        finalizers=[each for each in old.finalizers if each not in _STATUS_FINALIZERS],
    )
    metadata.annotations.pop(volumes.RESTORING, None)
    obj: SavedObject
    if isinstance(saved, ParsedObject):
        # Without the subresource, `status` is a field like any other. With it, the cluster ignores it.
        obj = ParsedObject(saved.custom_kind, metadata, saved.content)
    else:
        obj = copy.deepcopy(saved)
        obj.metadata.CopyFrom(metadata)
        if "status" in obj.DESCRIPTOR.fields_by_name:
            obj.ClearField("status")
    namespace_copy.move_references(obj, old.namespace, namespace)
    if isinstance(obj, core.Secret) and obj.type == TOKEN_TYPE:
        # Our token names the ServiceAccount's old uid, so a controller issues a new one.
        if unverified_secret_binding(obj.data.get("token", b"")) is not None:
            del obj.data["token"]
        obj.metadata.annotations.pop(ACCOUNT_UID, None)
    elif isinstance(obj, core.Pod):
        obj.spec.ClearField("priority")
        obj.spec.ClearField("ephemeralContainers")
    elif isinstance(obj, storage.PersistentVolumeClaim):
        for name in [name for name in obj.metadata.annotations if name.startswith(_BINDING_ANNOTATIONS)]:
            del obj.metadata.annotations[name]
    return obj


def cluster_objects_used(obj: SavedObject) -> Iterator[tuple[Kind, str]]:
    """Yields the kinds and names of the cluster-scoped objects that an object needs. Names may be ""."""
    spec = namespace_copy.pod_spec_of(obj)
    yield kinds.PRIORITY_CLASS, spec.priorityClassName
    yield kinds.RUNTIME_CLASS, spec.runtimeClassName
    if isinstance(obj, rbac.RoleBinding) and obj.roleRef.kind == kinds.CLUSTER_ROLE.kind:
        yield kinds.CLUSTER_ROLE, obj.roleRef.name
    elif isinstance(obj, networking.Ingress):
        yield kinds.INGRESS_CLASS, obj.spec.ingressClassName
    elif isinstance(obj, storage.PersistentVolumeClaim) and not obj.spec.volumeName:
        yield kinds.STORAGE_CLASS, volumes.storage_class_name_of(obj)


def unbind(claim: storage.PersistentVolumeClaim, storage_class: str) -> None:
    """Changes a claim so that it gets a new, empty volume. An empty `storage_class` keeps its class."""
    for field in ("volumeName", "selector", "dataSource", "dataSourceRef"):
        claim.spec.ClearField(field)
    if storage_class:
        claim.spec.storageClassName = storage_class
        claim.metadata.annotations.pop(volumes.CLASS_ANNOTATION, None)


def clear_cluster_ips(service: core.Service) -> None:
    """Lets the cluster choose a Service's cluster IPs, or keep those that it has."""
    if service.spec.clusterIP != "None":
        service.spec.ClearField("clusterIP")
        service.spec.ClearField("clusterIPs")


def clear_refused(service: core.Service, paths: Collection[str]) -> str:
    """Lets the cluster choose one of the fields that it has refused. Returns what that is, or "" for none."""
    spec = service.spec
    if spec.clusterIP not in ("", "None") and any(each.startswith("spec.clusterIP") for each in paths):
        clear_cluster_ips(service)
        return "cluster IPs"
    if spec.healthCheckNodePort and "spec.healthCheckNodePort" in paths:
        spec.ClearField("healthCheckNodePort")
        return "node ports"
    for index, port in enumerate(spec.ports):
        if port.nodePort and f"spec.ports[{index}].nodePort" in paths:
            port.ClearField("nodePort")
            return "node ports"
    return ""

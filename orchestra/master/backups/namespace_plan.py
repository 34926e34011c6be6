"""Decides which objects of a backup's namespace are created again, in which order, and with which fields.

These are pure functions, which `orchestra snapshot restore-namespace` and `restore-volumes` call. The objects
go into a running cluster, which may be another one, so everything that the first cluster has assigned is
removed: uids, statuses, cluster IPs, nodes, and the bindings of PersistentVolumeClaims.
"""

import copy
from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.master.backups.stored_objects import SavedObject
from orchestra.objects import kinds, volumes
from orchestra.objects.kinds import Kind
from orchestra.objects.kinds.served import ParsedObject
from orchestra.objects.pods.phases import FINISHED
from orchestra.pb import batch, core, meta, rbac, storage

# The value of the annotation `volumes.RESTORING` on an object that has yet to get its ownerReferences.
# It lets the same command continue an interrupted restore.
AWAITS_OWNERS: Final = "owners"

# These kinds describe the running cluster.
_NEVER_RESTORED: Final = (kinds.EVENT, kinds.LEASE, kinds.CSI_STORAGE_CAPACITY)
# An object of these kinds is left out if it has a controller, which creates it again.
_RECREATED: Final = (
    kinds.POD,
    kinds.REPLICA_SET,
    kinds.CONTROLLER_REVISION,
    kinds.JOB,
    kinds.ENDPOINT_SLICE,
    kinds.RESOURCE_CLAIM,
)
# These kinds start pods, and so may custom resources. They wait until the claims have their data. A
# ResourceQuota comes last, because it refuses new objects until its usage has been counted.
_AFTER_DATA: Final = (
    kinds.DEPLOYMENT,
    kinds.STATEFUL_SET,
    kinds.DAEMON_SET,
    kinds.REPLICA_SET,
    kinds.REPLICATION_CONTROLLER,
    kinds.JOB,
    kinds.CRON_JOB,
    kinds.POD,
    kinds.HORIZONTAL_POD_AUTOSCALER,
    kinds.RESOURCE_QUOTA,
)
_TOKEN_SECRET_TYPE: Final = "kubernetes.io/service-account-token"
# The prefixes of the annotations that record a claim's binding.
_BINDING_ANNOTATIONS: Final = ("pv.kubernetes.io/", "volume.kubernetes.io/", *volumes.PROVISIONER_ANNOTATIONS)
_JOB_UID_LABELS: Final = ("controller-uid", "batch.kubernetes.io/controller-uid")


class PlannedObject(NamedTuple):
    """An object to create."""

    kind: Kind
    # The object without ownerReferences, with which the garbage collector would delete it before its owners
    # exist.
    obj: SavedObject
    # Its uid and its ownerReferences in the backup. Only owners that are restored too are listed.
    old_uid: str
    owners: list[meta.OwnerReference]

    @property
    def title(self) -> str:
        """The object's name in messages, such as `deployment.apps/web`."""
        return f"{self.kind.singular}.{self.kind.group}".removesuffix(".") + f"/{self.obj.metadata.name}"

    @property
    def waits_for_data(self) -> bool:
        """Whether the object is created only after all claims have their data."""
        return self.kind in _AFTER_DATA or not self.kind.is_built_in

    @property
    def can_be_overwritten(self) -> bool:
        """Whether an existing object can be updated. Most fields of some kinds are immutable."""
        is_token = isinstance(self.obj, core.Secret) and self.obj.type == _TOKEN_SECRET_TYPE
        return not is_token and self.kind not in (kinds.POD, kinds.JOB, kinds.PERSISTENT_VOLUME_CLAIM)


def plan_namespace(saved: Sequence[tuple[Kind, SavedObject]], namespace: str) -> list[PlannedObject]:
    """Returns the objects to create in `namespace`, in order. `saved` is the old namespace's content."""
    # Services with a selector get their Endpoints from a controller.
    selecting = {obj.metadata.name for _, obj in saved if isinstance(obj, core.Service) and obj.spec.selector}
    wanted = [
        (kind, obj)
        for kind, obj in saved
        if _is_restored(kind, obj) and not (kind is kinds.ENDPOINTS and obj.metadata.name in selecting)
    ]
    uids = {obj.metadata.uid for _, obj in wanted}
    planned = []
    for kind, obj in wanted:
        owners = [each for each in obj.metadata.ownerReferences if each.uid in uids]
        planned.append(PlannedObject(kind, without_assigned_fields(obj, namespace), obj.metadata.uid, owners))

    def rank(each: PlannedObject) -> tuple[bool, bool, bool]:
        # An operator should find the objects that it owns, and not create new ones with new passwords.
        return each.waits_for_data, each.kind is kinds.RESOURCE_QUOTA, not each.owners

    return sorted(planned, key=rank)


def _is_restored(kind: Kind, obj: SavedObject) -> bool:
    metadata = obj.metadata
    controllers = [each.kind for each in metadata.ownerReferences if each.controller]
    if (
        kind in _NEVER_RESTORED
        or metadata.HasField("deletionTimestamp")
        or (controllers and kind in _RECREATED)
    ):
        return False
    if kind in (kinds.SERVICE, kinds.ENDPOINTS, kinds.ENDPOINT_SLICE):
        return (metadata.namespace, metadata.name) != ("default", "kubernetes")
    if isinstance(obj, core.Pod):
        return obj.status.phase not in FINISHED and "kubernetes.io/config.mirror" not in metadata.annotations
    if isinstance(obj, batch.Job):
        # A finished Job would run again.
        conditions = obj.status.conditions
        return not any(each.type in ("Complete", "Failed") and each.status == "True" for each in conditions)
    if kind is kinds.PERSISTENT_VOLUME_CLAIM:
        # The claim of an ephemeral volume ends with its pod.
        return kinds.POD.kind not in controllers
    # Each cluster publishes its own certificate authority in this ConfigMap.
    return (kind, metadata.name) != (kinds.CONFIG_MAP, "kube-root-ca.crt")


def without_assigned_fields(saved: SavedObject, namespace: str) -> SavedObject:
    """Returns a copy of an object that a cluster can create. `namespace` is "" for a cluster-scoped one."""
    old = saved.metadata
    # Controllers add their finalizers again.
    metadata = meta.ObjectMeta(
        name=old.name, namespace=namespace, labels=old.labels, annotations=old.annotations
    )
    metadata.annotations.pop(volumes.RESTORING, None)
    if isinstance(saved, ParsedObject):
        content = {name: value for name, value in saved.content.items() if name != "status"}
        return ParsedObject(saved.custom_kind, metadata, content)
    obj = copy.deepcopy(saved)
    obj.metadata.CopyFrom(metadata)
    if "status" in obj.DESCRIPTOR.fields_by_name:
        obj.ClearField("status")
    if isinstance(obj, core.Service) and obj.spec.clusterIP != "None":
        obj.spec.ClearField("clusterIP")
        obj.spec.ClearField("clusterIPs")
    elif isinstance(obj, core.Secret) and obj.type == _TOKEN_SECRET_TYPE:
        # The old token names the ServiceAccount's old uid. A controller issues a new one.
        obj.ClearField("data")
        obj.metadata.annotations.pop("kubernetes.io/service-account.uid", None)
    elif isinstance(obj, core.Pod):
        for field in ("nodeName", "priority", "ephemeralContainers"):
            obj.spec.ClearField(field)
    elif isinstance(obj, batch.Job) and not obj.spec.manualSelector:
        obj.spec.ClearField("selector")
        for label in _JOB_UID_LABELS:
            obj.metadata.labels.pop(label, None)
            obj.spec.template.metadata.labels.pop(label, None)
    elif isinstance(obj, rbac.RoleBinding):
        for subject in obj.subjects:
            if subject.namespace == old.namespace:
                subject.namespace = namespace
    elif isinstance(obj, storage.PersistentVolumeClaim):
        for name in [name for name in obj.metadata.annotations if name.startswith(_BINDING_ANNOTATIONS)]:
            del obj.metadata.annotations[name]
    return obj


def unbind(claim: storage.PersistentVolumeClaim, storage_class: str) -> None:
    """Changes a claim so that it gets a new, empty volume. An empty `storage_class` keeps its class."""
    for field in ("volumeName", "selector", "dataSource", "dataSourceRef"):
        claim.spec.ClearField(field)
    if storage_class:
        claim.spec.storageClassName = storage_class
        claim.metadata.annotations.pop(volumes.CLASS_ANNOTATION, None)


def clear_node_ports(service: core.Service) -> bool:
    """Lets the cluster choose a Service's node ports. Returns whether it had any."""
    had_any = bool(service.spec.healthCheckNodePort or any(port.nodePort for port in service.spec.ports))
    service.spec.ClearField("healthCheckNodePort")
    for port in service.spec.ports:
        port.ClearField("nodePort")
    return had_any

"""The built-in kinds (POD, DEPLOYMENT, ...), and functions that find a kind by name, number or object.

Nearly every module imports this one, so it must load quickly. It has only names and a few flags, and imports
a kind's protobuf message class when that is first needed. A kind's rules are in its strategy.
"""

import re
from collections.abc import Mapping
from functools import cached_property, partial
from importlib import import_module
from threading import Lock
from types import ModuleType
from typing import TYPE_CHECKING, Any, Generic, cast
from weakref import WeakValueDictionary

from orchestra.base.errors import NotFound

if TYPE_CHECKING:
    from typing import Protocol

    from google.protobuf.message import Message
    from typing_extensions import TypeVar

    from orchestra.pb import (
        admissionregistration,
        apiextensions,
        apiregistration,
        apps,
        autoscaling_v2,
        batch,
        certificates,
        coordination,
        core,
        custom,
        discovery,
        flowcontrol,
        meta,
        networking,
        node,
        policy,
        rbac,
        resource,
        scheduling,
        storage,
        storagemigration,
    )
    from orchestra.pb import api_v1_pb2 as api

    # An ApiObject must be a Message and also have `metadata`. A protocol may not normally have a class such
    # as `Message` as its base, hence the `type: ignore`.
    class ApiObject(Message, Protocol):  # type: ignore[misc]
        """An object of any kind: a generated message that has `metadata`.

        Use it for code that reads nothing but the metadata, or that works by reflection. The submodule
        `families` has unions and protocols for code that reads the same fields of several kinds.
        """

        @property
        def metadata(self) -> meta.ObjectMeta: ...

    # The message class of a kind, for generic functions and classes. With `default=ApiObject`, a plain `Kind`
    # in an annotation means `Kind[ApiObject]`.
    ObjectT = TypeVar("ObjectT", bound=ApiObject, default=ApiObject)
    ObjectT_co = TypeVar("ObjectT_co", bound=ApiObject, default=ApiObject, covariant=True)
    # For the API client's methods, which accept a Kind or its name: `get(POD, ...)` has the result type Pod,
    # and `get("pods", ...)` has the result type Any.
    ObjectOrAnyT = TypeVar("ObjectOrAnyT", bound=ApiObject, default=Any)
else:
    from typing import TypeVar

    # At run time these only have to be valid in annotations, without loading protobuf.
    ApiObject = Any
    ObjectT = TypeVar("ObjectT")
    ObjectT_co = TypeVar("ObjectT_co", covariant=True)
    ObjectOrAnyT = TypeVar("ObjectOrAnyT")


# The prefix of all objects' keys in the store, as in Kubernetes' etcd.
REGISTRY = "/registry/"
# These kinds belong to the core group, but their messages are in `orchestra.pb.storage`.
_IN_STORAGE_MODULE = ("PersistentVolume", "PersistentVolumeClaim")


class Kind(Generic[ObjectT_co]):
    """The names of one kind. There is one instance for each kind, so kinds are compared with `is`.

    The type argument is the kind's message class: `POD` is a `Kind[core.Pod]`, so that a call such as
    `client.get(POD, ...)` has the result type Pod.

    `number` is the kind's value in `api.Kind`, and the number of its field in `api.Object`; 0 for a custom
    kind. A `scalable` kind has the subresource `scale`, and so `spec.replicas` and replica counts in its
    status.
    """

    is_built_in = True
    verbs = ("create", "delete", "deletecollection", "get", "list", "patch", "update", "watch")

    def __init__(
        self,
        number: int,
        kind: str,
        plural: str,
        api_version: str = "v1",
        *,
        namespaced: bool = True,
        short_names: tuple[str, ...] = (),
        categories: tuple[str, ...] = (),
        scalable: bool = False,
    ) -> None:
        self.number = number
        self.kind = kind
        self.plural = plural
        self.api_version = api_version
        self.namespaced = namespaced
        self.short_names = short_names
        self.categories = categories
        self.scalable = scalable

    def __repr__(self) -> str:
        return f"<Kind {self.kind}>"

    @cached_property
    def group(self) -> str:
        """The API group, such as `apps`, or "" for the core group."""
        return self.api_version.rpartition("/")[0]

    @cached_property
    def version(self) -> str:
        """The API version without the group, such as `v1`."""
        return self.api_version.rpartition("/")[2]

    @cached_property
    def singular(self) -> str:
        """The singular resource name, such as `configmap`."""
        return self.kind.lower()

    @cached_property
    def oneof(self) -> str:
        """The name of the kind's field in `api.Object` and of its strategy's module, such as `config_map`."""
        return re.sub("(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "_", self.kind).lower()

    @cached_property
    def resource(self) -> str:
        """The resource name used in errors, such as `deployments.apps`, or `pods` in the core group."""
        return f"{self.plural}.{self.group}" if self.group else self.plural

    @cached_property
    def prefix(self) -> str:
        """The prefix of the keys under which the store keeps the kind's objects."""
        return f"{REGISTRY}{self.plural}/"

    def key(self, namespace: str, name: str) -> str:
        """The store key of one object (`/registry/pods/default/web`, `/registry/nodes/n1`)."""
        return f"{self.prefix}{namespace}/{name}" if self.namespaced else self.prefix + name

    @cached_property
    def message(self) -> type[ObjectT_co]:
        """The generated class of the kind's objects, from the module of its API group in `orchestra.pb`."""
        group = "storage" if self.kind in _IN_STORAGE_MODULE else self.group.partition(".")[0] or "core"
        module = group if self.version == "v1" else f"{group}_{self.version}"
        found: type[ObjectT_co] = getattr(import_module(f"orchestra.pb.{module}"), self.kind)
        return found

    @cached_property
    def module(self) -> ModuleType:
        """The module of the kind's strategy. For every custom kind, that is `strategies/added_kinds.py`."""
        name = self.oneof if self.is_built_in else "added_kinds"
        return import_module(f"orchestra.objects.strategies.{name}")

    @cached_property
    def has_status(self) -> bool:
        """Whether objects of the kind have a `status`."""
        return "status" in self.message.DESCRIPTOR.fields_by_name

    def new(self) -> ObjectT_co:
        """Returns an empty object of the kind."""
        return self.message()


class AddedKind(Kind["custom.CustomObject"]):
    """A custom kind, which a CustomResourceDefinition has added to a master. Get it from `added_kind`.

    It stores the group, kind, plural and scope, but no version or schema, so the instance stays valid when
    the definition's versions change. Its `api_version` lacks the version, as in "example.com/".

    Its objects are CustomObject messages. Each has its own apiVersion, and also the kind's plural and scope,
    from which `kind_of` finds this instance.
    """

    is_built_in = False

    @cached_property
    def prefix(self) -> str:
        return f"{REGISTRY}{self.group}/{self.plural}/"

    @cached_property
    def message(self) -> "type[custom.CustomObject]":
        from orchestra.pb import custom

        return custom.CustomObject

    def new(self) -> "custom.CustomObject":
        return self.message(
            apiVersion=self.api_version, kind=self.kind, plural=self.plural, namespaced=self.namespaced
        )


# The custom kinds in use, by group, kind, plural, and whether they are namespaced.
_added_kinds: WeakValueDictionary[tuple[str, str, str, bool], AddedKind] = WeakValueDictionary()
# Large CustomResourceDefinitions are read in a worker thread, so two threads may call `added_kind` at once.
# The lock prevents a second instance of a kind.
_added_kinds_lock = Lock()


def added_kind(group: str, kind: str, plural: str, namespaced: bool = True) -> AddedKind:
    """Returns the custom kind with these names.

    Equal names yield the same instance, which is freed when nothing uses it.
    """
    names = (group, kind, plural, namespaced)
    found = _added_kinds.get(names)
    if found is None:
        with _added_kinds_lock:
            found = _added_kinds.setdefault(
                names,
                AddedKind(number=0, kind=kind, plural=plural, api_version=f"{group}/", namespaced=namespaced),
            )
    return found


# To add a built-in kind, add a constant below, a strategy module named after the kind, its protobuf message,
# and its number in api.Kind and api.Object.

# The categories of the kinds that `kubectl get all` lists.
_ALL = ("all",)
_ADMISSION = "admissionregistration.k8s.io/v1"
_CERTIFICATES = "certificates.k8s.io/v1"
_DYNAMIC_RESOURCES = "resource.k8s.io/v1"
_FLOW_CONTROL = "flowcontrol.apiserver.k8s.io/v1"
_NETWORKING = "networking.k8s.io/v1"
_RBAC = "rbac.authorization.k8s.io/v1"
_STORAGE = "storage.k8s.io/v1"
_extension_kind: "partial[Kind[Any]]" = partial(Kind, namespaced=False, categories=("api-extensions",))

NAMESPACE: "Kind[core.Namespace]" = Kind(1, "Namespace", "namespaces", namespaced=False, short_names=("ns",))
NODE: "Kind[core.Node]" = Kind(2, "Node", "nodes", namespaced=False, short_names=("no",))
POD: "Kind[core.Pod]" = Kind(3, "Pod", "pods", short_names=("po",), categories=_ALL)
REPLICATION_CONTROLLER: "Kind[core.ReplicationController]" = Kind(
    4, "ReplicationController", "replicationcontrollers", short_names=("rc",), categories=_ALL, scalable=True
)
SERVICE: "Kind[core.Service]" = Kind(5, "Service", "services", short_names=("svc",), categories=_ALL)
EVENT: "Kind[core.Event]" = Kind(6, "Event", "events", short_names=("ev",))
REPLICA_SET: "Kind[apps.ReplicaSet]" = Kind(
    7, "ReplicaSet", "replicasets", "apps/v1", short_names=("rs",), categories=_ALL, scalable=True
)
DEPLOYMENT: "Kind[apps.Deployment]" = Kind(
    8, "Deployment", "deployments", "apps/v1", short_names=("deploy",), categories=_ALL, scalable=True
)
ENDPOINT_SLICE: "Kind[discovery.EndpointSlice]" = Kind(
    9, "EndpointSlice", "endpointslices", "discovery.k8s.io/v1"
)
CONFIG_MAP: "Kind[core.ConfigMap]" = Kind(10, "ConfigMap", "configmaps", short_names=("cm",))
SECRET: "Kind[core.Secret]" = Kind(11, "Secret", "secrets")
POD_TEMPLATE: "Kind[core.PodTemplate]" = Kind(12, "PodTemplate", "podtemplates")
LEASE: "Kind[coordination.Lease]" = Kind(13, "Lease", "leases", "coordination.k8s.io/v1")
RUNTIME_CLASS: "Kind[node.RuntimeClass]" = Kind(
    14, "RuntimeClass", "runtimeclasses", "node.k8s.io/v1", namespaced=False
)
PERSISTENT_VOLUME: "Kind[storage.PersistentVolume]" = Kind(
    15, "PersistentVolume", "persistentvolumes", namespaced=False, short_names=("pv",)
)
PERSISTENT_VOLUME_CLAIM: "Kind[storage.PersistentVolumeClaim]" = Kind(
    16, "PersistentVolumeClaim", "persistentvolumeclaims", short_names=("pvc",)
)
STORAGE_CLASS: "Kind[storage.StorageClass]" = Kind(
    17, "StorageClass", "storageclasses", _STORAGE, namespaced=False, short_names=("sc",)
)
VOLUME_ATTRIBUTES_CLASS: "Kind[storage.VolumeAttributesClass]" = Kind(
    18, "VolumeAttributesClass", "volumeattributesclasses", _STORAGE, namespaced=False, short_names=("vac",)
)
DEVICE_CLASS: "Kind[resource.DeviceClass]" = Kind(
    19, "DeviceClass", "deviceclasses", _DYNAMIC_RESOURCES, namespaced=False
)
RESOURCE_CLAIM: "Kind[resource.ResourceClaim]" = Kind(
    20, "ResourceClaim", "resourceclaims", _DYNAMIC_RESOURCES
)
RESOURCE_CLAIM_TEMPLATE: "Kind[resource.ResourceClaimTemplate]" = Kind(
    21, "ResourceClaimTemplate", "resourceclaimtemplates", _DYNAMIC_RESOURCES
)
RESOURCE_SLICE: "Kind[resource.ResourceSlice]" = Kind(
    22, "ResourceSlice", "resourceslices", _DYNAMIC_RESOURCES, namespaced=False
)
DEVICE_TAINT_RULE: "Kind[resource.DeviceTaintRule]" = Kind(
    23, "DeviceTaintRule", "devicetaintrules", _DYNAMIC_RESOURCES, namespaced=False
)
PRIORITY_CLASS: "Kind[scheduling.PriorityClass]" = Kind(
    24, "PriorityClass", "priorityclasses", "scheduling.k8s.io/v1", namespaced=False, short_names=("pc",)
)
SERVICE_ACCOUNT: "Kind[core.ServiceAccount]" = Kind(
    25, "ServiceAccount", "serviceaccounts", short_names=("sa",)
)
ROLE: "Kind[rbac.Role]" = Kind(26, "Role", "roles", _RBAC)
ROLE_BINDING: "Kind[rbac.RoleBinding]" = Kind(27, "RoleBinding", "rolebindings", _RBAC)
CLUSTER_ROLE: "Kind[rbac.ClusterRole]" = Kind(28, "ClusterRole", "clusterroles", _RBAC, namespaced=False)
CLUSTER_ROLE_BINDING: "Kind[rbac.ClusterRoleBinding]" = Kind(
    29, "ClusterRoleBinding", "clusterrolebindings", _RBAC, namespaced=False
)
ENDPOINTS: "Kind[core.Endpoints]" = Kind(30, "Endpoints", "endpoints", short_names=("ep",))
SERVICE_CIDR: "Kind[networking.ServiceCIDR]" = Kind(
    31, "ServiceCIDR", "servicecidrs", _NETWORKING, namespaced=False
)
IP_ADDRESS: "Kind[networking.IPAddress]" = Kind(
    32, "IPAddress", "ipaddresses", _NETWORKING, namespaced=False, short_names=("ip",)
)
JOB: "Kind[batch.Job]" = Kind(33, "Job", "jobs", "batch/v1", categories=_ALL)
CRON_JOB: "Kind[batch.CronJob]" = Kind(
    34, "CronJob", "cronjobs", "batch/v1", short_names=("cj",), categories=_ALL
)
STATEFUL_SET: "Kind[apps.StatefulSet]" = Kind(
    35, "StatefulSet", "statefulsets", "apps/v1", short_names=("sts",), categories=_ALL, scalable=True
)
CONTROLLER_REVISION: "Kind[apps.ControllerRevision]" = Kind(
    36, "ControllerRevision", "controllerrevisions", "apps/v1"
)
DAEMON_SET: "Kind[apps.DaemonSet]" = Kind(
    37, "DaemonSet", "daemonsets", "apps/v1", short_names=("ds",), categories=_ALL
)
POD_DISRUPTION_BUDGET: "Kind[policy.PodDisruptionBudget]" = Kind(
    38, "PodDisruptionBudget", "poddisruptionbudgets", "policy/v1", short_names=("pdb",)
)
RESOURCE_QUOTA: "Kind[core.ResourceQuota]" = Kind(
    39, "ResourceQuota", "resourcequotas", short_names=("quota",)
)
LIMIT_RANGE: "Kind[core.LimitRange]" = Kind(40, "LimitRange", "limitranges", short_names=("limits",))
CERTIFICATE_SIGNING_REQUEST: "Kind[certificates.CertificateSigningRequest]" = Kind(
    41,
    "CertificateSigningRequest",
    "certificatesigningrequests",
    _CERTIFICATES,
    namespaced=False,
    short_names=("csr",),
)
CLUSTER_TRUST_BUNDLE: "Kind[certificates.ClusterTrustBundle]" = Kind(
    42, "ClusterTrustBundle", "clustertrustbundles", _CERTIFICATES, namespaced=False
)
HORIZONTAL_POD_AUTOSCALER: "Kind[autoscaling_v2.HorizontalPodAutoscaler]" = Kind(
    43,
    "HorizontalPodAutoscaler",
    "horizontalpodautoscalers",
    "autoscaling/v2",
    short_names=("hpa",),
    categories=_ALL,
)
INGRESS: "Kind[networking.Ingress]" = Kind(44, "Ingress", "ingresses", _NETWORKING, short_names=("ing",))
INGRESS_CLASS: "Kind[networking.IngressClass]" = Kind(
    45, "IngressClass", "ingressclasses", _NETWORKING, namespaced=False
)
NETWORK_POLICY: "Kind[networking.NetworkPolicy]" = Kind(
    46, "NetworkPolicy", "networkpolicies", _NETWORKING, short_names=("netpol",)
)
CSI_DRIVER: "Kind[storage.CSIDriver]" = Kind(47, "CSIDriver", "csidrivers", _STORAGE, namespaced=False)
CSI_NODE: "Kind[storage.CSINode]" = Kind(48, "CSINode", "csinodes", _STORAGE, namespaced=False)
CSI_STORAGE_CAPACITY: "Kind[storage.CSIStorageCapacity]" = Kind(
    49, "CSIStorageCapacity", "csistoragecapacities", _STORAGE
)
VOLUME_ATTACHMENT: "Kind[storage.VolumeAttachment]" = Kind(
    50, "VolumeAttachment", "volumeattachments", _STORAGE, namespaced=False
)
FLOW_SCHEMA: "Kind[flowcontrol.FlowSchema]" = Kind(
    51, "FlowSchema", "flowschemas", _FLOW_CONTROL, namespaced=False
)
PRIORITY_LEVEL_CONFIGURATION: "Kind[flowcontrol.PriorityLevelConfiguration]" = Kind(
    52, "PriorityLevelConfiguration", "prioritylevelconfigurations", _FLOW_CONTROL, namespaced=False
)
MUTATING_WEBHOOK_CONFIGURATION: "Kind[admissionregistration.MutatingWebhookConfiguration]" = _extension_kind(
    53, "MutatingWebhookConfiguration", "mutatingwebhookconfigurations", _ADMISSION
)
VALIDATING_WEBHOOK_CONFIGURATION: "Kind[admissionregistration.ValidatingWebhookConfiguration]" = (
    _extension_kind(54, "ValidatingWebhookConfiguration", "validatingwebhookconfigurations", _ADMISSION)
)
VALIDATING_ADMISSION_POLICY: "Kind[admissionregistration.ValidatingAdmissionPolicy]" = _extension_kind(
    55, "ValidatingAdmissionPolicy", "validatingadmissionpolicies", _ADMISSION
)
VALIDATING_ADMISSION_POLICY_BINDING: "Kind[admissionregistration.ValidatingAdmissionPolicyBinding]" = (
    _extension_kind(56, "ValidatingAdmissionPolicyBinding", "validatingadmissionpolicybindings", _ADMISSION)
)
CUSTOM_RESOURCE_DEFINITION: "Kind[apiextensions.CustomResourceDefinition]" = _extension_kind(
    57,
    "CustomResourceDefinition",
    "customresourcedefinitions",
    "apiextensions.k8s.io/v1",
    short_names=("crd", "crds"),
)
API_SERVICE: "Kind[apiregistration.APIService]" = _extension_kind(
    58, "APIService", "apiservices", "apiregistration.k8s.io/v1"
)
MUTATING_ADMISSION_POLICY: "Kind[admissionregistration.MutatingAdmissionPolicy]" = _extension_kind(
    59, "MutatingAdmissionPolicy", "mutatingadmissionpolicies", _ADMISSION
)
MUTATING_ADMISSION_POLICY_BINDING: "Kind[admissionregistration.MutatingAdmissionPolicyBinding]" = (
    _extension_kind(60, "MutatingAdmissionPolicyBinding", "mutatingadmissionpolicybindings", _ADMISSION)
)
POD_CERTIFICATE_REQUEST: "Kind[certificates.PodCertificateRequest]" = Kind(
    61, "PodCertificateRequest", "podcertificaterequests", _CERTIFICATES
)
STORAGE_VERSION_MIGRATION: "Kind[storagemigration.StorageVersionMigration]" = Kind(
    62, "StorageVersionMigration", "storageversionmigrations", "storagemigration.k8s.io/v1", namespaced=False
)

# Every kind defined above, in that order.
KINDS: tuple[Kind, ...] = tuple(kind for kind in list(globals().values()) if isinstance(kind, Kind))

BY_NUMBER: Mapping[int, Kind] = {kind.number: kind for kind in KINDS}
BY_NAME: Mapping[str, Kind] = {kind.kind: kind for kind in KINDS}
BY_PLURAL: Mapping[str, Kind] = {kind.plural: kind for kind in KINDS}


class _ByMessage(dict["type[Message]", "Kind[Any] | None"]):
    """A cache of the kind of each message class. The value is None for a class that is not a kind."""

    def __missing__(self, message: "type[Message]") -> Kind | None:
        kind = BY_NAME.get(message.__name__)
        # The name is not enough: core.ResourceClaim, a part of a PodSpec, is not the kind ResourceClaim.
        self[message] = found = kind if kind is not None and kind.message is message else None
        return found


_BY_MESSAGE = _ByMessage()


def kind_of(obj: ObjectT) -> Kind[ObjectT]:
    """Returns the kind of an object.

    A custom object has one of two classes. In a master it is a CustomObject message, from whose fields the
    kind is looked up. In a client it is a `served.ParsedObject`, whose attribute `custom_kind` is the kind.

    Raises: KeyError for a message that is only a part of an object, such as a PodSpec.
    """
    kind: Kind[ObjectT] | None = _BY_MESSAGE[type(obj)]
    return _custom_kind_of(obj) if kind is None else kind


def _custom_kind_of(obj: Any) -> Kind[Any]:
    # `isinstance` would have to import the class, which slows the start of programs that never use it.
    if type(obj).__name__ == "CustomObject":
        return added_kind(obj.apiVersion.rpartition("/")[0], obj.kind, obj.plural, obj.namespaced)
    kind: Kind | None = getattr(obj, "custom_kind", None)
    if kind is None:
        raise KeyError(type(obj))
    return kind


def api_version_of(obj: ApiObject) -> str:
    """Returns the apiVersion of an object: that of its kind, or a CustomObject's own."""
    kind = kind_of(obj)
    return kind.api_version if kind.is_built_in else cast("custom.CustomObject", obj).apiVersion


def kind_of_message(message: "type[Message]") -> Kind | None:
    """Returns the kind whose objects have this class, or None if there is none."""
    return _BY_MESSAGE[message]


def kind_numbered(number: int) -> Kind:
    """Returns the kind with this value in `api.Kind`.

    Raises: NotFound if there is none.
    """
    kind = BY_NUMBER.get(number)
    if kind is None:
        raise NotFound(f"the server has no kind numbered {number}: name one of api.Kind")
    return kind


def kind_for(api_version: str, kind: str) -> Kind | None:
    """Returns the built-in kind with this apiVersion and kind, or None if there is none."""
    found = BY_NAME.get(kind)
    return found if found is not None and found.api_version == api_version else None


def kind_named(word: str) -> Kind | None:
    """Returns the built-in kind that a user means, or None if there is none.

    `word` is a plural, a singular, a short name or the kind's name. It may be qualified with a group, as in
    `deployments.apps` or `deployments.v1.apps`.
    """
    name, dot, qualifier = word.lower().partition(".")
    for kind in KINDS:
        if name in (kind.plural, kind.singular, *kind.short_names):
            if not dot or (kind.group and qualifier in (kind.group, f"{kind.version}.{kind.group}")):
                return kind
            return None
    return None


def wrap(obj: ApiObject) -> "api.Object":
    """Returns an `api.Object` that holds a copy of the object."""
    from orchestra.pb import api_v1_pb2 as api

    envelope = api.Object()
    getattr(envelope, kind_of(obj).oneof).CopyFrom(obj)
    return envelope


def unwrap(envelope: "api.Object") -> Any:
    """Returns the object in an `api.Object`, which can be of any kind, or None if it is empty."""
    which = envelope.WhichOneof("object")
    return getattr(envelope, which) if which else None


def name_of(obj: ApiObject) -> str:
    """Returns `namespace/name` to show to people, or only the name of a cluster-scoped object."""
    found = obj.metadata
    return f"{found.namespace}/{found.name}" if found.namespace else found.name

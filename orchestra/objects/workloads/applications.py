"""References to objects in the Insight service's answers, and the application to which an object belongs.

A pod's application is normally its controlling owner, of any kind. But a ReplicaSet is replaced by its
Deployment, and a Job by its CronJob. A pod without a controlling owner is its own application.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from orchestra.objects import kinds
from orchestra.objects.kinds import ApiObject, Kind, kind_of
from orchestra.objects.kinds.families import WorkloadOrCronJob
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.workloads.pod_owners import WORKLOADS
from orchestra.objects.workloads.templates import HASH_LABEL
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb

# A pseudo kind. The static pods that have the same name on different nodes form one application of this kind.
STATIC_PODS: Final = "StaticPods"
# The built-in kinds that have a pod template and create pods or Jobs from it, by API group and kind name.
WORKLOAD_KINDS_BY_NAME: Final = {(kind.group, kind.kind): kind for kind in WORKLOADS}
# The kinds of workloads that another workload creates, each with the kind of that parent.
_PARENT_KINDS: Final = {kinds.REPLICA_SET: kinds.DEPLOYMENT, kinds.JOB: kinds.CRON_JOB}

# Returns a cached object by its kind, namespace and name, or None.
FindObject = Callable[[Kind, str, str], ApiObject | None]


class ObjectName(NamedTuple):
    """A hashable form of the message `pb.Ref`. It sorts by namespace and name, and only then by kind."""

    namespace: str
    name: str
    kind: str
    group: str = ""

    @classmethod
    def of(cls, obj: ApiObject) -> "ObjectName":
        kind = kind_of(obj)
        return cls(obj.metadata.namespace, obj.metadata.name, kind.kind, kind.group)

    @classmethod
    def from_ref(cls, ref: pb.Ref) -> "ObjectName":
        return cls(ref.namespace, ref.name, ref.kind, ref.group)

    @property
    def ref(self) -> pb.Ref:
        return pb.Ref(group=self.group, kind=self.kind, namespace=self.namespace, name=self.name)

    @property
    def key(self) -> str:
        """A unique string by which the dashboard identifies the object."""
        return f"{self.kind}.{self.group}/{self.namespace}/{self.name}"

    @property
    def workload(self) -> Kind[WorkloadOrCronJob] | None:
        """The `Kind` of the named object if that is a built-in workload, and otherwise None."""
        return WORKLOAD_KINDS_BY_NAME.get((self.group, self.kind))


def controller_of(obj: ApiObject) -> ObjectName | None:
    """Returns the object's controller, or None. The Node that owns a mirror pod does not count."""
    for each in obj.metadata.ownerReferences:
        if each.controller and each.kind != kinds.NODE.kind:
            return ObjectName(
                obj.metadata.namespace, each.name, each.kind, each.apiVersion.rpartition("/")[0]
            )
    return None


def application_of(name: ObjectName, find: FindObject) -> ObjectName:
    """Returns the Deployment of a ReplicaSet or the CronJob of a Job, if it has one. Otherwise `name`."""
    kind = name.workload
    if kind is None or kind not in _PARENT_KINDS:
        return name
    found = find(kind, name.namespace, name.name)
    if found is None:
        return name
    return parent_workload(found) or name


def application_of_pod(pod: core.Pod, find: FindObject) -> ObjectName:
    """Returns the application of a pod, which is the pod itself if it has no controller."""
    name = ObjectName.of(pod)
    owner = controller_of(pod)
    if owner is None:
        # A mirror pod has the name of its static pod, followed by that of its node.
        stem = name.name.removesuffix(f"-{pod.spec.nodeName}")
        is_mirror_pod = bool(mirrored_hash(pod))
        return name._replace(kind=STATIC_PODS, name=stem) if is_mirror_pod else name
    # A Deployment names its ReplicaSets DEPLOYMENT-HASH, where HASH is the label pod-template-hash.
    suffix = f"-{pod.metadata.labels.get(HASH_LABEL)}"
    is_of_deployment = owner.workload is kinds.REPLICA_SET and owner.name.endswith(suffix)
    if is_of_deployment and find(kinds.REPLICA_SET, owner.namespace, owner.name) is None:
        # The ReplicaSet is gone, but its terminating pods should still be listed under the Deployment.
        return owner._replace(kind=kinds.DEPLOYMENT.kind, name=owner.name.removesuffix(suffix))
    return application_of(owner, find)


def parent_workload(workload: ApiObject) -> ObjectName | None:
    """Returns the Deployment that controls a ReplicaSet, or the CronJob of a Job. Otherwise None."""
    parent_kind = _PARENT_KINDS.get(kind_of(workload))
    owner = controller_of(workload)
    return owner if parent_kind is not None and owner is not None and owner.workload is parent_kind else None

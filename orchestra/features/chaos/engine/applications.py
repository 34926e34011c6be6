"""Groups a cluster's pods into the long-running applications that chaos tests examine."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, TypeAlias

from orchestra.objects import kinds, volumes
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.temporary_replicas import STANDS_IN_FOR
from orchestra.objects.workloads.applications import ObjectName, application_of_pod, parent_workload
from orchestra.pb import apps, core, networking, storage

Workload: TypeAlias = (
    apps.Deployment | apps.StatefulSet | apps.DaemonSet | apps.ReplicaSet | core.ReplicationController
)

POD: Final = "pod"
DAEMON_SET: Final = "daemonset"


@dataclass(frozen=True, slots=True)
class Inventory:
    """The objects of one namespace or of all, with the cluster's nodes and volumes."""

    nodes: Sequence[core.Node] = ()
    pods: Sequence[core.Pod] = ()
    workloads: Sequence[Workload] = ()
    services: Sequence[core.Service] = ()
    volumes: Sequence[storage.PersistentVolume] = ()
    policies: Sequence[networking.NetworkPolicy] = ()

    @property
    def ready_nodes(self) -> list[str]:
        return sorted(node.metadata.name for node in self.nodes if is_ready(node))

    def volumes_of(self, pod: core.Pod) -> list[storage.PersistentVolume]:
        """Returns the volumes of a pod's claims."""
        claims = {(pod.metadata.namespace, name) for name in volumes.claim_names(pod)}
        return [
            each
            for each in self.volumes
            if (each.spec.claimRef.namespace, each.spec.claimRef.name) in claims
            and each.status.phase == "Bound"
        ]


@dataclass(frozen=True, slots=True)
class Application:
    """A workload, the pods of an operator's object, or a pod without a controller."""

    namespace: str
    # In lower case, such as "deployment".
    kind: str
    name: str
    desired: int
    # Without finished and terminating pods.
    pods: tuple[core.Pod, ...]
    # None if the application is none of the inventory's workloads.
    template: core.PodSpec | None = None

    @property
    def key(self) -> str:
        return f"{self.namespace}/{self.kind}/{self.name}"

    @property
    def ready_pods(self) -> list[core.Pod]:
        return [pod for pod in self.pods if is_ready(pod)]

    @property
    def originals(self) -> list[core.Pod]:
        """Its pods without the temporary replicas whose originals still exist."""
        names = {pod.metadata.name for pod in self.pods}
        return [pod for pod in self.pods if pod.metadata.annotations.get(STANDS_IN_FOR) not in names]

    @property
    def nodes(self) -> list[str]:
        """The nodes of its original pods."""
        return sorted({pod.spec.nodeName for pod in self.originals} - {""})


def applications_of(inventory: Inventory) -> list[Application]:
    """Returns the applications that should have pods, sorted by key. Jobs and static pods are left out."""
    workloads = {ObjectName.of(each): each for each in inventory.workloads}

    def find(kind: kinds.Kind, namespace: str, name: str) -> Workload | None:
        return workloads.get(ObjectName(namespace, name, kind.kind, kind.group))

    pods: defaultdict[ObjectName, list[core.Pod]] = defaultdict(list)
    for pod in inventory.pods:
        is_active = pod.status.phase not in FINISHED and not pod.metadata.HasField("deletionTimestamp")
        if is_active and not mirrored_hash(pod):
            pods[application_of_pod(pod, find)].append(pod)
    top_level = {name for name, workload in workloads.items() if parent_workload(workload) is None}
    found = [_application(name, workloads.get(name), tuple(pods[name])) for name in top_level | pods.keys()]
    return sorted((each for each in found if each.desired), key=lambda each: each.key)


def _application(name: ObjectName, workload: Workload | None, pods: tuple[core.Pod, ...]) -> Application:
    kind = name.kind.lower()
    if workload is None:
        desired = sum(_is_long_running(pod, name) for pod in pods)
        return Application(name.namespace, kind, name.name, desired, pods)
    if isinstance(workload, apps.DaemonSet):
        desired = workload.status.desiredNumberScheduled
    else:
        desired = workload.spec.replicas
    return Application(name.namespace, kind, name.name, desired, pods, workload.spec.template.spec)


def _is_long_running(pod: core.Pod, owner: ObjectName) -> bool:
    """Whether a pod that belongs to none of the inventory's workloads is meant to keep running."""
    if owner.workload is kinds.JOB:
        # A Compose service without `restart` is a Job.
        return SERVICE_LABEL in pod.metadata.labels
    return owner.workload is None and pod.spec.restartPolicy in ("", "Always")

"""Lists a cluster's persistent data, and decides which of it backups include."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, cast

from google.protobuf.message import Message

from orchestra.features.backups.model.backup_choices import choices_of
from orchestra.features.backups.model.claim_sources import inline_sources, volume_sources
from orchestra.features.backups.model.dumps import dump_sources
from orchestra.features.backups.model.folders import KnownNodes, folder_sources
from orchestra.objects import kinds
from orchestra.objects.kinds import Kind, ObjectT
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.volumes import MOUNT_POD
from orchestra.objects.volumes.backups import DataSource, PodUse
from orchestra.pb import apps, batch, core

WORKLOAD_KINDS: Final[tuple[Kind, ...]] = (
    kinds.DEPLOYMENT,
    kinds.STATEFUL_SET,
    kinds.DAEMON_SET,
    kinds.JOB,
    kinds.CRON_JOB,
)
# The kinds whose objects `data_sources` needs, from all namespaces.
INVENTORY_KINDS: Final[tuple[Kind, ...]] = (
    kinds.PERSISTENT_VOLUME,
    kinds.PERSISTENT_VOLUME_CLAIM,
    kinds.POD,
    kinds.CONFIG_MAP,
    kinds.NODE,
    kinds.NAMESPACE,
    *WORKLOAD_KINDS,
)


def data_sources(objects: Mapping[str, Sequence[Message]]) -> list[DataSource]:
    """Returns all persistent data. `objects` has those of each of INVENTORY_KINDS, by `Kind.resource`."""

    def of_kind(kind: Kind[ObjectT]) -> Sequence[ObjectT]:
        return cast("Sequence[ObjectT]", objects.get(kind.resource, ()))

    pods = [each for each in of_kind(kinds.POD) if MOUNT_POD not in each.metadata.labels]
    templates = [pod for kind in WORKLOAD_KINDS for pod in first_pods(kind, of_kind(kind))]
    users = [
        *(PodUse(each, "running" if is_placed(each) else "stopped") for each in pods),
        *(PodUse(each, "stopped") for each in templates),
    ]
    nodes = KnownNodes(of_kind(kinds.NODE), of_kind(kinds.CONFIG_MAP))
    choices = {each.metadata.name: choices_of(each) for each in of_kind(kinds.NAMESPACE)}
    found = [
        *dump_sources(pods, templates, choices),
        *volume_sources(
            of_kind(kinds.PERSISTENT_VOLUME),
            of_kind(kinds.PERSISTENT_VOLUME_CLAIM),
            users,
            of_kind(kinds.STATEFUL_SET),
            nodes,
            choices,
        ),
        *folder_sources(users, of_kind(kinds.CONFIG_MAP), nodes, choices),
        *inline_sources(users, choices),
    ]
    return list({source.saved: source for source in found}.values())


def is_placed(pod: core.Pod) -> bool:
    """Whether a node has the pod's volumes mounted, or is about to."""
    return bool(pod.spec.nodeName) and pod.status.phase not in FINISHED


def first_pods(kind: Kind, workloads: Iterable[kinds.ApiObject]) -> Iterator[core.Pod]:
    """Yields a pod as each workload would create it, so that the data of stopped ones is found too."""
    for workload in workloads:
        assert isinstance(
            workload, apps.Deployment | apps.StatefulSet | apps.DaemonSet | batch.Job | batch.CronJob
        )
        metadata = workload.metadata
        spec = workload.spec.jobTemplate.spec if isinstance(workload, batch.CronJob) else workload.spec
        template = spec.template
        pod = core.Pod(metadata=template.metadata)
        if template.spec.volumes:
            pod.spec.CopyFrom(template.spec)
        ordinal = workload.spec.ordinals.start if isinstance(workload, apps.StatefulSet) else 0
        pod.metadata.name = f"{metadata.name}-{ordinal}"
        pod.metadata.namespace = metadata.namespace
        pod.metadata.ownerReferences.add(kind=kind.kind, name=metadata.name, controller=True)
        yield pod

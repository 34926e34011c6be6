"""Builds the overview's cards.

A card is built from an entry of the ClusterIndex when it is first needed, and is shared by all users of the
dashboard until the entry changes.
"""

import heapq
from collections.abc import Callable, Mapping
from typing import Final

from orchestra.features.diagnosis.control import health
from orchestra.features.diagnosis.control.addresses import addresses_for
from orchestra.features.diagnosis.control.cluster_index import ClusterIndex, IndexEntry, PodRow
from orchestra.informers import BY_CONTROLLER, Key
from orchestra.objects import kinds, volumes
from orchestra.objects.kinds import ApiObject
from orchestra.objects.kinds.families import WorkloadOrCronJob
from orchestra.objects.pods.resources import amounts_of
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.printers.storage import storage_size_text
from orchestra.objects.volumes.copies import why_missing
from orchestra.objects.workloads.applications import ObjectName
from orchestra.objects.workloads.controller_revisions import hash_of, oldest_first
from orchestra.objects.workloads.revisions import current_replica_set
from orchestra.objects.workloads.templates import HASH_LABEL
from orchestra.pb import apps, batch, core
from orchestra.pb import insight_v1_pb2 as pb

# A card lists at most this many pods.
PODS_MAX: Final = 120
# A card lists at most this many copies of a volume. Snapshots and the replica both count as copies.
_COPIES_MAX: Final = 4
# If a card has too many pods, it shows those whose state comes first here.
_URGENCY: Final = {
    state: rank for rank, state in enumerate((pb.BAD, pb.BUSY, pb.LEAVING, pb.WELL, pb.FAILED, pb.IDLE))
}

# Adds the fields to a card that are specific to nodes, applications or claims.
CardFiller = Callable[[ClusterIndex, ObjectName, IndexEntry, pb.Card], None]


def card_of(index: ClusterIndex, name: ObjectName, entry: IndexEntry, fill: CardFiller) -> pb.Card:
    """Returns the cached card of an entry, or builds it. The caller must have computed `entry.health`."""
    if entry.card is None:
        assert entry.health is not None
        card = entry.card = pb.Card(
            key=name.key,
            ref=name.ref,
            state=entry.health.state,
            status=entry.health.status,
            pod_count=len(entry.pods),
        )
        if failure := index.guard.attempt("a card", lambda: fill(index, name, entry, card), str):
            card.status += f" (the check of its details {failure})"
    return entry.card


def _pods_to_show(pods: Mapping[Key, PodRow]) -> list[tuple[Key, PodRow]]:
    if len(pods) <= PODS_MAX:
        return sorted(pods.items())
    return heapq.nsmallest(PODS_MAX, pods.items(), key=lambda pod: (_URGENCY[pod[1].health.state], pod[0]))


def _add_pod(card: pb.Card, name: str, row: PodRow) -> pb.Pod:
    state = row.health.state
    return card.pods.add(name=name, state=state, status="" if state == pb.WELL else row.health.status)


def allocatable_of(node: core.Node) -> pb.Amounts:
    """Returns a node's allocatable cpu, memory and number of pods."""
    amounts = amounts_of(node.status.allocatable)
    return pb.Amounts(
        cores=amounts.get("cpu", 0) / 1000, memory_bytes=amounts.get("memory", 0), pods=amounts.get("pods", 0)
    )


def fill_node(index: ClusterIndex, name: ObjectName, entry: IndexEntry, card: pb.Card) -> None:
    """Adds a node's pods, its requested and allocatable resources, and its address."""
    for (namespace, pod), row in _pods_to_show(entry.pods):
        _add_pod(card, pod, row).namespace = namespace
    card.requested.cores = sum(row.cpu_millis for row in entry.pods.values()) / 1000
    card.requested.memory_bytes = sum(row.memory_bytes for row in entry.pods.values())
    card.requested.pods = len(entry.pods)
    if (node := index.find(kinds.NODE, "", name.name)) is not None:
        card.allocatable.CopyFrom(allocatable_of(node))
        card.addresses.extend(
            [each.address for each in node.status.addresses if each.type == "InternalIP"][:1]
        )


def fill_application(index: ClusterIndex, name: ObjectName, entry: IndexEntry, card: pb.Card) -> None:
    """Adds an application's pods and its addresses."""
    workload_kind = name.workload
    obj = index.find(workload_kind, name.namespace, name.name) if workload_kind else None
    current_revision = "" if obj is None else _current_revision(index, obj)
    if obj is not None:
        card.compose_service = obj.metadata.labels.get(SERVICE_LABEL, "")
    for (_, pod), row in _pods_to_show(entry.pods):
        shown = _add_pod(card, pod, row)
        shown.node = row.node
        shown.outdated = bool(current_revision) and row.revision != current_revision
    if entry.addresses is None:
        services = index.informers.of(kinds.SERVICE).list(name.namespace)
        ingresses = index.informers.of(kinds.INGRESS).list(name.namespace)
        labels = _pod_labels(index, obj, entry)
        entry.addresses = addresses_for(labels, services, ingresses, index.gateway_urls)
    card.addresses.extend(entry.addresses.built_in)
    card.gateway_urls.extend(entry.addresses.of_gateways)


def _pod_labels(
    index: ClusterIndex, workload: WorkloadOrCronJob | None, entry: IndexEntry
) -> Mapping[str, str]:
    if workload is not None:
        spec = workload.spec.jobTemplate.spec if isinstance(workload, batch.CronJob) else workload.spec
        return dict(spec.template.metadata.labels)
    pod = index.find(kinds.POD, *next(iter(entry.pods))) if entry.pods else None
    return {} if pod is None else dict(pod.metadata.labels)


def _current_revision(index: ClusterIndex, obj: ApiObject) -> str:
    """Returns the revision hash that a workload's up-to-date pods have as a label, or "" if it is unknown."""
    uid = obj.metadata.uid
    if isinstance(obj, apps.StatefulSet):
        return obj.status.updateRevision
    if isinstance(obj, apps.Deployment):
        newest = current_replica_set(obj, index.informers.of(kinds.REPLICA_SET).by_index(BY_CONTROLLER, uid))
        return "" if newest is None else newest.metadata.labels.get(HASH_LABEL, "")
    revisions = oldest_first(index.informers.of(kinds.CONTROLLER_REVISION).by_index(BY_CONTROLLER, uid))
    return hash_of(revisions[-1]) if revisions else ""


def fill_claim(index: ClusterIndex, name: ObjectName, entry: IndexEntry, card: pb.Card) -> None:
    """Adds a claim's size, the node whose disk holds its volume, and the newest copies of that volume."""
    if (claim := index.find(kinds.PERSISTENT_VOLUME_CLAIM, name.namespace, name.name)) is None:
        return
    # The size of a claim without a limit is only nominal.
    if not volumes.has_unlimited_size(claim):
        card.size = storage_size_text(claim.status.capacity or claim.spec.resources.requests)
    if (volume := index.volume_of(claim)) is not None:
        card.node = volumes.node_of(volume)
        if volumes.is_mirrored(volume):
            from orchestra.objects.volumes.drbd import why_not_redundant
            from orchestra.objects.volumes.drbd_readiness import record_of

            card.copies.add(node=record_of(volume).peer, is_mirror=True, problem=why_not_redundant(volume))
        copies = health.copies_of(volume)
        # The replica comes first, and then the snapshots.
        kept = (
            each
            for each in copies.all()
            if not why_missing(volume, each, lambda node: index.find(kinds.NODE, "", node) is not None)
        )
        newest_first = sorted(kept, key=lambda copy: (copy is not copies.replica, -copy.time))
        for each in newest_first[:_COPIES_MAX]:
            card.copies.add(name=each.name, node=each.node, time=each.time)

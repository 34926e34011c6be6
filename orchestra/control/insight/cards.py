"""Builds the "cards" of the dashboard's overview: the summary of one node, application or volume claim.

An "application" is a top-level workload, or a pod without one. Each card is built from an entry of the
ClusterIndex when `overview.py` first needs it, and is shared by all callers until the entry changes.
"""

import heapq
from collections.abc import Callable, Mapping
from typing import Final

from orchestra.control.insight import health
from orchestra.control.insight.addresses import addresses_for
from orchestra.control.insight.cluster_index import Census, Group, PodRow
from orchestra.control.insight.refs import Name
from orchestra.objects import kinds, volumes
from orchestra.objects.kinds import ApiObject
from orchestra.objects.kinds.families import WorkloadOrCronJob
from orchestra.objects.pods.resources import amounts_of
from orchestra.objects.printers.storage import storage_amount
from orchestra.objects.workloads.controller_revisions import hash_of, oldest_first
from orchestra.objects.workloads.revisions import current_replica_set
from orchestra.objects.workloads.templates import HASH_LABEL
from orchestra.pb import apps, batch, core
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.store.informer import BY_CONTROLLER, Key

# A card lists at most this many pods, and this many copies (the replica and the snapshots) of a volume.
PODS_MAX: Final = 120
_COPIES_MAX: Final = 4
# If a card has too many pods, it shows those whose state has the lowest rank.
_URGENCY: Final = {
    state: rank for rank, state in enumerate((pb.BAD, pb.BUSY, pb.LEAVING, pb.WELL, pb.FAILED, pb.IDLE))
}

# Adds the fields to a card that are specific to nodes, applications or claims.
Fill = Callable[[Census, Name, Group, pb.Card], None]


def card_of(census: Census, name: Name, group: Group, fill: Fill) -> pb.Card:
    """Returns the cached card of an entry, or builds it. The entry's health must be known."""
    if group.card is None:
        assert group.verdict is not None
        state, status, _ = group.verdict
        group.card = pb.Card(
            key=name.key, ref=name.ref, state=state, status=status, pod_count=len(group.pods)
        )
        fill(census, name, group, group.card)
    return group.card


def _shown(pods: Mapping[Key, PodRow]) -> list[tuple[Key, PodRow]]:
    if len(pods) <= PODS_MAX:
        return sorted(pods.items())
    return heapq.nsmallest(PODS_MAX, pods.items(), key=lambda pod: (_URGENCY[pod[1].verdict.state], pod[0]))


def _add_pod(card: pb.Card, name: str, row: PodRow) -> pb.Pod:
    state, status, _ = row.verdict
    return card.pods.add(name=name, state=state, status="" if state == pb.WELL else status)


def allocatable_of(node: core.Node) -> pb.Amounts:
    """Returns a node's allocatable cpu, memory and number of pods."""
    amounts = amounts_of(node.status.allocatable)
    return pb.Amounts(
        cores=amounts.get("cpu", 0) / 1000, memory_bytes=amounts.get("memory", 0), pods=amounts.get("pods", 0)
    )


def fill_node(census: Census, name: Name, group: Group, card: pb.Card) -> None:
    """Adds a node's pods, its requested and allocatable resources, and its address."""
    for (namespace, pod), row in _shown(group.pods):
        _add_pod(card, pod, row).namespace = namespace
    card.requested.cores = sum(row.cpu_millis for row in group.pods.values()) / 1000
    card.requested.memory_bytes = sum(row.memory_bytes for row in group.pods.values())
    card.requested.pods = len(group.pods)
    if (node := census.find(kinds.NODE, "", name.name)) is not None:
        card.allocatable.CopyFrom(allocatable_of(node))
        card.addresses.extend(
            [each.address for each in node.status.addresses if each.type == "InternalIP"][:1]
        )


def fill_application(census: Census, name: Name, group: Group, card: pb.Card) -> None:
    """Adds an application's pods and its addresses."""
    obj = census.find(name.workload, name.namespace, name.name) if name.workload else None
    wanted = "" if obj is None else _wanted_revision(census, obj)
    for (_, pod), row in _shown(group.pods):
        shown = _add_pod(card, pod, row)
        shown.node = row.node
        shown.outdated = bool(wanted) and row.revision != wanted
    if group.addresses is None:
        services = census.informers.of(kinds.SERVICE).list(name.namespace)
        ingresses = census.informers.of(kinds.INGRESS).list(name.namespace)
        labels = _pod_labels(census, obj, group)
        group.addresses = addresses_for(labels, services, ingresses, census.gateway_urls)
    card.addresses.extend(group.addresses.built_in)
    card.gateway_urls.extend(group.addresses.of_gateways)


def _pod_labels(census: Census, workload: WorkloadOrCronJob | None, group: Group) -> Mapping[str, str]:
    if workload is not None:
        spec = workload.spec.jobTemplate.spec if isinstance(workload, batch.CronJob) else workload.spec
        return dict(spec.template.metadata.labels)
    pod = census.find(kinds.POD, *next(iter(group.pods))) if group.pods else None
    return {} if pod is None else dict(pod.metadata.labels)


def _wanted_revision(census: Census, obj: ApiObject) -> str:
    """Returns the revision hash that a workload's up-to-date pods have as a label, or "" if it is unknown."""
    uid = obj.metadata.uid
    if isinstance(obj, apps.StatefulSet):
        return obj.status.updateRevision
    if isinstance(obj, apps.Deployment):
        newest = current_replica_set(obj, census.informers.of(kinds.REPLICA_SET).by_index(BY_CONTROLLER, uid))
        return "" if newest is None else newest.metadata.labels.get(HASH_LABEL, "")
    revisions = oldest_first(census.informers.of(kinds.CONTROLLER_REVISION).by_index(BY_CONTROLLER, uid))
    return hash_of(revisions[-1]) if revisions else ""


def fill_claim(census: Census, name: Name, group: Group, card: pb.Card) -> None:
    """Adds a claim's size, and the node and the newest copies of its volume."""
    if (claim := census.find(kinds.PERSISTENT_VOLUME_CLAIM, name.namespace, name.name)) is None:
        return
    card.size = storage_amount(claim.status.capacity or claim.spec.resources.requests)
    if (volume := census.volume_of(claim)) is not None:
        card.node = volumes.node_of(volume)
        copies = health.copies_of(volume)
        # The replica comes first, and then the snapshots.
        newest_first = sorted(copies.all(), key=lambda copy: (copy is not copies.replica, -copy.time))
        for each in newest_first[:_COPIES_MAX]:
            card.copies.add(name=each.name, node=each.node, time=each.time)

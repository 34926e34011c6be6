"""Answers Insight.History, with only what the caller has permission to see.

The "subject" of a query is a pod, a workload, a node, a namespace, or the whole cluster (`CLUSTER`). Times
are Unix times in seconds.
"""

import math
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver import ObjectStore
from orchestra.features.diagnosis.control.history.lifetimes import Lifetimes
from orchestra.features.diagnosis.control.history.series import (
    CLUSTER,
    KEPT_SECONDS,
    SeriesSubject,
    merged,
    unpack,
)
from orchestra.features.diagnosis.control.history.storage import ClusterHistory
from orchestra.features.diagnosis.control.permissions import MEMBERS, CallerPermissions
from orchestra.objects import kinds
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.workloads.applications import ObjectName
from orchestra.objects.workloads.pod_owners import WORKLOADS
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.auth.model import Attributes

TIMELINE_ENTRIES_MAX: Final = 500
# The number of workloads in the list of those with the highest cpu usage.
_BUSIEST: Final = 10
_WORKLOADS: Final = {kind.kind: kind for kind in WORKLOADS}


async def query_history(
    history: ClusterHistory, objects: ObjectStore, request: pb.HistoryRequest, now: float
) -> pb.HistoryResponse:
    """Returns the history that the current caller has asked for."""
    name = ObjectName.from_ref(request.subject)
    permissions = CallerPermissions()
    lifetimes = Lifetimes(objects)
    since = request.since
    until = request.until or math.inf
    is_namespace = (name.group, name.kind) == ("", kinds.NAMESPACE.kind)
    namespace = name.name if is_namespace else name.namespace
    response = pb.HistoryResponse(begins=max(history.begins, now - KEPT_SECONDS), now=now)
    earliest = max(since, response.begins)
    response.gaps.extend(gap for gap in history.gaps if gap.until > earliest and gap.since < until)
    subject: SeriesSubject = name.kind, name.namespace, name.name
    # A series' key has no API group. Without this check, a custom kind named "Deployment" would get the
    # series of an apps/v1 Deployment.
    can_have_series = not name.group or name.workload is not None
    read_usage = Attributes("list", "metrics.k8s.io", "pods" if namespace else "nodes", namespace)
    series = history.series.get(subject) if can_have_series else None
    if series is not None and await permissions.has(read_usage):
        _add_samples(response.samples, await lifetimes.samples(series, namespace, since, until))
    is_aggregate = is_namespace or subject == CLUSTER
    if is_aggregate and await permissions.has(read_usage._replace(resource="pods")):
        response.busiest.extend(await _busiest(history, lifetimes, namespace, since, until))
    found = []
    for encoded in history.timeline.between(since, until):
        await yield_if_due(for_response=True)
        entry = pb.Mark.FromString(encoded)
        about = ObjectName.from_ref(entry.subject)
        is_relevant = name in (about, ObjectName.from_ref(entry.application)) or (
            is_aggregate and namespace in ("", about.namespace)
        )
        # A failover may explain the history of any subject, so it is included even if it is about something
        # else. The exception is that one node's history does not show the loss or return of another node.
        is_leader_change = not about.name
        is_relevant_failover = entry.type == pb.Mark.FAILOVER and (
            name.kind != kinds.NODE.kind or is_leader_change
        )
        is_allowed = (is_relevant or is_relevant_failover) and await _may_see(
            entry, objects.kinds, permissions, namespace
        )
        if is_allowed and await lifetimes.is_current(entry):
            found.append(entry)
    # If there are too many entries, Events are dropped first.
    kept = sorted(found, key=lambda entry: entry.type == pb.Mark.EVENT)[:TIMELINE_ENTRIES_MAX]
    for entry in kept:
        await yield_if_due(for_response=True)
        await lifetimes.drop_deleted_values(entry)
    response.marks.extend(sorted(kept, key=lambda entry: -entry.time))
    response.more_marks = len(found) - len(kept)
    return response


async def _may_see(
    entry: pb.Mark, registry: Registry, permissions: CallerPermissions, namespace: str
) -> bool:
    """Whether the caller may list the kind of an entry's subject, or Events if the entry is an Event."""
    if not entry.HasField("subject"):
        # The entry is about a change of the leader.
        return await permissions.has(MEMBERS)
    # A cluster-scoped subject needs a cluster-wide permission, for which the namespace is "".
    scope = namespace if entry.subject.namespace else ""
    if entry.type == pb.Mark.EVENT:
        return await permissions.may_list(kinds.EVENT, scope)
    kind = registry.in_group(entry.subject.group, entry.subject.kind)
    if kind is None:
        # The CustomResourceDefinition is gone, so the resource's name is unknown. Require the permission to
        # list all resources of its group.
        return await permissions.has(Attributes("list", entry.subject.group, "*", scope))
    # `may_list` itself ignores the namespace for a cluster-scoped kind.
    return await permissions.may_list(kind, namespace)


def _add_samples(samples: pb.Samples, packed: bytes) -> None:
    """Decodes samples from the bytes in which a series stores them, and appends them to the response's."""
    columns = (
        samples.cores,
        samples.memory_bytes,
        samples.received_bytes_per_second,
        samples.sent_bytes_per_second,
    )
    for sample in unpack(packed):
        samples.times.append(sample.time)
        samples.restarts.append(sample.restarts)
        for column, value in zip(columns, sample.measurements, strict=True):
            # The API uses -1 for a value that was not measured.
            column.append(-1 if math.isnan(value) else value)


async def _busiest(
    history: ClusterHistory, lifetimes: Lifetimes, namespace: str, since: float, until: float
) -> list[pb.Consumer]:
    """Returns the workloads with the highest mean cpu usage in a time span."""
    found = []
    # Without the pods, the subjects are the workloads, the nodes, the namespaces and the cluster.
    for subject in history.series.subjects(with_pods=False):
        kind, workload_namespace, name = subject
        if kind in _WORKLOADS and namespace in ("", workload_namespace):
            await yield_if_due(for_response=True)
            packed = await lifetimes.samples(history.series.get(subject), workload_namespace, since, until)
            if samples := list(unpack(packed)):
                total = merged(samples)
                cores, memory = (
                    0.0 if math.isnan(value) else value for value in (total.cores, total.memory_bytes)
                )
                found.append(
                    (
                        cores,
                        memory,
                        total.restarts,
                        ObjectName(workload_namespace, name, kind, _WORKLOADS[kind].group),
                    )
                )
    return [
        pb.Consumer(ref=name.ref, cores=cores, memory_bytes=memory, restarts=restarts)
        for cores, memory, restarts, name in sorted(found, reverse=True)[:_BUSIEST]
    ]

"""The checks of applications: what is wrong now, and what has recently gone wrong."""

from collections.abc import AsyncIterator, Iterator, Mapping
from dataclasses import replace
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control import causes, health
from orchestra.features.diagnosis.control.advice.wrong_units import largest_allocatable
from orchestra.features.diagnosis.control.check import CheckContext, check
from orchestra.features.diagnosis.control.cluster_index import IndexEntry
from orchestra.features.diagnosis.control.formatting import command, sentence
from orchestra.features.diagnosis.control.history.outages import outages_since
from orchestra.features.diagnosis.control.permissions import right_to_list
from orchestra.features.diagnosis.model.nodes import unready_since
from orchestra.objects import kinds
from orchestra.objects.kinds.families import WorkloadOrCronJob
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.problems.problem import Problem, Right, Severity
from orchestra.objects.times import format_seconds
from orchestra.objects.workloads.applications import STATIC_PODS, ObjectName, application_of_pod
from orchestra.pb import batch, core
from orchestra.pb import insight_v1_pb2 as pb

# How long a past event is reported. A kill also ends with its pod, which a higher limit replaces.
_OUTAGE_SECONDS: Final = 3600
_KILL_SECONDS: Final = 86400
# New pods have no metrics for a while.
_METRICS_SECONDS: Final = 300


def _id_of(application: ObjectName) -> str:
    return f"{application.kind.lower()}/{application.name}"


def _needs(application: ObjectName) -> tuple[Right, ...]:
    return (right_to_list(application.workload or kinds.POD, application.namespace),)


def _see_why(application: ObjectName) -> str:
    if application.kind == STATIC_PODS:
        return f"see `orchestra get pods -n {application.namespace}`"
    return f"see `{command('why', application)}`"


def _pods_in(cluster: CheckContext, entry: IndexEntry, state: int) -> Iterator[core.Pod]:
    keys = sorted(key for key, row in entry.pods.items() if row.health.state == state)
    return filter(None, (cluster.informers.find(kinds.POD, *key) for key in keys))


def _dead_node_behind(entry: IndexEntry, workload: WorkloadOrCronJob | None, dead: Mapping[str, int]) -> str:
    """Returns a node if the `dead` ones, which map to when they died, explain all bad pods. Otherwise ""."""
    nodes = {row.node for row in entry.pods.values() if row.health.state == pb.BAD}
    if "" in nodes and dead and workload is not None:
        # An unschedulable pod may replace one of a dead node, unless its workload is younger than that.
        last = max(dead, key=dead.__getitem__)
        if workload.metadata.creationTimestamp.seconds <= dead[last]:
            nodes = (nodes - {""}) or {last}
    return min(nodes, default="") if nodes <= dead.keys() else ""


@check("the applications", kinds.POD)
async def present(cluster: CheckContext) -> AsyncIterator[Problem]:
    await cluster.index.refresh()
    bad = cluster.index.applications.bad()
    nodes = cluster.informers.of(kinds.NODE).list() if bad else ()
    dead = {node.metadata.name: unready_since(node) for node in nodes if not is_ready(node)}
    largest = largest_allocatable(nodes)
    for name, entry in bad:
        if entry.health is not None and not entry.is_only_unreachable:
            yield _problem_of(cluster, name, entry, entry.health.status, dead, largest)


def unreachable_problems(cluster: CheckContext) -> Iterator[Problem]:
    """The check of routes reports these, so that they begin and end together with their causes."""
    for name, entry in cluster.index.applications.bad():
        if entry.health is not None and entry.is_only_unreachable:
            problem = _problem_of(cluster, name, entry, entry.health.status, dead={}, largest={})
            yield replace(problem, needs=(*problem.needs, right_to_list(kinds.POD, name.namespace)))


def _problem_of(
    cluster: CheckContext,
    name: ObjectName,
    entry: IndexEntry,
    status: str,
    dead: Mapping[str, int],
    largest: Mapping[str, int],
) -> Problem:
    kind = name.workload
    workload = None if kind is None else cluster.informers.find(kind, name.namespace, name.name)
    pod = next(_pods_in(cluster, entry, pb.BAD), None)
    since = 0 if pod is None else health.unready_since_ns(pod) // NS_PER_SECOND
    if pod is not None and name.kind != kinds.POD.kind:
        status += f" ({entry.pods[name.namespace, pod.metadata.name].health.status})"
    # A CronJob's failed pods may be those of a run long ago.
    if pod is None and not isinstance(workload, batch.CronJob):
        pod = next(_pods_in(cluster, entry, pb.FAILED), None)
    if isinstance(workload, batch.CronJob):
        succeeded = workload.status.lastSuccessfulTime.seconds
        status += (
            f". Its last success was at {format_seconds(succeeded)}"
            if succeeded
            else ". It has never succeeded"
        )
        pod = pod or causes.newest_failed(_pods_in(cluster, entry, pb.FAILED), after=succeeded)
    cause = causes.Cause("")
    if pod is not None:
        cause = causes.of_pod(pod, name, largest)
    elif workload is not None:
        cause = causes.of_workload(workload)
    node = _dead_node_behind(entry, workload, dead)
    unwell = (key for key, row in entry.pods.items() if row.health.state in (pb.BAD, pb.FAILED))
    return Problem(
        _id_of(name),
        Severity.PROBLEM,
        f"{sentence(status)} {cause.text}",
        cause.remedy or _see_why(name),
        subject=name,
        since=since,
        affects=frozenset(ObjectName(*key, kinds.POD.kind) for key in unwell),
        caused_by=node and f"node/{node}",
        # The check of routes has its cause.
        is_quiet=entry.is_only_unreachable,
        is_explained=True,
        needs=_needs(name),
    )


def _is_bad(cluster: CheckContext, application: ObjectName) -> bool:
    entry = cluster.index.applications.by_name.get(application)
    return entry is not None and entry.health is not None and entry.health.state == pb.BAD


@check("containers that ran out of memory", kinds.POD)
async def kills(cluster: CheckContext) -> AsyncIterator[Problem]:
    await cluster.index.refresh()
    pods = filter(None, (cluster.informers.find(kinds.POD, *key) for key in cluster.index.oom_killed))
    found = [(kill, pod) for pod in pods if (kill := health.last_oom_kill(pod))]
    for kill, pod in sorted(found, key=lambda each: (each[0], each[1].metadata.name)):
        if kill.time > cluster.now - _KILL_SECONDS:
            name = application_of_pod(pod, cluster.informers.find)
            cause = causes.of_oom_kill(pod, kill.container, name)
            yield Problem(
                f"{_id_of(name)}/oom",
                # The problem of a bad application has the same cause.
                Severity.NONE if _is_bad(cluster, name) else Severity.WARNING,
                cause.text,
                cause.remedy or _see_why(name),
                subject=name,
                since=kill.time,
                affects=frozenset([ObjectName.of(pod)]),
                is_past=True,
                needs=_needs(name),
            )


@check("the autoscalers", kinds.HORIZONTAL_POD_AUTOSCALER)
async def autoscalers(cluster: CheckContext) -> AsyncIterator[Problem]:
    async for autoscaler in cluster.informers.of(kinds.HORIZONTAL_POD_AUTOSCALER).iterate():
        name = ObjectName.of(autoscaler)
        target = autoscaler.spec.scaleTargetRef
        scaled = ObjectName(name.namespace, target.name, target.kind, target.apiVersion.rpartition("/")[0])
        for each in autoscaler.status.conditions:
            since = each.lastTransitionTime.seconds
            is_failing = each.type in ("AbleToScale", "ScalingActive") and each.reason.startswith("Failed")
            if is_failing and since < cluster.now - _METRICS_SECONDS and not _is_bad(cluster, scaled):
                yield Problem(
                    _id_of(name),
                    Severity.WARNING,
                    f"it cannot scale {_id_of(scaled)}: {each.message}",
                    f"see `{command('describe', name)}`",
                    subject=name,
                    since=since,
                    affects=frozenset([scaled]),
                )


@check("past outages", kinds.POD)
async def outages(cluster: CheckContext) -> AsyncIterator[Problem]:
    for entry in outages_since(cluster.timeline, cluster.now - _OUTAGE_SECONDS):
        name = ObjectName.from_ref(entry.subject)
        kind = name.workload
        workload = None if kind is None else cluster.informers.find(kind, name.namespace, name.name)
        if workload is not None and workload.metadata.creationTimestamp.seconds < entry.time:
            yield Problem(
                f"{_id_of(name)}/outage",
                Severity.WARNING,
                f"{entry.text.removesuffix('.')}, until {format_seconds(int(entry.time))}",
                f"see why in the dashboard's History, or with `orchestra events -n {name.namespace}`",
                subject=name,
                since=int(entry.time),
                caused_by=next((f"node/{node}" for node in entry.fields), ""),
                is_past=True,
                needs=_needs(name),
            )

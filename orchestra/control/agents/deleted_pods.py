"""Finds the deleted pods whose logs the nodes keep. The masters store nothing about them."""

import asyncio
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, NotFound, Unavailable
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.hub import AgentHub
from orchestra.control.agents.session import AgentSession
from orchestra.objects.kinds import NAMESPACE, NODE, POD
from orchestra.objects.selectors import parse_label_selector
from orchestra.objects.workloads.deleted_pods import LISTED_MAX, find_run
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import api_v1_logs_pb2 as logs
from orchestra.pb import api_v1_pb2 as api

# The most nodes that one request asks. In a larger cluster, it asks only those that report the namespace.
_NODES_MAX: Final = 128
_REQUEST_BYTES_MAX: Final = 4096
_REPORTED_NAMESPACES_MAX: Final = 1000
# For all nodes together.
_REPORTS_PER_SECOND: Final = 5


async def _creation(objects: ObjectStore, name: str, *, serializable: bool) -> agent.NamespaceCreation | None:
    """Returns when a namespace was created, or None if it is missing or terminating."""
    stored = await objects.guarded_store.get(NAMESPACE.key("", name).encode(), serializable=serializable)
    if stored is None:
        return None
    metadata = objects.decoder.decode(NAMESPACE, stored).metadata
    if metadata.HasField("deletionTimestamp"):
        return None
    return agent.NamespaceCreation(time=metadata.creationTimestamp.seconds, revision=stored.create_revision)


async def answer_report(hub: AgentHub, report: agent.KeptLogsReport) -> agent.KeptLogsReceipt:
    """Tells a node which of the namespaces whose logs it keeps still exist. Raises: ApiError."""
    if len(report.namespaces) > _REPORTED_NAMESPACES_MAX:
        raise BadRequest(f"a report names at most {_REPORTED_NAMESPACES_MAX} namespaces")
    receipt = agent.KeptLogsReceipt(interval_seconds=len(hub.informers.of(NODE)) / _REPORTS_PER_SECOND)
    for index, name in enumerate(report.namespaces):
        await yield_if_due()
        # The node deletes files on this answer, so the first read makes sure that the store is current.
        if (creation := await _creation(hub.objects, name, serializable=index > 0)) is not None:
            receipt.namespaces[name].CopyFrom(creation)
    if (session := hub.session(report.node)) is not None:
        session.kept_log_namespaces = tuple(receipt.namespaces)
    return receipt


async def find_deleted_pods(
    hub: AgentHub, request: logs.DeletedPodsRequest, *, with_last_lines: bool = False
) -> logs.DeletedPodList:
    """Implements Logs.ListDeleted, without checking permissions. Raises: ApiError."""
    if not request.namespace:
        raise BadRequest("the request names no namespace")
    if request.ByteSize() > _REQUEST_BYTES_MAX:
        raise BadRequest(f"the names and the selector may have {_REQUEST_BYTES_MAX} bytes together")
    parse_label_selector(request.label_selector)
    creation = await _creation(hub.objects, request.namespace, serializable=False)
    if creation is None:
        return logs.DeletedPodList()
    sessions, missing_nodes = _sessions_to_ask(hub, request)
    query = agent.DeletedPodsQuery(request=request, namespace=creation, with_last_lines=with_last_lines)
    reports = await asyncio.gather(*(hub.usage_queries.ask_deleted_pods(each, query) for each in sessions))
    found: list[tuple[logs.DeletedPod, AgentSession]] = []
    for session, report in zip(sessions, reports, strict=True):
        await yield_if_due(for_response=True)
        if report is None:
            missing_nodes += 1
        else:
            found += ((pod, session) for pod in report.deleted_pods if not _still_exists(hub, pod))
    found.sort(key=lambda each: (-each[0].created, -each[0].deleted))
    result = logs.DeletedPodList(missing_nodes=missing_nodes, has_more=len(found) > LISTED_MAX)
    for pod, session in found[:LISTED_MAX]:
        # Only the copy is changed, because concurrent requests share a report.
        result.pods.append(pod)
        result.pods[-1].node = session.node
        result.pods[-1].deleted -= session.clock.ahead_ns / NS_PER_SECOND
    return result


def _still_exists(hub: AgentHub, kept: logs.DeletedPod) -> bool:
    """Whether a node has kept a pod's logs only because it has shut down."""
    pod = hub.informers.find(POD, kept.namespace, kept.name)
    return pod is not None and pod.metadata.uid == kept.uid and not pod.metadata.HasField("deletionTimestamp")


async def find_kept_run(hub: AgentHub, request: api.LogRequest) -> logs.KeptRun:
    """Returns the run whose log is requested. Raises: ApiError.

    A node finds a log by the uid alone. This proves that the uid is of the pod that the caller may read.
    """
    name = request.pod
    node = request.deleted_node
    found = await find_deleted_pods(
        hub, logs.DeletedPodsRequest(namespace=request.namespace, name=name, node=node)
    )
    if found.missing_nodes:
        raise Unavailable(f'the agent of node "{node}" does not answer')
    pod = next((each for each in found.pods if (each.name, each.uid) == (name, request.deleted_uid)), None)
    if pod is None or not pod.runs:
        raise NotFound(f'node "{node}" keeps no logs of the deleted pod "{name}"')
    container = request.options.container or pod.runs[0].container
    run = find_run(pod, container, is_previous=request.options.previous)
    if run is not None:
        return run
    names = dict.fromkeys(each.container for each in pod.runs)
    if container in names:
        raise BadRequest(f'the deleted pod "{name}" has no earlier log of container "{container}"')
    raise BadRequest(
        f'the deleted pod "{name}" has no log of container "{container}", only of: {", ".join(names)}'
    )


def _sessions_to_ask(hub: AgentHub, request: logs.DeletedPodsRequest) -> tuple[list[AgentSession], int]:
    """Returns the sessions, and the number of further nodes that may have matching pods."""
    nodes = [request.node] if request.node else hub.informers.of(NODE).names()
    connected = [session for session in map(hub.session, nodes) if session is not None]
    sessions = [each for each in connected if not each.is_simulated]
    if len(sessions) > _NODES_MAX:
        sessions = [each for each in sessions if request.namespace in each.kept_log_namespaces]
    return sessions[:_NODES_MAX], len(nodes) - len(connected) + len(sessions[_NODES_MAX:])

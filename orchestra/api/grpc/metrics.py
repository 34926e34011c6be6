"""The Metrics service: what nodes and pods use, as their agents measure it. For `orchestra top`."""

import asyncio
from typing import Any, Final, cast

from orchestra.aio.rpc.contract import Context
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.requests.forwarding import Forwarding
from orchestra.control.agents.hub import AgentHub
from orchestra.objects.field_selectors import parse_field_selector
from orchestra.objects.kinds import NODE, POD, ApiObject, Kind
from orchestra.objects.pods.resources import amounts_of
from orchestra.objects.selectors import parse_label_selector
from orchestra.pb import core
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra.store.objects import ObjectStore

_SERVICE: Final = metrics.DESCRIPTOR.services_by_name["Metrics"].full_name


class MetricsService:
    """Answered by the leading master; others forward to it."""

    def __init__(self, objects: ObjectStore, agents: AgentsService, forwarding: Forwarding) -> None:
        self._objects = objects
        self._agents = agents
        self._forwarding = forwarding

    async def Nodes(self, request: metrics.NodesRequest, context: Context) -> Any:
        hub = self._agents.hub
        if hub is None:
            return await self._forwarding.unary(f"/{_SERVICE}/Nodes", request.SerializeToString(), context)
        nodes = await self._find(NODE, "", request.name, request.label_selector)
        return metrics.NodesResponse(nodes=[_node_usage(hub, node) for node in nodes])

    async def Pods(self, request: metrics.PodsRequest, context: Context) -> Any:
        hub = self._agents.hub
        if hub is None:
            return await self._forwarding.unary(f"/{_SERVICE}/Pods", request.SerializeToString(), context)
        pods = await self._find(
            POD, request.namespace, request.name, request.label_selector, request.field_selector
        )
        running = {pod.metadata.uid: pod for pod in pods if pod.status.phase == "Running"}
        nodes = sorted({pod.spec.nodeName for pod in running.values()})
        sessions = {node: session for node in nodes if (session := hub.session(node)) is not None}
        reports = await asyncio.gather(*(hub.usage_queries.ask(session) for session in sessions.values()))
        report_of = dict(zip(sessions, reports, strict=True))
        response = metrics.PodsResponse(silent_nodes=[node for node in nodes if report_of.get(node) is None])
        for usage in (usage for report in reports if report is not None for usage in report.pods):
            pod = running.get(usage.uid)
            if pod is not None:
                usage.namespace, usage.name = pod.metadata.namespace, pod.metadata.name
                response.pods.append(usage)
        return response

    async def _find(
        self, kind: Kind, namespace: str, name: str, labels: str, fields: str = ""
    ) -> list[ApiObject]:
        """The named object, or all that match the selectors."""
        if name:
            return [await self._objects.get(kind, namespace, name)]
        page = await self._objects.list(
            kind,
            namespace,
            labels=parse_label_selector(labels) if labels else None,
            fields=parse_field_selector(fields, cast(Any, kind.message)) if fields else None,
        )
        return list(page.items)


def _node_usage(hub: AgentHub, node: core.Node) -> metrics.NodeUsage:
    allocatable = amounts_of(node.status.allocatable)
    usage = metrics.NodeUsage(
        name=node.metadata.name,
        allocatable_cpu_millis=allocatable.get("cpu", 0),
        allocatable_memory_bytes=allocatable.get("memory", 0),
    )
    heartbeat = hub.usage(node.metadata.name)
    if heartbeat is not None:
        usage.usage.cpu_millis = heartbeat.cpu_millis
        usage.usage.memory_bytes = heartbeat.memory_bytes
    return usage

"""The gRPC service Metrics: the resource usage of nodes and pods, as the nodes' agents measure it.

Followers forward each request to the leader.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from typing import TYPE_CHECKING, Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.api.requests.forwarding import Forwarding
from orchestra.api.requests.leader_service import LeaderService, on_leader
from orchestra.api.requests.objects import list_bounded_page, parse_selectors
from orchestra.api.requests.paging import PAGE_BYTES_MAX, wants_pages
from orchestra.api.requests.pod_streams import session_of_node
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import Unavailable
from orchestra.base.steps import batches
from orchestra.objects.kinds import NODE, POD, Kind, ObjectT
from orchestra.objects.network.proxy_targets import parse_target
from orchestra.objects.pods.resources import amounts_of
from orchestra.pb import core
from orchestra.pb import metrics_v1_pb2 as metrics

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub

# How many agents are queried concurrently.
_CONCURRENT_QUERIES_MAX: Final = 500


class MetricsService(LeaderService["AgentHub"]):
    """The capitalized methods are the service's RPCs.

    `hub` returns the AgentHub while this master leads, and otherwise None.
    """

    def __init__(
        self, objects: ObjectStore, hub: "Callable[[], AgentHub | None]", forwarding: Forwarding
    ) -> None:
        super().__init__(metrics.DESCRIPTOR.services_by_name["Metrics"], forwarding)
        self._objects = objects
        self._hub = hub

    def leading(self) -> "AgentHub | None":
        return self._hub()

    @on_leader
    async def Nodes(self, hub: "AgentHub", request: metrics.NodesRequest) -> metrics.NodesResponse:
        """Returns the usage of nodes, from their latest heartbeats. Raises: ApiError."""
        nodes, token = await self._find(NODE, request)
        usages = [_node_usage(hub, node) async for node in _decoded(NODE, nodes)]
        return metrics.NodesResponse(nodes=usages, continue_token=token)

    @on_leader
    async def Pods(self, hub: "AgentHub", request: metrics.PodsRequest) -> metrics.PodsResponse:
        """Returns the usage of running pods, which it requests from their agents. Raises: ApiError."""
        pods, token = await self._find(POD, request, request.namespace, request.field_selector)
        # By UID, the name, namespace and labels of each running pod, as an encoded PodUsage. Keeping the
        # decoded pods would take too much memory.
        running: dict[str, bytes] = {}
        node_names: set[str] = set()
        async for pod in _decoded(POD, pods):
            if pod.status.phase == "Running":
                metadata = pod.metadata
                named = metrics.PodUsage(
                    namespace=metadata.namespace, name=metadata.name, labels=metadata.labels
                )
                running[metadata.uid] = named.SerializeToString()
                node_names.add(pod.spec.nodeName)
        nodes = sorted(node_names)
        sessions = {node: session for node in nodes if (session := hub.session(node)) is not None}
        reports = []
        for batch in batches(sessions.values(), _CONCURRENT_QUERIES_MAX):
            reports += await asyncio.gather(*map(hub.usage_queries.ask, batch))
        report_of = dict(zip(sessions, reports, strict=True))
        # The "silent" nodes are those whose agent is not connected, or has not answered in time.
        response = metrics.PodsResponse(silent_nodes=[node for node in nodes if report_of.get(node) is None])
        response.continue_token = token
        for report in reports:
            if report is None:
                continue
            for usage in report.pods:
                await yield_if_due(for_response=True)
                if usage.uid in running:
                    response.pods.append(usage)
                    response.pods[-1].MergeFromString(running[usage.uid])
        return response

    @on_leader
    async def Stats(self, hub: "AgentHub", request: metrics.StatsRequest) -> metrics.NodeStats:
        """Returns the measurements of one node. Raises: ApiError.

        `request.detail` selects which fields of the response are filled: `counters` (such as the CPU time of
        the node, its pods and their containers), `pods` (each pod's current usage), or `exposition` (the
        agent's own metrics in Prometheus' text format).
        """
        # The name may have the form that the `proxy` subresource accepts, `[SCHEME:]NAME[:PORT]`.
        node = parse_target(request.name).name
        # This raises Unavailable if the agent is not connected.
        session = session_of_node(hub, node)
        # These details get an empty response, as does an unknown one:
        # - HEALTH asks only whether the agent is connected, which was just checked.
        # - READINGS asks what each pod has used since the previous such request. If a client's request were
        #   passed on to the agent, the leader's history of the pods' usage would miss that period.
        if (
            request.detail in (metrics.HEALTH, metrics.READINGS)
            or request.detail not in metrics.Detail.values()
        ):
            return metrics.NodeStats()
        report = await hub.usage_queries.ask(session, request.detail)
        if report is None:
            raise Unavailable(f'the agent of node "{node}" has not sent its measurements in time')
        stats = metrics.NodeStats(counters=report.counters, pods=report.pods, exposition=report.exposition)
        if (heartbeat := hub.usage(node)) is not None:
            # The entry without a pod's UID or a network interface is for the node as a whole.
            node_counters = next(
                (each for each in stats.counters if not each.uid and not each.interface), None
            )
            values = (stats.counters.add() if node_counters is None else node_counters).values
            values["cpu_millis"] = heartbeat.cpu_millis
            values.setdefault("working_set_bytes", heartbeat.memory_bytes)
        return stats

    async def _find(
        self,
        kind: Kind,
        request: metrics.NodesRequest | metrics.PodsRequest,
        namespace: str = "",
        fields: str = "",
    ) -> tuple[Sequence[bytes], str]:
        """Returns the encoded objects that the name or the selectors choose, and the next page's token."""
        if request.name:
            return [(await self._objects.get(kind, namespace, request.name)).SerializeToString()], ""
        by_labels, by_fields = parse_selectors(kind, request.label_selector, fields)
        if wants_pages(request):
            # PAGE_BYTES_MAX limits the total size of the Nodes or Pods. The response stays below it too,
            # because an object's NodeUsage or PodUsage is smaller than the object.
            page = await list_bounded_page(
                self._objects,
                kind,
                namespace,
                request.limit,
                PAGE_BYTES_MAX,
                labels=by_labels,
                fields=by_fields,
                continue_=request.continue_token,
            )
        else:
            page = await self._objects.list_encoded(kind, namespace, labels=by_labels, fields=by_fields)
        return page.items, page.continue_


async def _decoded(kind: Kind[ObjectT], items: Sequence[bytes]) -> AsyncIterator[ObjectT]:
    for encoded in items:
        yield kind.message.FromString(encoded)
        await yield_if_due(for_response=True)


def _node_usage(hub: "AgentHub", node: core.Node) -> metrics.NodeUsage:
    # Millicores for CPU, and bytes for memory.
    allocatable = amounts_of(node.status.allocatable)
    usage = metrics.NodeUsage(
        name=node.metadata.name,
        labels=node.metadata.labels,
        window_ms=hub.heartbeat_ms,  # The interval between heartbeats.
        allocatable_cpu_millis=allocatable.get("cpu", 0),
        allocatable_memory_bytes=allocatable.get("memory", 0),
    )
    # The free space of the disk with the agent's data directory.
    disk_free_bytes = hub.resources.capacity.free_bytes.get(node.metadata.name)
    if disk_free_bytes is not None:
        usage.disk_free_bytes = disk_free_bytes
    heartbeat = hub.usage(node.metadata.name)
    if heartbeat is not None:
        usage.usage.cpu_millis = heartbeat.cpu_millis
        usage.usage.memory_bytes = heartbeat.memory_bytes
    return usage

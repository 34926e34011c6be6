"""The methods of `Client` for the CPU and memory usage of nodes and pods, and for the requests of routes."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from orchestra.client.connection import Connection
from orchestra.pb import metrics_v1_pb2 as metrics

if TYPE_CHECKING:
    from orchestra.pb import insight_v1_pb2 as insight_pb


class UsageCalls:
    """A base class of `Client`."""

    _connection: Connection

    async def node_usage(
        self, name: str = "", *, labels: str = "", timeout: float | None = None
    ) -> Sequence[metrics.NodeUsage]:
        """Returns the usage and allocatable resources of the named node, or of all nodes.

        `labels` is a label selector. The field `usage` is unset for a node that is not connected to the
        control plane.

        Raises: NotFound for an unknown name.
        """
        request = metrics.NodesRequest(name=name, label_selector=labels)
        answer = await self._connection.unary(
            lambda endpoint: endpoint.metrics.Nodes, request, write=False, timeout=timeout
        )
        return list(answer.nodes)

    async def pod_usage(
        self,
        namespace: str = "",
        name: str = "",
        *,
        labels: str = "",
        fields: str = "",
        timeout: float | None = None,
    ) -> metrics.PodsResponse:
        """Returns the usage of running pods and their containers. `labels` and `fields` are selectors.

        The call can take a second: CPU usage is a rate, so a node may have to read its counters, wait a
        second, and read them again.

        Raises: NotFound for an unknown name.
        """
        request = metrics.PodsRequest(
            namespace=namespace, name=name, label_selector=labels, field_selector=fields
        )
        return await self._connection.unary(
            lambda endpoint: endpoint.metrics.Pods, request, write=False, timeout=timeout
        )

    async def route_traffic(
        self, kind: str, namespace: str = "", name: str = "", *, timeout: float | None = None
    ) -> "insight_pb.TrafficResponse":
        """Returns the rate, the errors and the latency of routes' requests in the last minute.

        `kind` is "Ingress", "HTTPRoute" or "GRPCRoute". A route without requests is missing from the result.

        Raises: NotFound for an unknown name.
        """
        from orchestra.client.calls import insight
        from orchestra.pb import insight_v1_pb2 as pb

        ref = pb.Ref(kind=kind, namespace=namespace, name=name)
        return await insight.route_traffic(self._connection, ref, timeout)

    async def access_log(
        self,
        kind: str,
        namespace: str,
        name: str,
        *,
        tail_lines: int | None = None,
        since: float = 0,
        positions: Mapping[str, int] | None = None,
        timeout: float | None = None,
    ) -> "insight_pb.AccessLogResponse":
        """Returns the latest log lines of a route, from all nodes. `kind` is as in `route_traffic`.

        `since` is a Unix time. With the `positions` of an earlier result, only later lines are returned.

        Raises: NotFound for an unknown name.
        """
        from orchestra.client.calls import insight
        from orchestra.pb import insight_v1_pb2 as pb

        route = pb.Ref(kind=kind, namespace=namespace, name=name)
        request = pb.AccessLogRequest(route=route, tail_lines=tail_lines, since=since, positions=positions)
        return await insight.access_log(self._connection, request, timeout)

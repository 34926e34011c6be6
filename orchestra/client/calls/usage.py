"""The methods of `Client` for the CPU and memory usage of nodes and pods, as `orchestra top` shows it."""

from collections.abc import Sequence

from orchestra.client.connection import Connection
from orchestra.pb import metrics_v1_pb2 as metrics


class UsageCalls:
    """A base class of `Client`, the Python client of the cluster's gRPC API.

    `_connection.unary` makes a call with retries. Its first argument is a function that returns the gRPC
    method to call on an API server (`endpoint`). `write=False` marks a read, which is safe to repeat.
    """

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

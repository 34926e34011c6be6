"""The state that a node reports on kube-proxy's health endpoints: /healthz, /livez and /proxyMode."""

from typing import NamedTuple


class ServiceHealth(NamedTuple):
    """Whether and how a node forwards the traffic of Services."""

    # None while the node is healthy. It is unhealthy if, for example, it has not received the Services yet or
    # cannot apply its nftables rules. Then this is the Unix time, in seconds, of the last change of its
    # network's state (the node condition PodNetwork).
    failing_since: float | None
    # Whether the Node has a deletionTimestamp or the taint ToBeDeletedByClusterAutoscaler. /healthz then
    # fails, so that load balancers send it no new connections.
    is_leaving: bool
    # The proxy mode: "nftables" or "userspace".
    mode: str
    # The IP families that the node serves: 4, 6 or both.
    ip_versions: tuple[int, ...]

    @property
    def is_healthy(self) -> bool:
        """Whether the node forwards the traffic of Services as it should."""
        return self.failing_since is None

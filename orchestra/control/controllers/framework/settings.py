"""The tunable settings of the controllers."""

from dataclasses import dataclass

from orchestra.objects.pods.fencing import LEASE_MS, SITE_CUT_TIMEOUT_MS

# If only an agent's master has failed, this is enough time for the agent to reconnect.
_GRACE_MS = 400


@dataclass(frozen=True, slots=True)
class ControllerSettings:
    """The controllers' timeouts, thresholds and concurrency. The defaults suit a cluster on a local network.

    A node is *lost* when its agent is no longer connected. A *disruption* is a period in which most nodes are
    lost at once, which points to a network problem rather than to failed machines.
    """

    # --node-eviction-grace, if given: how long a lost node keeps its pods, instead of the default toleration.
    node_eviction_grace_ms: int | None = None
    # --node-lease, if given: the duration of a node's lease.
    node_lease_ms: int | None = None
    # How long a site of which no node is connected keeps its pods. With 0, its nodes count as failed at once.
    site_cut_timeout_ms: int = SITE_CUT_TIMEOUT_MS
    # How long agents have to connect after the master has started, or after a disruption has ended.
    startup_grace_ms: int = 10_000
    # In a cluster with more nodes than this, agents connect to any master instead of only to the leader, and
    # send heartbeats less often.
    large_nodes: int = 100
    # During a disruption, the pods of only one node are replaced in each such interval.
    disrupted_eviction_interval_ms: int = 10_000
    # Normally a lost node's pods leave the EndpointSlices after each pod's status is written as not ready.
    # While at least this many nodes are lost, their pods are removed without waiting for those writes.
    many_lost_nodes: int = 16
    # Above this rate of EndpointSlice writes in the whole cluster, further changes of endpoints are batched.
    slice_writes_per_second: int = 100
    # How many objects each controller reconciles at a time. The store commits concurrent writes together,
    # which is faster than one by one.
    workers: int = 8
    # Whether to maintain the built-in objects, such as the default roles, ServiceAccounts and StorageClass.
    # The command `orchestra master` always sets this to True.
    default_objects: bool = False

    @property
    def grace_ms(self) -> int:
        """How long after a node's loss the first of its pods may be replaced."""
        return _GRACE_MS if self.node_eviction_grace_ms is None else self.node_eviction_grace_ms

    @property
    def lease_ms(self) -> int:
        """The duration of a node's lease."""
        return self.node_lease_ms or LEASE_MS

    @property
    def wants_fast_failover(self) -> bool:
        """Whether StatefulSet pods get the lease instead of the long lease."""
        return self.node_eviction_grace_ms is not None or self.node_lease_ms is not None

"""The tunable settings of the controllers. Each controller finds them in its `ControllerContext`.

The controllers run on the leader, which is the elected one of the masters (the control-plane processes). An
agent is the daemon on each node, like the kubelet. It keeps a connection to a master.
"""

from orchestra.base.records import dataclass
from orchestra.objects.network.https import AcmeSettings
from orchestra.objects.pods.fencing import LEASE_MS, SITE_CUT_TIMEOUT_MS


@dataclass(frozen=True, slots=True)
class ControllerSettings:
    """The controllers' timeouts, thresholds and concurrency. The defaults suit a cluster on a local network.

    A node is *lost* when its agent is no longer connected. A *disruption* is a period in which most nodes are
    lost at once, which points to a network problem rather than to failed machines.
    """

    # How long a lost node keeps its pods before they are evicted. If only the agent's master has failed, this
    # is enough time for the agent to reconnect.
    node_eviction_grace_ms: int = 400
    # An agent that reaches no master for this long kills its pods with the annotation
    # `orchestra.dev/at-most-one: "true"`, which the StatefulSet controller adds to most of its pods. Such a
    # pod is replaced only after a longer wait, so it never runs on two nodes. No Lease object is involved.
    node_lease_ms: int = LEASE_MS
    # How long a site of which no node is connected keeps its pods. With 0, its nodes count as failed at once.
    site_cut_timeout_ms: int = SITE_CUT_TIMEOUT_MS
    # How long agents have to connect after the master has started, or after a disruption has ended.
    startup_grace_ms: int = 10_000
    # In a cluster with more nodes than this, agents connect to any master instead of only to the leader, and
    # send heartbeats less often.
    large_nodes: int = 100
    # During a disruption, the pods of only one node are evicted in each such interval.
    disrupted_eviction_interval_ms: int = 10_000
    # Normally a lost node's pods leave the EndpointSlices after each pod's status is written as not ready.
    # While at least this many nodes are lost, their pods are removed without waiting for those writes.
    many_lost_nodes: int = 16
    # Above this rate of EndpointSlice writes in the whole cluster, further changes of endpoints are batched.
    slice_writes_per_second: int = 100
    # How many objects each controller reconciles at a time. The cluster's key-value store commits concurrent
    # writes together, which is faster than one by one.
    workers: int = 8
    # Whether to maintain the built-in objects, such as the default roles, ServiceAccounts and StorageClass.
    # The command `orchestra master` always sets this to True.
    default_objects: bool = False
    # The ACME server that issues certificates for public host names. With None, no such server is called.
    acme: AcmeSettings | None = None
